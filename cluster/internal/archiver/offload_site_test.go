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

func (s tiered) view() *state.View { return s.AwaitLeader().Replica.View() }

func (s tiered) partition(name string) state.Partition {
	s.t.Helper()
	view := s.view()
	t, ok := view.Topic(topic.Name(name))
	if !ok {
		s.t.Fatalf("topic %s is lost", name)
	}
	p, _ := view.Partition(t.Partitions[0])
	return p
}

func (s tiered) native() *client.Client {
	if s.client == nil {
		s.client = s.Native("orders")
	}
	return s.client
}

func (s tiered) create(name string, spec client.TopicSpec) {
	s.t.Helper()
	_, err := s.native().Topics().Create(s.t.Context(), name, spec)
	s.check(err)
}

func (s tiered) alter(name string, spec client.TopicSpec, reset ...string) {
	s.t.Helper()
	_, err := s.native().Topics().Alter(s.t.Context(), name, spec, reset...)
	s.check(err)
}

func (s tiered) propose(cmd []byte) state.Result {
	s.t.Helper()
	r, _, err := s.AwaitLeader().Replica.ProposeAndWait(s.t.Context(), cmd)
	s.check(err)
	if !r.Status.Done() {
		s.t.Fatal(r.Text)
	}
	return r
}

func (s tiered) purge(name string, low topic.Offset) {
	s.t.Helper()
	s.propose(state.Encode(&state.Trim{Offsets: []state.LowOffset{{Partition: s.partition(name).ID, Low: low}}}))
}

