package archivetest

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/buckettest"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
)

// SweptWithin is Keep, two intervals between GC snapshots, and two between bases. Deleted records leave
// the bucket by then.
const SweptWithin = Keep + 2*Keep/2 + 2*Keep/4

// MoveSoon is a topic whose records move within 15 s.
var MoveSoon = client.TopicSpec{Tiered: true, LocalAge: time.Second}

// TieredSite is a site with tiered topics. Each has one partition.
type TieredSite struct{ *Site }

// StartTiered returns when the topics a and b have 20 records each, in the bucket and restorable.
func StartTiered(t *testing.T, nodes int) TieredSite {
	s := TieredSite{StartSite(t, nodes)}
	for _, name := range []string{"a", "b"} {
		s.Create(name, MoveSoon)
		s.Write(name, 20, 1000)
	}
	s.AwaitMoved("a", "b")
	s.AwaitArchived()
	return s
}

// View returns the leader's state.
func (s TieredSite) View() *state.View { return s.AwaitLeader().Replica.View() }

// Partition returns the only partition of a topic.
func (s TieredSite) Partition(name string) topicstate.Partition {
	s.T.Helper()
	view := s.View()
	found, ok := view.Topic(topic.Name(name))
	if !ok {
		s.T.Fatalf("topic %s is lost", name)
	}
	p, _ := view.Partition(found.Partitions[0])
	return p
}

// Connect returns the site's client.
func (s TieredSite) Connect() *client.Client {
	if s.Client == nil {
		s.Client = s.Native("orders")
	}
	return s.Client
}

// Create creates a topic.
func (s TieredSite) Create(name string, spec client.TopicSpec) {
	s.T.Helper()
	_, err := s.Connect().Topics().Create(s.T.Context(), name, spec)
	s.Check(err)
}

// Alter changes the settings of a topic.
func (s TieredSite) Alter(name string, spec client.TopicSpec, reset ...string) {
	s.T.Helper()
	_, err := s.Connect().Topics().Alter(s.T.Context(), name, spec, reset...)
	s.Check(err)
}

// Propose commits a command, which must succeed.
func (s TieredSite) Propose(cmd []byte) apply.Result {
	s.T.Helper()
	r, _, err := s.AwaitLeader().Replica.ProposeAndWait(s.T.Context(), cmd)
	s.Check(err)
	if !r.Status.Done() {
		s.T.Fatal(r.Text)
	}
	return r
}

// Purge deletes the records of a topic below low.
func (s TieredSite) Purge(name string, low topic.Offset) {
	s.T.Helper()
	s.Propose(state.Encode(&state.Trim{Offsets: []topicstate.LowOffset{{Partition: s.Partition(name).ID, Low: low}}}))
}

// Remove deletes a topic.
func (s TieredSite) Remove(name string) {
	s.T.Helper()
	s.Check(s.Connect().Topics().Delete(s.T.Context(), name))
}

// BodyAt does not compress, and says where it belongs.
func BodyAt(name string, at topic.Offset, size int) []byte {
	var seed [32]byte
	body := make([]byte, size)
	copy(seed[:], fmt.Sprint(name, at))
	rand.NewChaCha8(seed).Read(body)
	copy(body, fmt.Sprintf("plain text %s %d", name, at))
	return body
}

// Write publishes n batches of one record.
func (s TieredSite) Write(name string, n, size int) {
	s.T.Helper()
	for at := s.Partition(name).Next; n > 0; at, n = at+1, n-1 {
		_, err := s.Connect().Publish(s.T.Context(), name, client.Record{Body: BodyAt(name, at, size)})
		s.Check(err)
	}
}

// Offsets reads a topic on one node, checks the bodies, and returns the offsets.
func (s TieredSite) Offsets(n *brokertest.Node, name string) (list []topic.Offset) {
	s.T.Helper()
	cert := s.PKI.Client("reader")
	ctx, cancel := context.WithTimeout(s.T.Context(), time.Minute)
	defer cancel()

	c, err := client.Dial(ctx, client.Options{CertPEM: cert.CertPEM, KeyPEM: cert.KeyPEM, CAPEM: s.PKI.RootsPEM(),
		ServerName: "localhost", Dialer: s.DialContext, Servers: []string{n.Addr}})
	s.Check(err)
	defer c.Close(ctx)

	s.Check(c.SubscribeFunc(ctx, client.SubscribeOptions{Topics: []string{name}, From: client.Earliest(), StopAtEnd: true},
		func(m *client.Message) error {
			if list = append(list, topic.Offset(m.Offset)); !bytes.Equal(m.Body, BodyAt(name, list[len(list)-1], len(m.Body))) {
				return fmt.Errorf("record %d of topic %s is %.30q", m.Offset, name, m.Body)
			}
			return nil
		}))
	return list
}

