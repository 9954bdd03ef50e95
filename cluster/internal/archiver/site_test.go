package archiver_test

import (
	"context"
	"errors"
	"io"
	"iter"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/internal/archive"
	"github.com/waxwing-mq/waxwing/internal/bucket"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
)

const keep = time.Minute // so a base is due after 15 s

var errDown = errors.New("the bucket is down")

// request is one call of the bucket. A fault calls do to let it happen.
type request struct {
	verb, name string
	do         func() error
}

func (r request) is(verb, kind string) bool { return r.verb == verb && strings.Contains(r.name, kind) }

// faulty is a bucket in a folder. It counts requests, and passes them through a fault.
type faulty struct {
	bucket.Bucket
	folder string

	mu     sync.Mutex
	fault  func(context.Context, request) error
	counts map[string]int // by verb; "listed" is the most objects that one List has yielded
}

func (f *faulty) set(fault func(context.Context, request) error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.fault = fault
}

// take returns the counts, and begins new ones.
func (f *faulty) take() map[string]int {
	f.mu.Lock()
	defer f.mu.Unlock()
	counts := f.counts
	f.counts = map[string]int{}
	return counts
}

func (f *faulty) pass(ctx context.Context, verb, name string, do func() error) error {
	f.mu.Lock()
	fault := f.fault
	f.counts[verb]++
	f.mu.Unlock()
	if fault == nil {
		return do()
	}
	return fault(ctx, request{verb, name, do})
}

func (f *faulty) Put(ctx context.Context, name string, body io.Reader) error {
	return f.pass(ctx, "put", name, func() error {
		if err := f.Bucket.Put(ctx, name, body); err != nil {
			return err
		}

		// The clock of this bucket is the virtual one. A test may have deleted the file already.
		_ = os.Chtimes(filepath.Join(f.folder, name), time.Time{}, time.Now())
		return nil
	})
}

func (f *faulty) Delete(ctx context.Context, name string) error {
	return f.pass(ctx, "delete", name, func() error { return f.Bucket.Delete(ctx, name) })
}

func (f *faulty) Get(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	if err := f.pass(ctx, "get", name, func() error { return nil }); err != nil {
		return nil, err
	}
	return f.Bucket.Get(ctx, name, offset, length)
}

func (f *faulty) List(ctx context.Context, prefix, after string) iter.Seq2[bucket.Object, error] {
	return func(yield func(bucket.Object, error) bool) {
		if err := f.pass(ctx, "list", prefix, func() error { return nil }); err != nil {
			yield(bucket.Object{}, err)
			return
		}
		n := 0
		f.Bucket.List(ctx, prefix, after)(func(o bucket.Object, err error) bool { n++; return yield(o, err) })
		f.mu.Lock()
		defer f.mu.Unlock()
		f.counts["listed"] = max(f.counts["listed"], n)
	}
}

func down(context.Context, request) error { return errDown }

// site is a cluster with an archive, in a synctest bubble.
type site struct {
	*brokertest.Cluster
	t       *testing.T
	data    string
	folder  string // of the bucket
	bucket  *faulty
	keys    archive.Keys
	public  archive.Recipients
	forged  []string // names that a restore is told to ignore
	change  func(*node.Options)
	without map[string]bool // nodes that start without the archive
	client  *client.Client
}

// newSite starts no node. With 0 nodes there is a single one.
func newSite(t *testing.T, nodes int) *site {
	s := &site{t: t, data: t.TempDir(), folder: t.TempDir(), without: map[string]bool{}}
	s.newKey()
	return s.open(nodes, nil)
}

// open completes a site that has its folders and keys.
func (s *site) open(nodes int, pki *identitytest.PKI) *site {
	folder, err := bucket.Open("file://" + s.folder)
	s.check(err)
	s.bucket = &faulty{Bucket: folder, folder: s.folder, counts: map[string]int{}}
	s.Cluster = brokertest.NewCluster(s.t, brokertest.Options{Nodes: nodes, Memory: true, Dir: s.data, PKI: pki,
		Change: func(o *node.Options) {
			o.Storage.SegmentBytes, o.Replica.Election = 4<<20, time.Second // less to do for each base, and each second
			if !s.without[o.ID] {
				o.Replica.Archive = &cluster.ArchiveOptions{Bucket: s.bucket, Recipients: s.public, Keep: keep}
			}
			if s.change != nil {
				s.change(o)
			}
		}})

	return s
}

// newKey replaces the key for restores, and for nodes that start from now on.
func (s *site) newKey() {
	private, public, err := archive.GenerateKey()
	s.check(err)
	file := filepath.Join(s.t.TempDir(), "key")
	s.check(os.WriteFile(file, private, 0o600))
	s.keys, err = archive.ReadKeys(file)
	s.check(err)
	s.public, err = archive.ParseRecipients([]string{public})
	s.check(err)
}