func (s tiered) remove(name string) {
	s.t.Helper()
	s.check(s.native().Topics().Delete(s.t.Context(), name))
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
func (s tiered) write(name string, n, size int) {
	s.t.Helper()
	for at := s.partition(name).Next; n > 0; at, n = at+1, n-1 {
		_, err := s.native().Publish(s.t.Context(), name, client.Record{Body: bodyAt(name, at, size)})
		s.check(err)
	}
}

// offsets reads a topic on one node, checks the bodies, and returns the offsets.
func (s tiered) offsets(n *brokertest.Node, name string) (list []topic.Offset) {
	s.t.Helper()
	cert := s.PKI.Client("reader")
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
	defer cancel()
	c, err := client.Dial(ctx, client.Options{CertPEM: cert.CertPEM, KeyPEM: cert.KeyPEM, CAPEM: s.PKI.RootsPEM(),
		ServerName: "localhost", Dialer: s.DialContext, Servers: []string{n.Addr}})
	s.check(err)
	defer c.Close(ctx)
	s.check(c.SubscribeFunc(ctx, client.SubscribeOptions{Topics: []string{name}, From: client.Earliest(), StopAtEnd: true},
		func(m *client.Message) error {
			if list = append(list, topic.Offset(m.Offset)); !bytes.Equal(m.Body, bodyAt(name, list[len(list)-1], len(m.Body))) {
				return fmt.Errorf("record %d of topic %s is %.30q", m.Offset, name, m.Body)
			}
			return nil
		}))
	return list
}

// wantRecords reads a topic on all nodes, and its objects past their caches.
func (s tiered) wantRecords(name string, low, next topic.Offset) {
	s.t.Helper()
	for _, n := range s.Nodes {
		if got := s.offsets(n, name); len(got) != int(next-low) || len(got) > 0 && got[0] != low {
			s.t.Fatalf("%s has the offsets %v of topic %s, want %d to %d", n.ID, got, name, low, next-1)
		}
	}
	if s.partition(name).Tier != nil {
		s.storedBytes(name)
	}
}

// storedBytes reads all objects of a topic, and returns the size of their batches.
func (s tiered) storedBytes(name string) (total uint64) {
	s.t.Helper()
	p := s.partition(name)
	damage, err := s.store(s.view()).CheckPartition(s.t.Context(), &p, tier.CheckOptions{Reads: tier.ReadAll,
		Done: func(_ state.OffsetRange, bytes uint64, _ bool) { total += bytes }})
	if err != nil || len(damage) > 0 {
		s.t.Fatalf("topic %s has the damage %v: %v", name, damage, err)
	}

	return total
}

// newestObject returns the name of the object with the last tiered records of a topic.
func (s tiered) newestObject(name string) string {
	p := s.partition(name)
	return tier.Name(p.ID, p.Tier.Links[len(p.Tier.Links)-1].Table.TierObject)
}

func (s tiered) advice() string { return strings.Join(s.tierStatus().Advice, "\n") }

// store reads the bucket without its faults.
func (s tiered) store(view *state.View) *tier.Store {
	return tier.NewStore(s.bucket.Bucket, func() *state.View { return view }, 1<<20)
}

func (s tiered) tierStatus() protocol.TierStatus {
	if status := s.AwaitLeader().Replica.TierStatus(); status != nil {
		return *status
	}
	return protocol.TierStatus{}
}

func (s tiered) until(what string, ok func() bool) {
	s.t.Helper()
	for end := time.Now().Add(2 * sweptWithin); !ok(); synctest.Wait() {
		time.Sleep(time.Second)
		if time.Now().After(end) {
			s.t.Fatalf("waited for %s; the tier has %+v, and the archive %+v", what, s.tierStatus(), s.status())
		}
	}
}

func (s tiered) awaitMoved(names ...string) {
	s.t.Helper()
	for _, name := range names {
		s.until("the records of "+name+" to move", func() bool { p := s.partition(name); return p.Local() == p.Next })
	}
}

func (s tiered) awaitArchived() {
	s.t.Helper()
	applied := s.view().Applied()
	s.until("the archive", func() bool { return s.status().Restorable >= applied })
}

func (s tiered) awaitError(text string) {
	s.t.Helper()
	s.until("the error "+text, func() bool { return strings.Contains(s.tierStatus().Error, text) })
}

func (s tiered) awaitAdvice(text string) {
	s.t.Helper()
	s.until("the advice "+text, func() bool { return strings.Contains(s.advice(), text) })
}

// needed returns the names of the objects that a state needs, in order.
func (s tiered) needed(view *state.View) (names []string) {
	store := s.store(view)
	for p := range view.Partitions() {
		objects := map[state.TierObject]bool{}
		if p.Tier == nil {
			continue
		} else if err := store.Objects(context.Background(), p, objects); err != nil {
			s.t.Error(err)
		}
		for o := range objects {
			names = append(names, tier.Name(p.ID, o))
		}
	}
	slices.Sort(names)
	return names
}

// stored returns the names of the objects with records that clusters have written, and counts their marks.
func (s tiered) stored(clusters ...string) (names []string, marks int) {
	for _, cluster := range clusters {
		for _, name := range buckettest.Names(s.t, s.bucket.Bucket, tier.Prefix(cluster), "") {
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
func (s tiered) awaitSwept(others ...string) {
	s.t.Helper()
	s.until("the garbage to go", func() bool {
		view := s.view()
		names, marks := s.stored(append(others, view.ClusterID())...)
		return slices.Equal(names, s.needed(view)) && marks <= len(view.Tiering().Marks)+1 && s.tierStatus().Error == ""
	})
}

func (s tiered) path(name string) string { return filepath.Join(s.folder, name) }

// missing returns those of some objects that the bucket lacks.
func (s tiered) missing(names []string) []string {
	all := buckettest.Names(s.t, s.bucket.Bucket, "tier/", "")
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(all, name) })
}

func (s tiered) wantKept(names []string) {
	s.t.Helper()
	if missing := s.missing(names); len(missing) > 0 || len(names) == 0 {
		s.t.Fatalf("of %d objects, these are deleted: %q", len(names), missing)
	}
}

// guardRestores fails the test when the single node deletes an object that a restorable moment needs, or that was
// needed within keep. Requests then go to fault, which may be nil.
func (s tiered) guardRestores(fault func(context.Context, request) error) {
	type moment struct {
		index uint64
		at    time.Time
	}
	var mu sync.Mutex
	replica, last := s.Leader().Replica, map[string]moment{}
	look := func(r request) {
		mu.Lock()
		defer mu.Unlock()
		view := replica.View()
		for _, name := range s.needed(view) {
			last[name] = moment{view.Applied(), time.Now()}
		}
		if m, was := last[r.name]; was && r.verb == "delete" {
			for o := range s.bucket.Bucket.List(context.Background(), archive.BasePrefix(view.ClusterID()), "") {
				if base, ok := archive.ParseBase(o.Name); ok && base.From <= m.index {
					s.t.Errorf("%s is deleted, but entry %d needs it, and can be restored from %s", r.name, m.index, o.Name)
				}
			}
			if age := time.Since(m.at); age < keep {
				s.t.Errorf("%s is deleted %v after it was needed", r.name, age)
			}
		}
	}
	look(request{})
	s.bucket.set(func(ctx context.Context, r request) error {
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
func (s tiered) sibling() tiered {
	other := &site{t: s.t, data: s.t.TempDir(), folder: s.folder, keys: s.keys, public: s.public}
	return tiered{other.open(0, s.PKI)}
}

// restore starts a cluster from the oldest or the newest moment of the archive.
func (s tiered) restore(oldest bool) tiered {
	s.t.Helper()
	synctest.Wait()
	r := archive.Reader{Bucket: s.bucket.Bucket, Keys: s.keys, Trust: s.AwaitLeader().Identity.SignerTrust(),
		Ignore: s.forged}
	list, err := r.Catalogs(s.t.Context(), s.view().ClusterID())
	s.check(err)
	o, to := recovery.ArchiveOptions{Catalog: list[0], Index: list[0].Newest}, s.sibling()
	if oldest {
		o.Index = list[0].Periods[0].First
	}
	_, err = recovery.RestoreArchive(s.t.Context(), o, recovery.RestoreOptions{Dir: to.data, NodeID: "n1"})
	s.check(err)
	to.Start("n1")
	return to
}

func (s tiered) fence() {
	s.t.Helper()
	_, err := s.native().Cluster().Fence(s.t.Context())
	s.check(err)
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
