package archiver_test

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/internal/archive"
	"github.com/waxwing-mq/waxwing/internal/bucket"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/tier"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/buckettest"
)

// The files offload*_test.go test package offloader. Their topics have one partition.

// sweptWithin is keep, two intervals between marks, and two between bases. Deleted records leave the bucket by then.
const sweptWithin = keep + 2*keep/2 + 2*keep/4

// moveSoon is a topic whose records move within 15 s.
var moveSoon = client.TopicSpec{Tiered: true, LocalAge: time.Second}

// tiered is a site with tiered topics.
type tiered struct{ *site }

// startTiered returns when the topics a and b have 20 records each, in the bucket and restorable.
func startTiered(t *testing.T, nodes int) tiered {
	s := tiered{startSite(t, nodes)}
	for _, name := range []string{"a", "b"} {
		s.create(name, moveSoon)
		s.write(name, 20, 1000)
	}
	s.awaitMoved("a", "b")
	s.awaitArchived()
	return s
}

func (t tiered) view() *state.View { return t.AwaitLeader().Replica.View() }

func (t tiered) partition(name string) state.Partition {
	t.t.Helper()
	view := t.view()
	found, ok := view.Topic(topic.Name(name))
	if !ok {
		t.t.Fatalf("topic %s is lost", name)
	}
	p, _ := view.Partition(found.Partitions[0])
	return p
}

func (t tiered) native() *client.Client {
	if t.client == nil {
		t.client = t.Native("orders")
	}
	return t.client
}

func (t tiered) create(name string, spec client.TopicSpec) {
	t.t.Helper()
	_, err := t.native().Topics().Create(t.t.Context(), name, spec)
	t.check(err)
}

func (t tiered) alter(name string, spec client.TopicSpec, reset ...string) {
	t.t.Helper()
	_, err := t.native().Topics().Alter(t.t.Context(), name, spec, reset...)
	t.check(err)
}

func (t tiered) propose(cmd []byte) state.Result {
	t.t.Helper()
	r, _, err := t.AwaitLeader().Replica.ProposeAndWait(t.t.Context(), cmd)
	t.check(err)
	if !r.Status.Done() {
		t.t.Fatal(r.Text)
	}
	return r
}

func (t tiered) purge(name string, low topic.Offset) {
	t.t.Helper()
	t.propose(state.Encode(&state.Trim{Offsets: []state.LowOffset{{Partition: t.partition(name).ID, Low: low}}}))
}

func (t tiered) remove(name string) {
	t.t.Helper()
	t.check(t.native().Topics().Delete(t.t.Context(), name))
}

// bodyAt does not compress, and says where it belongs.
func bodyAt(name string, at topic.Offset, size int) []byte {
	var seed [32]byte
	body := make([]byte, size)
	copy(seed[:], fmt.Sprint(name, at))
	rand.NewChaCha8(seed).Read(body)
	copy(body, fmt.Sprintf("plain text %s %d", name, at))
	return body
}

// write publishes n batches of one record.
func (t tiered) write(name string, n, size int) {
	t.t.Helper()
	for at := t.partition(name).Next; n > 0; at, n = at+1, n-1 {
		_, err := t.native().Publish(t.t.Context(), name, client.Record{Body: bodyAt(name, at, size)})
		t.check(err)
	}
}

// offsets reads a topic on one node, checks the bodies, and returns the offsets.
func (t tiered) offsets(n *brokertest.Node, name string) (list []topic.Offset) {
	t.t.Helper()
	cert := t.PKI.Client("reader")
	ctx, cancel := context.WithTimeout(t.t.Context(), time.Minute)
	defer cancel()

	c, err := client.Dial(ctx, client.Options{CertPEM: cert.CertPEM, KeyPEM: cert.KeyPEM, CAPEM: t.PKI.RootsPEM(),
		ServerName: "localhost", Dialer: t.DialContext, Servers: []string{n.Addr}})
	t.check(err)
	defer c.Close(ctx)

	t.check(c.SubscribeFunc(ctx, client.SubscribeOptions{Topics: []string{name}, From: client.Earliest(), StopAtEnd: true},
		func(m *client.Message) error {
			if list = append(list, topic.Offset(m.Offset)); !bytes.Equal(m.Body, bodyAt(name, list[len(list)-1], len(m.Body))) {
				return fmt.Errorf("record %d of topic %s is %.30q", m.Offset, name, m.Body)
			}
			return nil
		}))
	return list
}

