package cluster_test

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// repairedByPeer is the outcome of damage that another node has repaired.
const repairedByPeer outcome = "repaired from another node"

// minority is three replicas, with one follower that is damaged repeatedly.
type minority struct {
	*replicaSet
	p      topic.PartitionID
	bodies [][]byte
	r      *rand.Rand

	mu     sync.Mutex
	failed map[raft.ServerID]error // Guarded by mu. Fail-stops.
}

func inMinority(t *testing.T, r *rand.Rand, test func(t *testing.T, c *minority)) {
	defer allowOpenDatabases()
	inReplicaSet(t, three, func(t *testing.T, c *replicaSet) {
		m := &minority{replicaSet: c, r: r, failed: map[raft.ServerID]error{}}
		c.fail = func(id raft.ServerID, err error) {
			m.mu.Lock()
			defer m.mu.Unlock()
			m.failed[id] = err
		}

		for _, id := range three { // restart them with this setting
			c.stop(id)
		}

		for _, id := range three {
			c.start(id)
		}

		m.p = createTopic(t, c.leader().Replica, "orders")
		next := c.sealSome(t, m.p, 0, 4)
		for i := range next {
			m.bodies = append(m.bodies, smallBody(i))
		}

		c.settle(c.followers()...)
		test(t, m)
		for id, err := range m.failed {
			t.Errorf("%s: fail-stop: %v", id, err)
		}
	})
}

// allowOpenDatabases is deferred around a bubble with random damage. If Badger has panicked on a damaged block, storage
// never closes that database, so its goroutines remain when the test ends.
func allowOpenDatabases() {
	if p := recover(); p != nil && !strings.Contains(fmt.Sprint(p), "main bubble goroutine has exited") {
		panic(p)
	}
}

// stopped returns a node's fail-stop error, once.
func (m *minority) stopped(id raft.ServerID) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	err := m.failed[id]
	delete(m.failed, id)
	return err
}

