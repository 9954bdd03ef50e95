package cluster_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/cluster/state/policystate"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/snapshot"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/clustertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// loaded is a partition that one producer fills; record i is crashBody(i) at offset i.
type loaded struct {
	name     topic.Name
	id       topic.PartitionID
	producer byte

	mu      sync.Mutex
	indexes []uint64 // Guarded by mu. The raft index of each acknowledged record, by offset.
}

// acknowledged returns the indexes of the acknowledged records.
func (l *loaded) acknowledged() []uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.indexes)
}

// fill publishes until ctx ends, and signals each acknowledgement.
func (l *loaded) fill(ctx context.Context, t *testing.T, g *cluster.Replica, acked chan<- struct{}) {
	for i := 0; ctx.Err() == nil; i++ {
		r, index, err := g.ProposeAndWait(t.Context(), publish(l.id, l.producer, uint64(i), crashBody(i)))
		if err != nil || r.Status != apply.StatusOK || r.Offset != topic.Offset(i) {
			t.Errorf("%s: publish %d: %+v, %v", l.name, i, r, err)
			return
		}

		l.mu.Lock()
		l.indexes = append(l.indexes, index)
		l.mu.Unlock()

		select {
		case acked <- struct{}{}:
		case <-ctx.Done():
		}
	}
}

// saveSnapshot writes a snapshot of a node to a file.
func saveSnapshot(ctx context.Context, g *cluster.Replica, file string) (snapshot.Head, error) {
	e, err := g.Snapshot(ctx, "test")
	if err != nil {
		return snapshot.Head{}, err
	}
	defer e.Close()
	prove := func(r io.Reader) error { _, err := recovery.VerifySnapshot(ctx, r); return err }
	err = storage.WriteBackup(file, false, func(w io.Writer) error { _, err := io.Copy(w, e); return err }, prove)
	return *e.Head(), err
}

// restore makes a data folder of a file, for node n1.
func restore(t testing.TB, file, dir string) (*recovery.RestoreReport, error) {
	t.Helper()
	f, err := os.Open(file)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	return recovery.Restore(t.Context(), recovery.RestoreOptions{File: f, Dir: dir, NodeID: "n1"})
}