// setRoots makes n1 read its certificate again, with these roots.
func (s *site) setRoots(roots []byte) {
	s.check(os.WriteFile(filepath.Join(s.PKI.Dir, ca.RootsFile), roots, 0o600))
	s.check(s.Nodes["n1"].Identity.Reload())
}

// startSite returns when a first record can be restored.
func startSite(t *testing.T, nodes int) *site {
	s := newSite(t, nodes)
	s.Start(s.IDs...)
	s.publish(1)
	s.awaitComplete()
	return s
}

func (s *site) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// publish makes n entries, and returns the last one.
func (s *site) publish(n int) uint64 {
	s.t.Helper()
	if s.client == nil {
		s.client = s.Native("orders")
	}
	for range n {
		_, err := s.client.Publish(s.t.Context(), "orders", client.Record{Body: []byte("a record")})
		s.check(err)
	}
	return s.AwaitLeader().Replica.View().Applied()
}

// work publishes every 3 s.
func (s *site) work(d time.Duration) {
	s.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(3 * time.Second) {
		s.publish(1)
	}
}

func (s *site) rotate() {
	s.t.Helper()
	n := s.AwaitLeader()
	number := n.Replica.View().Segment()
	s.check(n.Replica.Rotate(s.t.Context()))
	s.check(n.Log.WaitSealed(s.t.Context(), number))
}

func (s *site) restart() {
	s.Stop("n1")
	s.Start("n1")
}

// status is what `cluster status` gets.
func (s *site) status() *protocol.ArchiveStatus {
	if status := s.AwaitLeader().Replica.Members(s.t.Context()).Archive(); status != nil {
		return status
	}
	return &protocol.ArchiveStatus{Error: "no node reports an archive"}
}

func (s *site) await(what string, ok func(*protocol.ArchiveStatus) bool) *protocol.ArchiveStatus {
	s.t.Helper()
	for end := time.Now().Add(5 * time.Minute); time.Now().Before(end); time.Sleep(500 * time.Millisecond) {
		if status := s.status(); ok(status) {
			return status
		}
	}
	s.t.Fatalf("waited for %s; the status is %+v", what, s.status())
	return nil
}

// awaitComplete waits until the status says that all is well, and proves it from the bucket.
func (s *site) awaitComplete() *protocol.ArchiveStatus {
	s.t.Helper()
	applied := s.AwaitLeader().Replica.View().Applied()
	status := s.await("a complete archive", func(status *protocol.ArchiveStatus) bool {
		return status.Restorable >= applied && status.AgeMs == 0 && status.Error == ""
	})
	s.verify(status.Restorable)
	return status
}

// catalog reads the names in the bucket. No virtual time passes while it is used, so they stay true.
func (s *site) catalog() *archive.Catalog {
	s.t.Helper()
	synctest.Wait()
	r := archive.Reader{Bucket: s.bucket.Bucket, Keys: s.keys, Trust: s.AwaitLeader().Identity.SignerTrust(),
		Ignore: s.forged}
	list, err := r.Catalogs(s.t.Context(), "")
	if err != nil || len(list) != 1 {
		s.t.Fatalf("%d archives: %v", len(list), err)
	}
	return list[0]
}

// verify proves that entries can be restored.
func (s *site) verify(entries ...uint64) {
	s.t.Helper()
	c := s.catalog()
	for _, index := range entries {
		if _, err := recovery.VerifyArchive(s.t.Context(), recovery.ArchiveOptions{Catalog: c, Index: index}); err != nil {
			s.t.Fatalf("entry %d: %v", index, err)
		}
	}
}

// verifyAlways checks for some time that every entry can be restored of which the status says so.
func (s *site) verifyAlways(d time.Duration) {
	s.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(500 * time.Millisecond) {
		synctest.Wait()
		if s.status().Restorable > 0 {
			s.verify(s.status().Restorable)
		}
	}
}

// refuse makes uploads of one kind fail.
func (s *site) refuse(kind string) {
	s.bucket.set(func(_ context.Context, r request) error {
		if r.is("put", kind) {
			return errDown
		}
		return r.do()
	})
}

// objects returns the files of one kind, in order.
func (s *site) objects(kind string) []string {
	synctest.Wait()
	files, err := filepath.Glob(filepath.Join(s.folder, "*", kind, "*"))
	s.check(err)
	return files
}

func (s *site) metric(name string) float64 {
	families, err := s.AwaitLeader().Registry.Gather()
	for _, f := range families {
		if f.GetName() == name {
			return f.Metric[0].GetGauge().GetValue()
		}
	}
	s.t.Fatalf("no metric %s: %v", name, err)
	return 0
}

// writer returns the ID in the names of the leader's objects. Anybody who lists the bucket knows it.
func (s *site) writer() state.WriterID { return s.AwaitLeader().Replica.View().Writers().Current() }