// wantRecords reads a topic on all nodes, and its objects past their caches.
func (t tiered) wantRecords(name string, low, next topic.Offset) {
	t.t.Helper()
	for _, n := range t.Nodes {
		if got := t.offsets(n, name); len(got) != int(next-low) || len(got) > 0 && got[0] != low {
			t.t.Fatalf("%s has the offsets %v of topic %s, want %d to %d", n.ID, got, name, low, next-1)
		}
	}
	if t.partition(name).Tier != nil {
		t.storedBytes(name)
	}
}

// storedBytes reads all objects of a topic, and returns the size of their batches.
func (t tiered) storedBytes(name string) (total uint64) {
	t.t.Helper()
	p := t.partition(name)
	damage, err := t.store(t.view()).CheckPartition(t.t.Context(), &p, tier.CheckOptions{Reads: tier.ReadAll,
		Done: func(_ state.OffsetRange, bytes uint64, _ bool) { total += bytes }})
	if err != nil || len(damage) > 0 {
		t.t.Fatalf("topic %s has the damage %v: %v", name, damage, err)
	}

	return total
}

// newestObject returns the name of the object with the last tiered records of a topic.
func (t tiered) newestObject(name string) string {
	p := t.partition(name)
	return tier.Name(p.ID, p.Tier.Links[len(p.Tier.Links)-1].Table.TierObject)
}

func (t tiered) advice() string { return strings.Join(t.tierStatus().Advice, "\n") }

// store reads the bucket without its faults.
func (t tiered) store(view *state.View) *tier.Store {
	return tier.NewStore(t.bucket.Bucket, func() *state.View { return view }, 1<<20)
}

func (t tiered) tierStatus() protocol.TierStatus {
	if status := t.AwaitLeader().Replica.TierStatus(); status != nil {
		return *status
	}
	return protocol.TierStatus{}
}

func (t tiered) until(what string, ok func() bool) {
	t.t.Helper()
	for end := time.Now().Add(2 * sweptWithin); !ok(); synctest.Wait() {
		time.Sleep(time.Second)
		if time.Now().After(end) {
			t.t.Fatalf("waited for %s; the tier has %+v, and the archive %+v", what, t.tierStatus(), t.status())
		}
	}
}

func (t tiered) awaitMoved(names ...string) {
	t.t.Helper()
	for _, name := range names {
		t.until("the records of "+name+" to move", func() bool { p := t.partition(name); return p.Local() == p.Next })
	}
}

func (t tiered) awaitArchived() {
	t.t.Helper()
	applied := t.view().Applied()
	t.until("the archive", func() bool { return t.status().Restorable >= applied })
}

func (t tiered) awaitError(text string) {
	t.t.Helper()
	t.until("the error "+text, func() bool { return strings.Contains(t.tierStatus().Error, text) })
}

func (t tiered) awaitAdvice(text string) {
	t.t.Helper()
	t.until("the advice "+text, func() bool { return strings.Contains(t.advice(), text) })
}

// needed returns the names of the objects that a state needs, in order.
func (t tiered) needed(view *state.View) (names []string) {
	store := t.store(view)
	for p := range view.Partitions() {
		objects := map[state.TierObject]bool{}
		if p.Tier == nil {
			continue
		} else if err := store.Objects(context.Background(), p, objects); err != nil {
			t.t.Error(err)
		}
		for o := range objects {
			names = append(names, tier.Name(p.ID, o))
		}
	}

	slices.Sort(names)
	return names
}

