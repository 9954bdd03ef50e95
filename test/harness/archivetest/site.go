package archivetest

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/storage/bucket"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
)

// Keep is how far back the archive of a site can restore. A base is thus due after 15 s.
const Keep = time.Minute

// Site is a cluster with an archive, in a synctest bubble.
type Site struct {
	*brokertest.Cluster
	T          *testing.T
	DataDir    string
	Folder     string // the bucket's folder
	Bucket     *FaultyBucket
	Keys       archive.Keys
	Recipients archive.Recipients
	Forged     []string // names that a restore is told to ignore
	Change     func(*node.Options)
	Without    map[string]bool // nodes that start without the archive
	Client     *client.Client
}

// NewSite starts no node. With 0 nodes there is a single one.
func NewSite(t *testing.T, nodes int) *Site {
	s := &Site{T: t, DataDir: t.TempDir(), Folder: t.TempDir(), Without: map[string]bool{}}
	s.NewKey()
	return s.Init(nodes, nil)
}

// Init completes a site that has its folders and keys.
func (s *Site) Init(nodes int, pki *identitytest.PKI) *Site {
	folder, err := bucket.Open("file://" + s.Folder)
	s.Check(err)
	s.Bucket = NewFaultyBucket(folder, s.Folder)
	s.Cluster = brokertest.NewCluster(s.T, brokertest.Options{Nodes: nodes, Memory: true, Dir: s.DataDir, PKI: pki,
		Change: func(o *node.Options) {
			o.Storage.SegmentBytes, o.Replica.Election = 4<<20, time.Second // less to do for each base, and each second
			if !s.Without[o.ID] {
				o.Replica.Archive = &cluster.ArchiveOptions{Bucket: s.Bucket, Recipients: s.Recipients, Keep: Keep}
			}
			if s.Change != nil {
				s.Change(o)
			}
		}})

	return s
}

// NewKey replaces the key for restores, and for nodes that start from now on.
func (s *Site) NewKey() {
	private, public, err := archive.GenerateKey()
	s.Check(err)
	file := filepath.Join(s.T.TempDir(), "key")
	s.Check(os.WriteFile(file, private, 0o600))
	s.Keys, err = archive.ReadKeys(file)
	s.Check(err)
	s.Recipients, err = archive.ParseRecipients([]string{public})
	s.Check(err)
}

// SetRoots makes n1 read its certificate again, with these roots.
func (s *Site) SetRoots(roots []byte) {
	s.Check(os.WriteFile(filepath.Join(s.PKI.Dir, ca.RootsFile), roots, 0o600))
	s.Check(s.Nodes["n1"].Identity.Reload())
}

// StartSite returns when a first record can be restored.
func StartSite(t *testing.T, nodes int) *Site {
	s := NewSite(t, nodes)
	s.Start(s.IDs...)
	s.Publish(1)
	s.AwaitComplete()
	return s
}

// Check fails the test if err is not nil.
func (s *Site) Check(err error) {
	s.T.Helper()
	if err != nil {
		s.T.Fatal(err)
	}
}

// Publish makes n entries, and returns the last one.
func (s *Site) Publish(n int) uint64 {
	s.T.Helper()
	if s.Client == nil {
		s.Client = s.Native("orders")
	}
	for range n {
		_, err := s.Client.Publish(s.T.Context(), "orders", client.Record{Body: []byte("a record")})
		s.Check(err)
	}
	return s.AwaitLeader().Replica.View().Applied()
}

// Work publishes every 3 s.
func (s *Site) Work(d time.Duration) {
	s.T.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(3 * time.Second) {
		s.Publish(1)
	}
}

// Rotate ends the active segment, and waits until it is sealed.
func (s *Site) Rotate() {
	s.T.Helper()
	n := s.AwaitLeader()
	number := n.Replica.View().Segment()
	s.Check(n.Replica.Rotate(s.T.Context()))
	s.Check(n.Log.WaitSealed(s.T.Context(), number))
}

// Restart stops and starts n1.
func (s *Site) Restart() {
	s.Stop("n1")
	s.Start("n1")
}