// files lists the files that a node reads at a start, by kind.
func (m *minority) files(t *testing.T, id raft.ServerID) map[string][]string {
	t.Helper()
	kinds := map[string][]string{}
	err := filepath.WalkDir(m.dir(id), func(path string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}

		kind := d.Name()
		if ext := filepath.Ext(kind); ext == ".vlog" || ext == ".sst" || ext == ".wal" {
			kind = ext
		}

		info, err := d.Info()
		_, sealed := os.Lstat(filepath.Join(filepath.Dir(path), storage.SealedFile))
		inSegment := strings.Contains(path, "/segments/")
		switch {
		case err != nil, info.Size() == 0, inSegment && sealed != nil, kind == "LOCK", kind == "DISCARD",
			kind == "RESERVE", kind == "META.tmp":
			return err
		}

		kinds[kind] = append(kinds[kind], path)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return kinds
}

// content returns the length of a file without its trailing zeros, where a flipped bit has no effect.
func content(t *testing.T, name string) int {
	t.Helper()
	b, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return max(len(strings.TrimRight(string(b), "\x00")), 1)
}

// startDamaged starts a damaged node: it refuses and says what to do, or it reads everything right, or refuses it as
// CORRUPT and is repaired.
func (m *minority) startDamaged(t *testing.T, id raft.ServerID, what string) outcome {
	t.Helper()
	member, err := m.open(id)
	if err != nil {
		if !todo.MatchString(err.Error()) {
			t.Errorf("%s: the start was refused without saying what to do: %v", what, err)
		}
		return refused
	}

	last := m.leader().Replica.Raft().LastIndex()
	for wait := 0; member.Replica.Raft().AppliedIndex() < last; wait++ {
		if m.stopped(id) != nil {
			m.endBroken(id)
			return refused
		}
		if wait > 1200 {
			t.Fatalf("%s: it does not catch up", what)
		}
		time.Sleep(50 * time.Millisecond)
	}

	return m.checkRecovers(t, member, what)
}

// endBroken stops a node that has failed.
func (m *minority) endBroken(id raft.ServerID) {
	_ = m.nodes[id].stop()
	delete(m.nodes, id)
	m.wire()
}

// checkRecovers reads and checks everything on a node, waits for its repair, and reads again.
func (m *minority) checkRecovers(t *testing.T, node *member, what string) outcome {
	t.Helper()
	if err := node.Replica.WaitReady(t.Context()); err != nil {
		t.Fatalf("%s: %v", what, err)
	}

	before := m.segments.fetched(node.id)
	if err := readBodies(node.Log, m.p, m.bodies); err != nil && !errors.Is(err, storage.ErrCorrupt) {
		t.Errorf("%s: %v", what, err)
	}

	for _, s := range node.Log.Status() {
		_, err := node.Log.Scrubber.VerifySegment(t.Context(), s.Name, 0)
		if err != nil && !errors.Is(err, storage.ErrNoSegment) {
			t.Errorf("%s: %v", what, err)
		}
	}

	m.repaired(node)
	if err := readBodies(node.Log, m.p, m.bodies); err != nil {
		t.Errorf("%s: after the repair: %v", what, err)
	}

	m.whole(node)
	if node.Replica.Digest() != m.leader().Replica.Digest() {
		t.Errorf("%s: another state", what)
	}
	if m.segments.fetched(node.id) > before {
		return repairedByPeer
	}
	return harmless
}

// TestStoppedFollowerIsRepaired (D-03, D-04) damages each kind of file of a stopped follower: it flips a bit, zeroes a
// page, or truncates, deletes or swaps the file. The node refuses to start and gives advice, or returns only correct
// bytes and CORRUPT until it is repaired. Damage to one sealed segment never prevents the start. A swap between the two
// newest destroys both checkpoints from which the raft log can continue.
func TestStoppedFollowerIsRepaired(t *testing.T) {
	suite.Need(t, suite.Full)
	logtest.Expect(t)
	r, seen := seeded(t), tally{}
	inMinority(t, r, func(t *testing.T, c *minority) {
		ways := []string{"flip", "flip", "cut short", "empty page", "deleted", "exchanged"}
		for i := range suite.Pick(6, 10, 600) {
			m := c.followers()[i%2]
			c.settle(m)
			c.stop(m.id)
			kinds := c.files(t, m.id)
			names := slices.Sorted(maps.Keys(kinds))
			kind := names[i%len(names)]
			if suite.Current() < suite.Full {
				kind = []string{".vlog", ".sst", storage.SealedFile}[i%3]
			}

			name, way := kinds[kind][r.IntN(len(kinds[kind]))], ways[r.IntN(len(ways))]
			copied := filepath.Join(t.TempDir(), "copy")
			if err := copyDir(copied, c.dir(m.id)); err != nil {
				t.Fatal(err)
			}

			what := c.damageFile(t, name, kinds[kind], way)
			o := c.startDamaged(t, m.id, what)
			inSegment := strings.Contains(name, "/segments/")
			if o == refused && inSegment && strings.Count(what, "/0000000003-")+strings.Count(what,
				"/0000000004-") < 2 {
				t.Errorf("%s: the start was refused", what)
			}

			// damage in the raft log may show only when the next one makes the node read it
			if o == refused || !inSegment {
				if o != refused {
					c.stop(m.id)
				}
				_ = c.stopped(m.id) // also what a refused start has said
				if err := errors.Join(os.RemoveAll(c.dir(m.id)), copyDir(c.dir(m.id), copied)); err != nil {
					t.Fatal(err)
				}
				c.start(m.id)
			}

			seen.add(kind+" "+way, o)
			os.RemoveAll(copied)
		}

		c.leader().fill(t, c.p, len(c.bodies), len(c.bodies)+5)
		c.seal(c.followers()...)
		c.same(c.allNodes()...)
	})

	seen.print(t)
}

// damageFile damages a file of a stopped node.
func (m *minority) damageFile(t *testing.T, name string, same []string, way string) string {
	t.Helper()
	size := content(t, name)
	at, other := m.r.IntN(size), ""
	var err error
	switch way {
	case "flip":
		flipFile(t, name, int64(at), m.r.IntN(8))
	case "cut short":
		err = os.Truncate(name, int64(at))
	case "deleted":
		err = os.Remove(name)
	case "empty page":
		at &^= 4095
		var f *os.File
		if f, err = os.OpenFile(name, os.O_RDWR, 0); err == nil {
			_, err = f.WriteAt(make([]byte, min(4096, size-at)), int64(at))
			err = errors.Join(err, f.Close())
		}
	case "exchanged":
		other = same[m.r.IntN(len(same))]
		err = errors.Join(os.Rename(name, name+".away"), os.Rename(other, name))
		if other == name {
			err = os.Rename(name+".away", name)
		} else if err == nil {
			err = os.Rename(name+".away", other)
		}
	}

	if err != nil {
		t.Fatal(err)
	}

	relative := func(name string) string { return strings.TrimPrefix(name, m.root) }
	return fmt.Sprintf("%s: %s at %d of %d %s", relative(name), way, at, size, relative(other))
}

// TestRunningFollowerIsRepaired flips bits under the open files of a running follower: what is read is right or
// CORRUPT, and then repaired.
//
// Catalogue: D-05.
func TestRunningFollowerIsRepaired(t *testing.T) {
	suite.Need(t, suite.Full)
	logtest.Expect(t)
	r, seen := seeded(t), tally{}
	inMinority(t, r, func(t *testing.T, c *minority) {
		for i := range suite.Pick(5, 8, 300) {
			m := c.followers()[i%2]
			if o := c.checkRecovers(t, m, "before"); o != harmless {
				t.Fatalf("%s before anything was damaged", o)
			}

			kind := []string{".vlog", ".sst", "MANIFEST", "KEYREGISTRY", storage.SealedFile}[i%5]
			names := slices.DeleteFunc(c.files(t, m.id)[kind],
				func(name string) bool { return !strings.Contains(name, "/segments/") })
			name := names[r.IntN(len(names))]
			what := c.damageFile(t, name, names, "flip")
			o := c.checkRecovers(t, m, what)
			if o == harmless && kind != ".vlog" { // in a value log a bit may belong to nothing that is read
				t.Errorf("%s: nobody noticed", what)
			}
			seen.add(kind, o)
		}

		c.leader().fill(t, c.p, len(c.bodies), len(c.bodies)+5)
		c.seal(c.followers()...)
		c.same(c.allNodes()...)
	})

	seen.print(t)
}