// stored returns the names of the objects with records that clusters have written, and counts their marks.
func (t tiered) stored(clusters ...string) (names []string, marks int) {
	for _, cluster := range clusters {
		for _, name := range buckettest.Names(t.t, t.bucket.Bucket, tier.Prefix(cluster), "") {
			if id, _, ok := tier.ParseName(name); ok && id == 0 {
				marks++
			} else {
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	return names, marks
}

// awaitSwept waits until this cluster and some others have only the objects that this one needs.
func (t tiered) awaitSwept(others ...string) {
	t.t.Helper()
	t.until("the garbage to go", func() bool {
		view := t.view()
		names, marks := t.stored(append(others, view.ClusterID())...)
		return slices.Equal(names, t.needed(view)) && marks <= len(view.Tiering().Marks)+1 && t.tierStatus().Error == ""
	})
}

func (t tiered) path(name string) string { return filepath.Join(t.folder, name) }

// missing returns those of some objects that the bucket lacks.
func (t tiered) missing(names []string) []string {
	all := buckettest.Names(t.t, t.bucket.Bucket, "tier/", "")
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(all, name) })
}

func (t tiered) wantKept(names []string) {
	t.t.Helper()
	if missing := t.missing(names); len(missing) > 0 || len(names) == 0 {
		t.t.Fatalf("of %d objects, these are deleted: %q", len(names), missing)
	}
}

// guardRestores fails the test when the single node deletes an object that a restorable moment needs, or that was
// needed within keep. Requests then go to fault, which may be nil.
func (t tiered) guardRestores(fault func(context.Context, request) error) {
	type moment struct {
		index uint64
		at    time.Time
	}

	var mu sync.Mutex
	replica, last := t.Leader().Replica, map[string]moment{}
	look := func(r request) {
		mu.Lock()
		defer mu.Unlock()

		view := replica.View()
		for _, name := range t.needed(view) {
			last[name] = moment{view.Applied(), time.Now()}
		}

		if m, was := last[r.name]; was && r.verb == "delete" {
			for o := range t.bucket.Bucket.List(context.Background(), archive.BasePrefix(view.ClusterID()), "") {
				if base, ok := archive.ParseBase(o.Name); ok && base.From <= m.index {
					t.t.Errorf("%s is deleted, but entry %d needs it, and can be restored from %s", r.name, m.index, o.Name)
				}
			}
			if age := time.Since(m.at); age < keep {
				t.t.Errorf("%s is deleted %v after it was needed", r.name, age)
			}
		}
	}

	look(request{})
	t.bucket.set(func(ctx context.Context, r request) error {
		if r.verb == "put" || r.is("delete", "tier/") {
			look(r)
		}
		if fault != nil {
			return fault(ctx, r)
		}
		return r.do()
	})
}

// sibling returns a single node with an empty data folder and the same bucket.
func (t tiered) sibling() tiered {
	other := &site{t: t.t, data: t.t.TempDir(), folder: t.folder, keys: t.keys, public: t.public}
	return tiered{other.open(0, t.PKI)}
}

// restore starts a cluster from the oldest or the newest moment of the archive.
func (t tiered) restore(oldest bool) tiered {
	t.t.Helper()
	synctest.Wait()
	r := archive.Reader{Bucket: t.bucket.Bucket, Keys: t.keys, Trust: t.AwaitLeader().Identity.SignerTrust(),
		Ignore: t.forged}
	list, err := r.Catalogs(t.t.Context(), t.view().ClusterID())
	t.check(err)
	o, to := recovery.ArchiveOptions{Catalog: list[0], Index: list[0].Newest}, t.sibling()
	if oldest {
		o.Index = list[0].Periods[0].First
	}

	_, err = recovery.RestoreArchive(t.t.Context(), o, recovery.RestoreOptions{Dir: to.data, NodeID: "n1"})
	t.check(err)
	to.Start("n1")
	return to
}

func (t tiered) fence() {
	t.t.Helper()
	_, err := t.native().Cluster().Fence(t.t.Context())
	t.check(err)
}

// locked is a fault that protects objects from deletion.
func locked(kind string) func(context.Context, request) error {
	return func(_ context.Context, r request) error {
		if r.is("delete", kind) {
			return bucket.ErrLocked
		}
		return r.do()
	}
}