// Status is what `cluster status` gets.
func (s *Site) Status() *protocol.ArchiveStatus {
	if status := s.AwaitLeader().Replica.Members(s.T.Context()).Archive(); status != nil {
		return status
	}
	return &protocol.ArchiveStatus{Error: "no node reports an archive"}
}

// Await lets virtual time pass until ok accepts the status of the archive.
func (s *Site) Await(what string, ok func(*protocol.ArchiveStatus) bool) *protocol.ArchiveStatus {
	s.T.Helper()
	var status *protocol.ArchiveStatus
	poll.Until(s.T, what, 500*time.Millisecond, poll.Timeout, func() error {
		status = s.Status()
		if !ok(status) {
			return fmt.Errorf("the status is %+v", status)
		}
		return nil
	})
	return status
}

// AwaitComplete waits until the status says that all is well, and proves it from the bucket.
func (s *Site) AwaitComplete() *protocol.ArchiveStatus {
	s.T.Helper()
	applied := s.AwaitLeader().Replica.View().Applied()
	status := s.Await("a complete archive", func(status *protocol.ArchiveStatus) bool {
		return status.Restorable >= applied && status.AgeMs == 0 && status.Error == ""
	})
	s.Verify(status.Restorable)
	return status
}

// Catalog reads the names in the bucket. No virtual time passes while it is used, so they stay true.
func (s *Site) Catalog() *archive.Catalog {
	s.T.Helper()
	synctest.Wait()
	r := archive.Reader{Bucket: s.Bucket.Bucket, Keys: s.Keys, Trust: s.AwaitLeader().Identity.SignerTrust(),
		Ignore: s.Forged}
	list, err := r.Catalogs(s.T.Context(), "")
	if err != nil || len(list) != 1 {
		s.T.Fatalf("%d archives: %v", len(list), err)
	}
	return list[0]
}

// Verify proves that entries can be restored.
func (s *Site) Verify(entries ...uint64) {
	s.T.Helper()
	c := s.Catalog()
	for _, index := range entries {
		if _, err := recovery.VerifyArchive(s.T.Context(), recovery.ArchiveOptions{Catalog: c, Index: index}); err != nil {
			s.T.Fatalf("entry %d: %v", index, err)
		}
	}
}

// VerifyAlways checks for some time that every entry can be restored of which the status says so.
func (s *Site) VerifyAlways(d time.Duration) {
	s.T.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(500 * time.Millisecond) {
		synctest.Wait()
		if s.Status().Restorable > 0 {
			s.Verify(s.Status().Restorable)
		}
	}
}

// Refuse makes uploads of one kind fail.
func (s *Site) Refuse(kind string) {
	s.Bucket.SetFault(func(_ context.Context, r Request) error {
		if r.Is("put", kind) {
			return ErrDown
		}
		return r.Do()
	})
}

// Objects returns the files of one kind, in order.
func (s *Site) Objects(kind string) []string {
	synctest.Wait()
	files, err := filepath.Glob(filepath.Join(s.Folder, "*", kind, "*"))
	s.Check(err)
	return files
}

// Metric returns a gauge of the leader.
func (s *Site) Metric(name string) float64 {
	families, err := s.AwaitLeader().Registry.Gather()
	for _, f := range families {
		if f.GetName() == name {
			return f.Metric[0].GetGauge().GetValue()
		}
	}
	s.T.Fatalf("no metric %s: %v", name, err)
	return 0
}

// Writer returns the ID in the names of the leader's objects. Anybody who lists the bucket knows it.
func (s *Site) Writer() tierstate.WriterID { return s.AwaitLeader().Replica.View().Writers().Current() }

// Forge puts empty objects into the bucket, which restores are told to ignore.
func (s *Site) Forge(names ...string) {
	for _, name := range names {
		s.Check(s.Bucket.Bucket.Put(s.T.Context(), name, strings.NewReader("")))
		s.Check(os.Chtimes(filepath.Join(s.Folder, name), time.Time{}, time.Now()))
	}
	s.Forged = append(s.Forged, names...)
}