// WantRecords reads a topic on all nodes, and its objects past their caches.
func (s TieredSite) WantRecords(name string, low, next topic.Offset) {
	s.T.Helper()
	for _, n := range s.Nodes {
		if got := s.Offsets(n, name); len(got) != int(next-low) || len(got) > 0 && got[0] != low {
			s.T.Fatalf("%s has the offsets %v of topic %s, want %d to %d", n.ID, got, name, low, next-1)
		}
	}
	if s.Partition(name).Tier != nil {
		s.StoredBytes(name)
	}
}

// StoredBytes reads all objects of a topic, and returns the size of their batches.
func (s TieredSite) StoredBytes(name string) (total uint64) {
	s.T.Helper()
	p := s.Partition(name)
	damage, err := s.store(s.View()).CheckPartition(s.T.Context(), &p, tier.CheckOptions{Reads: tier.ReadAll,
		Done: func(_ topic.OffsetRange, bytes uint64, _ bool) { total += bytes }})
	if err != nil || len(damage) > 0 {
		s.T.Fatalf("topic %s has the damage %v: %v", name, damage, err)
	}

	return total
}

// NewestObject returns the name of the object with the last tiered records of a topic.
func (s TieredSite) NewestObject(name string) string {
	p := s.Partition(name)
	return tier.Name(p.ID, p.Tier.Links[len(p.Tier.Links)-1].Table.TierObject)
}

// Advice returns the advice in the status of the tier.
func (s TieredSite) Advice() string { return strings.Join(s.TierStatus().Advice, "\n") }

// store reads the bucket without its faults.
func (s TieredSite) store(view *state.View) *tier.Store {
	return tier.NewStore(s.Bucket.Bucket, func() *state.View { return view }, 1<<20)
}

// TierStatus returns the leader's status of the tier.
func (s TieredSite) TierStatus() protocol.TierStatus {
	if status := s.AwaitLeader().Replica.TierStatus(); status != nil {
		return *status
	}
	return protocol.TierStatus{}
}

// Until lets virtual time pass until ok returns true.
func (s TieredSite) Until(what string, ok func() bool) {
	s.T.Helper()
	poll.Until(s.T, what, time.Second, 2*SweptWithin, func() error {
		synctest.Wait()
		if !ok() {
			return fmt.Errorf("the tier has %+v, and the archive %+v", s.TierStatus(), s.Status())
		}
		return nil
	})
}

// AwaitMoved waits until all records of the topics are in the bucket.
func (s TieredSite) AwaitMoved(names ...string) {
	s.T.Helper()
	for _, name := range names {
		s.Until("the records of "+name+" to move", func() bool { p := s.Partition(name); return p.Local() == p.Next })
	}
}

// AwaitArchived waits until the current state can be restored.
func (s TieredSite) AwaitArchived() {
	s.T.Helper()
	applied := s.View().Applied()
	s.Until("the archive", func() bool { return s.Status().Restorable >= applied })
}

// AwaitError waits until the error of the tier contains text.
func (s TieredSite) AwaitError(text string) {
	s.T.Helper()
	s.Until("the error "+text, func() bool { return strings.Contains(s.TierStatus().Error, text) })
}

// AwaitAdvice waits until the advice contains text.
func (s TieredSite) AwaitAdvice(text string) {
	s.T.Helper()
	s.Until("the advice "+text, func() bool { return strings.Contains(s.Advice(), text) })
}

// Needed returns the names of the objects that a state needs, in order.
func (s TieredSite) Needed(view *state.View) (names []string) {
	store := s.store(view)
	for p := range view.Partitions() {
		objects := map[tierstate.TierObject]bool{}
		if p.Tier == nil {
			continue
		} else if err := store.Objects(context.Background(), p, objects); err != nil {
			s.T.Error(err)
		}
		for o := range objects {
			names = append(names, tier.Name(p.ID, o))
		}
	}

	slices.Sort(names)
	return names
}