// TestSnapshotsUnderLoadRestore saves snapshots while three producers publish, retention runs, and segments are
// rotated, sealed, deleted and merged. Each restored snapshot has exactly what was acknowledged up to its index, and
// continues from there.
//
// Catalogue: B-01.
func TestSnapshotsUnderLoadRestore(t *testing.T) {
	suite.Need(t, suite.Full)
	n := clustertest.StartWith(t, t.TempDir(), smallSegment)
	parts := []*loaded{
		{name: "orders", producer: 1, id: createTopic(t, n.Replica, "orders")},
		{name: "few", producer: 2, id: createLimited(t, n.Replica, "few", protocol.TopicSpec{MaxRecords: 20})},
		{name: "small", producer: 3, id: createLimited(t, n.Replica, "small", protocol.TopicSpec{MaxBytes: 1 << 20})},
	}
	gone := createTopic(t, n.Replica, "gone")
	fillTopic(t, n, gone, 0, 10)
	do(t, n.Replica, state.Encode(&state.DeleteTopic{Name: "gone", By: "test"}))
	do(t, n.Replica, state.Encode(&policystate.SetPolicy{Reset: true, Document: []byte("bindings: []\n"),
		By: "test"}))
	do(t, n.Replica, state.Encode(
		&certstate.Revoke{Entry: certstate.Revocation{Kind: protocol.RevokeIdentity, Value: "spiffe://td/client/lost",
			By: "test"}}))

	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	acked := make(chan struct{}, 1)
	var load sync.WaitGroup
	for _, p := range parts {
		load.Go(func() { p.fill(ctx, t, n.Replica, acked) })
	}
	between := suite.Pick(100, 200, 300) // records of 64 KiB
	type saved struct {
		file string
		head snapshot.Head
	}
	var all []saved
	for range suite.Pick(1, 1, 20) {
		for i := 0; i < between || !merged(n); i++ {
			if i == 50*between {
				t.Fatal("nothing is merged")
			}
			<-acked
			if i%50 == 0 {
				if err := n.Replica.ApplyRetention(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
		}
		s := saved{file: filepath.Join(t.TempDir(), "backup")}
		done := make(chan error)
		go func() {
			var err error
			s.head, err = saveSnapshot(t.Context(), n.Replica, s.file)
			done <- err
		}()
		for waiting := true; waiting; {
			select {
			case err := <-done:
				if err != nil {
					t.Fatal(err)
				}
				all, waiting = append(all, s), false
			case <-acked: // the load continues meanwhile
			}
		}
	}
	stop()
	load.Wait()
	for _, s := range all {
		checkRestored(t, n, s.file, &s.head, parts)
	}
}

// merged says whether a node has a segment that was written again.
func merged(n *clustertest.Node) bool {
	return slices.ContainsFunc(n.Log.Status(), func(s storage.SegmentStatus) bool {
		return s.First != s.Last ||
			strings.Contains(s.Name, ".")
	})
}

// do proposes a command that must succeed.
func do(t testing.TB, g *cluster.Replica, cmd []byte) {
	t.Helper()
	if r, _, err := g.ProposeAndWait(t.Context(), cmd); err != nil || !r.Status.Done() {
		t.Fatalf("%+v, %v", r, err)
	}
}

// checkRestored restores a file, compares the node that starts on it with the journal, and removes both.
func checkRestored(t *testing.T, from *clustertest.Node, file string, head *snapshot.Head, parts []*loaded) {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "data")
	restored, err := restore(t, file, dir)
	if err != nil {
		t.Fatal(err)
	}

	fail := func(err error) { t.Errorf("fail-stop: %v", err) }
	n, err := clustertest.OpenOptions(t.Context(),
		storage.Options{SegmentBytes: smallSegment, GuardBytes: storage.GuardMin(smallSegment), OnFatal: fail},
		cluster.Options{Dir: dir, SegmentBytes: smallSegment,
			RetainEvery: time.Hour, // retention must not delete the records to compare
			StallReject: clustertest.Patience, StallEnd: clustertest.Patience, OnFatal: fail})
	if err != nil {
		t.Fatal(err)
	}

	view, old := n.Replica.View(), from.Replica.View()
	if view.ClusterID() != restored.Cluster || view.ClusterID() == old.ClusterID() || head.Cluster != old.ClusterID() {
		t.Errorf("cluster %s, told %s, restored from %s, the file says %s", view.ClusterID(), restored.Cluster,
			old.ClusterID(), head.Cluster)
	}
	if d := cmp.Diff(old.Policy(), view.Policy()); d != "" {
		t.Errorf("policy: %s", d)
	}
	if d := cmp.Diff(old.Revocations(), view.Revocations()); d != "" || len(view.Revocations()) != 1 {
		t.Errorf("revocations: %s", d)
	}

	if _, ok := view.Topic("gone"); ok {
		t.Error("a deleted topic is back")
	}

	for _, l := range parts {
		was, ok := view.Topic(l.name)
		now, _ := old.Topic(l.name)
		if !ok || cmp.Diff(now, was) != "" {
			t.Errorf("topic %s: %+v, was %+v", l.name, was, now)
		}

		p, _ := view.Partition(l.id)
		indexes := l.acknowledged()
		want, _ := slices.BinarySearch(indexes, head.Index+1) // this many were acknowledged up to the index
		if int(p.Next) != want {
			t.Errorf("%s: records up to %d, want %d up to entry %d", l.name, p.Next, want, head.Index)
		}

		checkTopic(t, n, l.id, int(p.Low), int(p.Next))
		if _, _, _, err := n.Log.Read(l.id, p.Low-1, 1, nil); p.Low > 0 && !errors.Is(err, storage.ErrTrimmed) {
			t.Errorf("%s: read below the low offset: %v", l.name, err)
		}

		last := uint64(p.Next - 1)
		if r, _, err := n.Replica.ProposeAndWait(t.Context(),
			publish(l.id, l.producer, last, crashBody(int(last)))); err != nil || r.Status != apply.StatusDuplicate ||
			r.Offset != topic.Offset(last) {
			t.Errorf("%s: a repeat of record %d: %+v, %v", l.name, last, r, err)
		}

		if r, _, err := n.Replica.ProposeAndWait(t.Context(),
			publish(l.id, l.producer, last+1, crashBody(int(last+1)))); err != nil || r.Status != apply.StatusOK ||
			r.Offset != p.Next {
			t.Errorf("%s: publish behind the snapshot: %+v, %v, want offset %d", l.name, r, err, p.Next)
		}
		checkTopic(t, n, l.id, int(p.Low), int(p.Next)+1)
	}

	if id, before := createTopic(t, n.Replica, "newer"), parts[len(parts)-1].id; id <= before || id>>40 != before>>40 ||
		id>>40 == 0 {
		t.Errorf("a new partition has id %#x, one from before the backup %#x", id, before)
	}

	restart(t, n, dir)
	if err := errors.Join(os.Remove(file), os.RemoveAll(dir)); err != nil { // the next ones are larger
		t.Error(err)
	}
}

// restart rotates and seals a restored node's first segment of its own, stops it, and starts it again.
func restart(t *testing.T, n *clustertest.Node, dir string) {
	t.Helper()
	if err := n.Replica.Rotate(t.Context()); err != nil {
		t.Error(err)
	}
	if err := n.Log.WaitSealed(t.Context(), n.Replica.View().Segment()-1); err != nil {
		t.Error(err)
	}

	id := n.Replica.View().ClusterID()
	if err := n.Stop(); err != nil {
		t.Fatal(err)
	}

	n, err := clustertest.OpenWith(t.Context(), dir, func(err error) { t.Errorf("fail-stop: %v", err) }, smallSegment)
	if err != nil {
		t.Fatal(err)
	}
	if n.Replica.View().ClusterID() != id {
		t.Errorf("cluster %s after a restart, was %s", n.Replica.View().ClusterID(), id)
	}
	if err := n.Stop(); err != nil {
		t.Error(err)
	}
}

// goodSnapshot is a snapshot file of a small node: two segments and the records after them.
func goodSnapshot(t testing.TB) (file string) {
	t.Helper()
	n := clustertest.Start(t, t.TempDir())
	p := createTopic(t, n.Replica, "orders")
	fillTopic(t, n, p, 0, 3)
	if err := n.Replica.Rotate(t.Context()); err != nil {
		t.Fatal(err)
	}

	fillTopic(t, n, p, 3, 6)
	file = filepath.Join(t.TempDir(), "backup")
	if _, err := saveSnapshot(t.Context(), n.Replica, file); err != nil {
		t.Fatal(err)
	}
	return file
}

// listing is every file below a folder, with size and time.
func listing(t testing.TB, dir string) (list []string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, d os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		list = append(list, fmt.Sprint(path, info.Size(), info.Mode(), info.ModTime()))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return list
}

// TestRestoreRefusesDamagedFiles: a restore refuses a file that has flipped bits or trailing bytes, is truncated, or is
// of another kind or a newer version. It neither creates the folder nor writes to it.
//
// Catalogue: B-02.
func TestRestoreRefusesDamagedFiles(t *testing.T) {
	suite.Need(t, suite.Full)
	good, err := os.ReadFile(goodSnapshot(t))
	if err != nil {
		t.Fatal(err)
	}

	seed := suite.Seed(t)
	random := rand.New(rand.NewPCG(seed, 0))
	root := t.TempDir()
	empty, bad := filepath.Join(root, "empty"), filepath.Join(root, "bad")
	if err := os.Mkdir(empty, 0o700); err != nil {
		t.Fatal(err)
	}

	refused := func(what string, b []byte) {
		t.Helper()
		if err := os.WriteFile(bad, b, 0o600); err != nil {
			t.Fatal(err)
		}

		before := listing(t, root)
		for _, dir := range []string{empty, filepath.Join(root, "missing")} {
			_, err := restore(t, bad, dir)
			if !errors.Is(err, snapshot.ErrCorrupt) && !errors.Is(err, snapshot.ErrNotSnapshot) &&
				!errors.Is(err, snapshot.ErrNewer) {
				t.Errorf("%s: %v", what, err)
			}
		}

		if d := cmp.Diff(before, listing(t, root)); d != "" {
			t.Errorf("%s: the folder was touched: %s", what, d)
		}
	}

	for range suite.Pick(60, 200, 3000) {
		at := random.IntN(len(good) * 8)
		b := bytes.Clone(good)
		b[at/8] ^= 1 << (at % 8)
		refused(fmt.Sprintf("bit %d of byte %d turned", at%8, at/8), b)
	}

	for range suite.Pick(30, 80, 1000) {
		n := random.IntN(len(good))
		refused(fmt.Sprintf("cut at %d of %d", n, len(good)), good[:n])
	}

	refused("empty", nil)
	refused("without its last byte", good[:len(good)-1])
	refused("with a byte behind it", append(bytes.Clone(good), '\n'))
	refused("twice", append(bytes.Clone(good), good...))
	newer := bytes.Clone(good)
	newer[7]++
	refused("of a newer version", newer)
	refused("of another kind", append([]byte("SQLite format 3\x00"), good...))
	refused("half of zeros", append(bytes.Clone(good[:len(good)/2]), make([]byte, len(good)-len(good)/2)...))
}

// TestRestoreRefusesUsedFolders: a restore refuses a folder that is not empty, and leaves it unchanged. Files of the
// file system or of the lock do not count.
//
// Catalogue: B-02.
func TestRestoreRefusesUsedFolders(t *testing.T) {
	suite.Need(t, suite.Full)
	file := goodSnapshot(t)
	used, _, _ := sealedNode(t)
	foreign := t.TempDir()
	if err := os.WriteFile(filepath.Join(foreign, "notes.txt"), []byte("mine"), 0o600); err != nil {
		t.Fatal(err)
	}

	fresh := t.TempDir() // a node was started on it once, and wrote nothing
	lock, err := datadir.Lock(fresh, "n1")
	if err != nil {
		t.Fatal(err)
	}

	lock.Close()
	for name, dir := range map[string]string{"a node's": used, "a stranger's": foreign,
		"one that was started on": fresh, "a file": filepath.Join(foreign, "notes.txt"),
		"without a parent": filepath.Join(foreign, "a/b")} {
		root := filepath.Dir(used)
		before := listing(t, root)
		if _, err := restore(t, file, dir); err == nil {
			t.Errorf("%s: restored", name)
		}
		if d := cmp.Diff(before, listing(t, root)); d != "" {
			t.Errorf("%s was touched: %s", name, d)
		}
	}

	mounted := t.TempDir()
	if err := errors.Join(os.Mkdir(filepath.Join(mounted, "lost+found"), 0o700),
		os.WriteFile(filepath.Join(mounted, "LOCK"), nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	if _, err := restore(t, file, mounted); err != nil {
		t.Error(err)
	}
	if _, err := restore(t, file, mounted); err == nil || !strings.Contains(err.Error(), "not empty") {
		t.Errorf("a second restore into the same folder: %v", err)
	}

	n := clustertest.Start(t, mounted)
	found, _ := n.Replica.View().Topic("orders")
	checkTopic(t, n, found.Partitions[0], 0, 6)
}

// restoreSteps are the persistent steps of a restore, in their order; @n is the hit.
var restoreSteps = []string{"restore.mkdir@1", "restore.mark@1", "restore.segments@1", "segment.open@1",
	"storage.write@1", "seal.checkpoint@1", "seal.close@1", "seal.sync@1", "seal.verify@1", "seal.summary@1",
	"seal.rename@1", "seal.syncdir@1",
	"segment.open@2", "storage.write@2", "seal.checkpoint@2", "seal.verify@2", "seal.rename@2", "restore.log@1",
	"raft.set@1", "raft.append@1", "restore.node@1", "node.write@1", "node.rename@1", "node.syncdir@1",
	"restore.unmark@1", "restore.syncdir@1"}

// TestRestoreFaults injects an error or a crash at each step of a restore. No node starts on an incomplete folder, and
// another restore succeeds.
func TestRestoreFaults(t *testing.T) {
	suite.Need(t, suite.Full)
	file := goodSnapshot(t)
	for i, point := range restoreSteps {
		for j, action := range []failpoint.Action{failpoint.Error, failpoint.ErrorDone, failpoint.CrashBefore,
			failpoint.CrashAfter} {
			t.Run(point+"="+string(action), func(t *testing.T) {
				if point != "restore.log@1" && point != "seal.rename@2" && point != "restore.unmark@1" {
					suite.Third(t, i+j, "B-01 C-05")
				}

				dir := filepath.Join(t.TempDir(), "data")
				crash := action == failpoint.CrashBefore || action == failpoint.CrashAfter
				runRestore(t, file, dir, point, action, crash)
				whole := point == "restore.syncdir@1" || point == "restore.unmark@1" &&
					(action == failpoint.ErrorDone || action == failpoint.CrashAfter)
				untouched := point == "restore.mkdir@1" || point == "restore.mark@1" &&
					(action == failpoint.Error || action == failpoint.CrashBefore)
				if !whole && !untouched {
					_, err := datadir.Lock(dir, "n1")
					if err == nil || !strings.Contains(err.Error(), "restore") {
						t.Fatalf("a node starts on an unfinished restore: %v", err)
					}

					lock, err := datadir.LockReadOnly(dir)
					if err != nil {
						t.Fatal(err)
					}

					report, err := recovery.CheckDataDir(t.Context(), lock, nil,
						func() (storage.Head, bool) { return storage.Head{}, false })
					if err = errors.Join(err, lock.Close()); err != nil ||
						!strings.Contains(report.NodeError, "restore") {
						t.Errorf("a look at an unfinished restore: %+v, %v", report, err)
					}
				}

				if !whole {
					if _, err := restore(t, file, dir); err != nil {
						t.Fatalf("another restore: %v", err)
					}
				}

				n := clustertest.Start(t, dir)
				found, ok := n.Replica.View().Topic("orders")
				if !ok {
					t.Fatal("the topic is missing")
				}

				checkTopic(t, n, found.Partitions[0], 0, 6)
				fillTopic(t, n, found.Partitions[0], 6, 8)
			})
		}
	}
}

// restoreEnv names the file of a child that restores it until a fault ends it; its argument is the folder.
const restoreEnv = "WAXWING_TEST_RESTORE_FILE"

// restoreUntilFault is that child.
func restoreUntilFault(file, dir string) int {
	if err := failpoint.ArmFromEnv(); err != nil {
		return 9
	}

	f, err := os.Open(file)
	if err != nil {
		return 9
	}
	defer f.Close()

	if _, err := recovery.Restore(context.Background(),
		recovery.RestoreOptions{File: f, Dir: dir, NodeID: "n1"}); errors.Is(err, failpoint.ErrInjected) {
		return failStop
	} else if err != nil {
		return 1
	}
	return 0
}

// runRestore restores in a process of its own, which must reach the failpoint.
func runRestore(t *testing.T, file, dir, point string, action failpoint.Action, crash bool) {
	t.Helper()
	suite.StartsProcess(t)
	name, hit, _ := strings.Cut(point, "@")
	cmd := exec.CommandContext(t.Context(), os.Args[0], dir)
	cmd.Env = append(os.Environ(), restoreEnv+"="+file, fmt.Sprintf("%s=%s=%s@%s", failpoint.EnvVar, name, action, hit))
	out, err := cmd.CombinedOutput()
	var exit *exec.ExitError
	if !errors.As(err, &exit) || exit.Sys().(syscall.WaitStatus).Signaled() != crash || !crash &&
		exit.ExitCode() != failStop {
		t.Fatalf("the restore ended with %v: %s", err, out)
	}
}

// forge encodes a file again with another head, and without some of its chunks; every checksum is valid.
func forge(t testing.TB, file []byte, change func(*snapshot.Head), keep func(segment int) bool) []byte {
	t.Helper()
	r, err := snapshot.NewReader(bytes.NewReader(file))
	if err != nil {
		t.Fatal(err)
	}

	h := *r.Head()
	h.Segments = slices.Clone(h.Segments)
	change(&h)
	var w snapshot.Writer
	out, segment := w.Begin(nil, &h), -1

	for {
		c, err := r.Next()
		if errors.Is(err, io.EOF) {
			return w.End(out)
		}
		if err != nil {
			t.Fatal(err)
		}
		if c.Kind == snapshot.KindSegment {
			segment++
		}

		if keep(segment) {
			out = w.Chunk(out, c.Kind, c.Payload)
		}
	}
}

// TestRestoreRefusesMismatchedParts: files with valid parts that do not belong together: a missing segment, another
// cluster, another index, another term, as many as there are segments.
//
// Catalogue: B-02.
func TestRestoreRefusesMismatchedParts(t *testing.T) {
	good, err := os.ReadFile(goodSnapshot(t))
	if err != nil {
		t.Fatal(err)
	}

	all := func(int) bool { return true }
	if same := forge(t, good, func(*snapshot.Head) {}, all); !bytes.Equal(same, good) {
		t.Fatal("a file is not encoded again as it was")
	}

	for name, forged := range map[string][]byte{
		"without its first segment": forge(t, good, func(h *snapshot.Head) { h.Segments = h.Segments[1:] },
			func(s int) bool { return s != 0 }),
		"of another cluster": forge(t, good, func(h *snapshot.Head) { h.Cluster = "other" }, all),
		"of another index":   forge(t, good, func(h *snapshot.Head) { h.Index++; h.Segments[1].Index++ }, all),
		"of another term":    forge(t, good, func(h *snapshot.Head) { h.Term++ }, all),
		"without its last segment": forge(t, good, func(h *snapshot.Head) {
			h.Segments, h.Index = h.Segments[:1],
				h.Segments[0].Index
		}, func(s int) bool { return s == 0 }),
		"with a segment too many": forge(t, good, func(h *snapshot.Head) {
			h.Segments, h.Index = h.Segments[:1],
				h.Segments[0].Index
		}, all),
	} {
		if _, err := recovery.VerifySnapshot(t.Context(), bytes.NewReader(forged)); !errors.Is(err,
			snapshot.ErrCorrupt) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