// Stored returns the names of the objects with records that clusters have written, and counts their GC snapshots.
func (s TieredSite) Stored(clusters ...string) (names []string, snapshots int) {
	for _, cluster := range clusters {
		for _, name := range buckettest.Names(s.T, s.Bucket.Bucket, tier.Prefix(cluster), "") {
			if id, _, ok := tier.ParseName(name); ok && id == 0 {
				snapshots++
			} else {
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	return names, snapshots
}

// AwaitSwept waits until this cluster and some others have only the objects that this one needs.
func (s TieredSite) AwaitSwept(others ...string) {
	s.T.Helper()
	s.Until("the garbage to go", func() bool {
		view := s.View()
		names, snapshots := s.Stored(append(others, view.ClusterID())...)
		return slices.Equal(names, s.Needed(view)) && snapshots <= len(view.Tiering().GCSnapshots)+1 &&
			s.TierStatus().Error == ""
	})
}

// Path returns the file of an object.
func (s TieredSite) Path(name string) string { return filepath.Join(s.Folder, name) }

// Missing returns those of some objects that the bucket lacks.
func (s TieredSite) Missing(names []string) []string {
	all := buckettest.Names(s.T, s.Bucket.Bucket, "tier/", "")
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(all, name) })
}

// WantKept fails the test unless the bucket has all of the objects.
func (s TieredSite) WantKept(names []string) {
	s.T.Helper()
	if missing := s.Missing(names); len(missing) > 0 || len(names) == 0 {
		s.T.Fatalf("of %d objects, these are deleted: %q", len(names), missing)
	}
}

// GuardRestores fails the test when the single node deletes an object that a restorable moment needs, or that was
// needed within Keep. Requests then go to fault, which may be nil.
func (s TieredSite) GuardRestores(fault func(context.Context, Request) error) {
	type moment struct {
		index uint64
		at    time.Time
	}

	var mu sync.Mutex
	replica, last := s.Leader().Replica, map[string]moment{}
	look := func(r Request) {
		mu.Lock()
		defer mu.Unlock()

		view := replica.View()
		for _, name := range s.Needed(view) {
			last[name] = moment{view.Applied(), time.Now()}
		}

		if m, was := last[r.Name]; was && r.Verb == "delete" {
			for o := range s.Bucket.Bucket.List(context.Background(), archive.BasePrefix(view.ClusterID()), "") {
				if base, ok := archive.ParseBase(o.Name); ok && base.From <= m.index {
					s.T.Errorf("%s is deleted, but entry %d needs it, and can be restored from %s", r.Name, m.index, o.Name)
				}
			}
			if age := time.Since(m.at); age < Keep {
				s.T.Errorf("%s is deleted %v after it was needed", r.Name, age)
			}
		}
	}

	look(Request{})
	s.Bucket.SetFault(func(ctx context.Context, r Request) error {
		if r.Verb == "put" || r.Is("delete", "tier/") {
			look(r)
		}
		if fault != nil {
			return fault(ctx, r)
		}
		return r.Do()
	})
}

// Sibling returns a single node with an empty data folder and the same bucket.
func (s TieredSite) Sibling() TieredSite {
	other := &Site{T: s.T, DataDir: s.T.TempDir(), Folder: s.Folder, Keys: s.Keys, Recipients: s.Recipients}
	return TieredSite{other.Init(0, s.PKI)}
}

// Restore starts a cluster from the oldest or the newest moment of the archive.
func (s TieredSite) Restore(oldest bool) TieredSite {
	s.T.Helper()
	synctest.Wait()
	r := archive.Reader{Bucket: s.Bucket.Bucket, Keys: s.Keys, Trust: s.AwaitLeader().Identity.SignerTrust(),
		Ignore: s.Forged}
	list, err := r.Catalogs(s.T.Context(), s.View().ClusterID())
	s.Check(err)
	o, to := recovery.ArchiveOptions{Catalog: list[0], Index: list[0].Newest}, s.Sibling()
	if oldest {
		o.Index = list[0].Periods[0].First
	}

	_, err = recovery.RestoreArchive(s.T.Context(), o, recovery.RestoreOptions{Dir: to.DataDir, NodeID: "n1"})
	s.Check(err)
	to.Start("n1")
	return to
}

// Fence fences the cluster from which this one was restored.
func (s TieredSite) Fence() {
	s.T.Helper()
	_, err := admin.New(s.Connect()).Cluster().Fence(s.T.Context())
	s.Check(err)
}

// ClusterID returns the cluster's ID.
func (s TieredSite) ClusterID() string { return s.View().ClusterID() }

// Clone copies the data folder of a single node while that runs, and does not start the copy.
func (s TieredSite) Clone(otherCA bool) TieredSite {
	pki := s.PKI
	if otherCA {
		pki = identitytest.New(s.T)
	}

	copied := &Site{T: s.T, DataDir: s.T.TempDir(), Folder: s.Folder, Keys: s.Keys, Recipients: s.Recipients}
	synctest.Wait()
	copyFolder(s.T, copied.DataDir, s.DataDir)

	return TieredSite{copied.Init(0, pki)}
}

// copyFolder keeps the holes of Badger's files, which are huge while it runs.
func copyFolder(t *testing.T, to, from string) {
	if out, err := exec.Command("cp", "-R", from+"/.", to).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

// HasCloneConflict reports whether a foreign object has stopped the deletions.
func (s TieredSite) HasCloneConflict() bool {
	return strings.Contains(s.Status().Error, "waxwing archive resume")
}

// AwaitCloneConflict waits until deletions are stopped, and checks the alert.
func (s TieredSite) AwaitCloneConflict() {
	s.T.Helper()
	s.Until("the conflict", s.HasCloneConflict)
	if s.Metric("waxwing_archive_failing") != 1 {
		s.T.Error("no alert is raised")
	}
}

// Resume resumes the deletions.
func (s TieredSite) Resume() {
	s.T.Helper()
	s.Check(admin.New(s.Connect()).Cluster().ResumeDeletions(s.T.Context()))
}

// AllObjects returns the names of all objects in the bucket.
func (s TieredSite) AllObjects() []string {
	synctest.Wait()
	return buckettest.Names(s.T, s.Bucket.Bucket, "", "")
}
