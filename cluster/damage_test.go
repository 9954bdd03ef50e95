package cluster_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/clustertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// logFile is the size of a file of the raft log in these tests: there must be several.
const logFile = 64 << 10

// dirImage is a stopped node's data folder, in memory, and all that was acknowledged in it.
type dirImage struct {
	files  map[string]imageFile // by name, relative to the folder
	bodies map[topic.PartitionID][][]byte
	view   string
}

// imageFile is a file: data, padded with zeros to size.
type imageFile struct {
	data []byte
	size int64
}

// openSmallNode starts a node with small segments and small files of the raft log.
func openSmallNode(ctx context.Context, dir string, fail func(error)) (*clustertest.Node, error) {
	return clustertest.OpenOptions(ctx, storage.Options{SegmentBytes: smallSegment, OnFatal: fail},
		cluster.Options{Dir: dir, SegmentBytes: smallSegment, LogFileBytes: logFile, StallReject: clustertest.Patience,
			StallEnd: clustertest.Patience, OnFatal: fail})
}

// newDirImage fills a node: five topics, four sealed segments, a raft log of several files, a partial scrub, and
// records after the newest segment.
func newDirImage(t *testing.T) *dirImage {
	t.Helper()
	suite.StartsNode(t)
	dir := t.TempDir()
	n, err := openSmallNode(t.Context(), dir, func(err error) { t.Errorf("fail-stop: %v", err) })
	if err != nil {
		t.Fatal(err)
	}

	s := &dirImage{files: map[string]imageFile{}, bodies: map[topic.PartitionID][][]byte{}}
	var parts []topic.PartitionID
	for i := range 5 {
		parts = append(parts, createTopic(t, n.Replica, topic.Name(fmt.Sprintf("orders.%d", i))))
	}

	r := rand.New(rand.NewPCG(7, 7))
	for segment := range 5 {
		for range suite.Pick(60, 60, 300) {
			p := parts[r.IntN(len(parts))]
			body := make([]byte, r.IntN(1<<r.IntN(14)+1))
			for i := range body {
				body[i] = byte(r.Uint32())
			}

			at := len(s.bodies[p])
			answer, _, err := n.Replica.ProposeAndWait(t.Context(), publish(p, 1, uint64(at), body))
			if err != nil || answer.Status != apply.StatusOK || answer.Offset != topic.Offset(at) {
				t.Fatalf("publish: %+v, %v", answer, err)
			}
			s.bodies[p] = append(s.bodies[p], body)
		}
		if segment < 4 {
			if err := n.Replica.Rotate(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
	}

	if err := n.Log.WaitSealed(t.Context(), 4); err != nil {
		t.Fatal(err)
	}
	if _, err := n.Log.Scrubber.VerifySegment(t.Context(), "0000000002-0000000002", 0); err != nil {
		t.Fatal(err)
	}

	s.view = viewOf(n)
	if err := n.Stop(); err != nil {
		t.Fatal(err)
	}

	s.read(t, dir)
	return s
}

// read takes the folder into memory.
func (i *dirImage) read(t *testing.T, dir string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		data, err := os.ReadFile(path)
		name, _ := filepath.Rel(dir, path)
		i.files[name] = imageFile{bytes.TrimRight(data, "\x00"), int64(len(data))}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

// write makes the folder.
func (i *dirImage) write(t *testing.T, dir string) {
	t.Helper()
	for name, f := range i.files {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, f.data, 0o600),
			os.Truncate(path, f.size)); err != nil {
			t.Fatal(err)
		}
	}
}

// viewOf describes the state of a node in words.
func viewOf(n *clustertest.Node) string {
	var b strings.Builder
	view := n.Replica.View()
	fmt.Fprintln(&b, view.ClusterID(), view.Policy().Version)
	for p := range view.Partitions() {
		fmt.Fprintln(&b, p.Topic, p.ID, p.Low, p.Next)
	}
	return b.String()
}

// kinds lists the file names by kind.
func (i *dirImage) kinds(t *testing.T) map[string][]string {
	t.Helper()
	kinds := map[string][]string{}
	var logs []string
	for _, name := range slices.Sorted(maps.Keys(i.files)) {
		base := filepath.Base(name)
		unsealed := strings.HasPrefix(name, "storage/segments/0000000005") ||
			strings.HasPrefix(name, "storage/segments/0000000006")
		switch {
		case unsealed, base == "LOCK", base == "DISCARD", base == "RESERVE", base == "META.tmp":
		case strings.HasSuffix(base, ".wal"):
			logs = append(logs, name)
		default:
			kind := base
			if ext := filepath.Ext(base); ext == ".vlog" || ext == ".sst" {
				kind = ext
			} else if name == "storage/MANIFEST" { // not Badger's; only a start reads it
				kind = name
			}
			kinds[kind] = append(kinds[kind], name)
		}
	}

	kinds["sealed .wal"], kinds["newest .wal"] = logs[:len(logs)-1], logs[len(logs)-1:]
	want := []string{".sst", ".vlog", "KEYREGISTRY", "MANIFEST", "MARK", "META", "SCRUB", "SEALED", "START",
		"newest .wal", "node.json", "sealed .wal", "storage/MANIFEST"}
	if got := slices.Sorted(maps.Keys(kinds)); !slices.Equal(got, want) || len(logs) < 3 {
		t.Fatalf("kinds of files: %q, want %q; %d files of the raft log", got, want, len(logs))
	}
	return kinds
}

// outcome is the effect of damaging a file.
type outcome string

const (
	refused  outcome = "refused to start"
	corrupt  outcome = "CORRUPT on read"
	verified outcome = "found by verify"
	offline  outcome = "found by a look at the stopped node only"
	harmless outcome = "harmless or healed"
)

// todo matches the advice that every refusal must contain.
var todo = regexp.MustCompile(`restore the data directory|restore from a backup|move its directory|` +
	`move the directory|delete the file|move it out of the data directory|correct node.id|upgrade this program`)

// checkDamaged verifies the stopped node, starts it, and compares it with the acknowledged records.
func (i *dirImage) checkDamaged(t *testing.T, dir, what string) outcome {
	t.Helper()
	before, _ := verifyStopped(t, dir)
	var mu sync.Mutex
	var failed error
	ctx, cancel := context.WithTimeout(t.Context(), clustertest.Patience)
	defer cancel()

	n, err := openSmallNode(ctx, dir, func(err error) { mu.Lock(); failed = err; mu.Unlock() })
	if err != nil {
		if ctx.Err() != nil || !todo.MatchString(err.Error()) {
			t.Errorf("%s: the start was refused without saying what to do: %v", what, err)
		}
		return refused
	}
	defer func() {
		if err := n.Stop(); err != nil && failed == nil {
			t.Logf("%s: stop: %v", what, err)
		}
	}()

	result := i.check(t, n, what)
	mu.Lock()
	defer mu.Unlock()

	switch {
	case failed != nil:
		return refused
	case result == harmless && len(before) > 0:
		return offline
	}
	return result
}

// check reads everything, by offset, and publishes: the state is as it was, and every record is right or CORRUPT.
func (i *dirImage) check(t *testing.T, n *clustertest.Node, what string) outcome {
	t.Helper()
	if got := viewOf(n); got != i.view {
		t.Errorf("%s: the state is another one, without an error:\n%s\n%s", what, got, i.view)
	}

	result := harmless
	for p, bodies := range i.bodies {
		if err := readBodies(n.Log, p, bodies); errors.Is(err, storage.ErrCorrupt) {
			result = corrupt
		} else if err != nil {
			t.Errorf("%s: partition %d: %v", what, p, err)
		}

		last := uint64(len(bodies) - 1)
		r, _, err := n.Replica.ProposeAndWait(t.Context(), publish(p, 1, last, bodies[last]))
		if err != nil || r.Status != apply.StatusDuplicate || r.Offset != topic.Offset(last) {
			t.Errorf("%s: the newest batch, sent again: %+v, %v", what, r, err)
		}
	}

	for _, st := range n.Log.Status() {
		st, err := n.Log.Scrubber.VerifySegment(t.Context(), st.Name, 0)
		if err != nil {
			t.Errorf("%s: verify: %v", what, err)
		}
		if st.Error != "" && result == harmless {
			result = verified
		}
	}

	return result
}

// readBodies reads a partition and continues after each corrupt range. It returns ErrCorrupt if it found one; any other
// error means wrong bytes or a skipped record.
func readBodies(l *storage.Log, p topic.PartitionID, bodies [][]byte) (worst error) {
	for at := topic.Offset(0); at < topic.Offset(len(bodies)); {
		data, next, _, err := l.Read(p, at, 64<<10, nil)
		if errors.Is(err, storage.ErrCorrupt) {
			worst, at = err, at+1
			continue
		}
		if err != nil {
			return err
		}
		if next <= at {
			return fmt.Errorf("nothing at %d, and no error", at)
		}

		var b batch.Batch
		for len(data) > 0 {
			if data, err = batch.Parse(data, &b); err != nil {
				return err
			}

			var r batch.Record
			for c, i := batch.Records(b.Records), b.BaseOffset; c.Next(&r); i++ {
				if b.Partition != p || !bytes.Equal(r.Body, bodies[i]) {
					return fmt.Errorf("record %d has other bytes", i)
				}
			}

			if b.BaseOffset > at {
				return fmt.Errorf("records %d to %d were skipped", at, b.BaseOffset-1)
			}
			at = b.End()
		}

		if at != next {
			return fmt.Errorf("read to %d, but got up to %d", next, at)
		}
	}
	return worst
}

// tally counts outcomes by kind of file, and prints them.
type tally map[string]map[outcome]int

func (t tally) add(kind string, o outcome) {
	if t[kind] == nil {
		t[kind] = map[outcome]int{}
	}
	t[kind][o]++
}

func (t tally) print(tb testing.TB) {
	for _, kind := range slices.Sorted(maps.Keys(t)) {
		tb.Logf("%-12s %v", kind, t[kind])
	}
}

// seeded is a source of randomness whose seed is printed.
func seeded(t *testing.T) *rand.Rand { return rand.New(rand.NewPCG(suite.Seed(t), 3)) }

// TestFlippedBitsAreNeverServed flips a random bit in each kind of file of a stopped node. The node refuses to start
// and gives advice, or reports the damaged records as CORRUPT, or is unaffected. It never returns wrong bytes, skips a
// record, or silently loses an acknowledged one.
//
// Catalogue: D-03.
func TestFlippedBitsAreNeverServed(t *testing.T) {
	suite.Need(t, suite.Full)
	s := newDirImage(t)
	r := seeded(t)
	kinds := s.kinds(t)
	seen := tally{}
	names := slices.Sorted(maps.Keys(kinds))

	for i := range suite.Pick(22, 33, 550) {
		kind := names[i%len(names)]
		name := kinds[kind][r.IntN(len(kinds[kind]))]
		at, bit := r.IntN(len(s.files[name].data)), r.IntN(8)
		if kind == ".vlog" && r.IntN(3) == 0 || kind == "newest .wal" && r.IntN(2) == 0 {
			end := len(s.files[name].data)
			at = end - 1 - r.IntN(min(300, end)) // the checkpoint and the last append are there
		}

		dir := t.TempDir()
		s.write(t, dir)
		flipFile(t, filepath.Join(dir, name), int64(at), bit)
		seen.add(kind, s.checkDamaged(t, dir, fmt.Sprintf("%s: bit %d of byte %d of %d", name, bit, at,
			len(s.files[name].data))))
		os.RemoveAll(dir)
	}

	seen.print(t)
}

// flipFile changes one bit in place.
func flipFile(t *testing.T, name string, at int64, bit int) {
	t.Helper()
	f, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()

	var b [1]byte
	if _, err := f.ReadAt(b[:], at); err != nil {
		t.Fatal(err)
	}

	b[0] ^= 1 << bit
	if _, err := f.WriteAt(b[:], at); err != nil {
		t.Fatal(err)
	}
}

// TestDamagedFilesAreNeverServed truncates files, zeroes a page of them, deletes them and exchanges two of a kind, with
// the same rules.
//
// Catalogue: D-04.
func TestDamagedFilesAreNeverServed(t *testing.T) {
	suite.Need(t, suite.Full)
	s := newDirImage(t)
	r := seeded(t)
	kinds := s.kinds(t)
	seen := tally{}
	names := slices.Sorted(maps.Keys(kinds))
	ways := []string{"cut short", "empty page", "deleted", "exchanged"}

	for i := range suite.Pick(22, 22, 264) {
		kind := names[i%len(names)]
		name, way := kinds[kind][r.IntN(len(kinds[kind]))], ways[(i/len(names)+i%len(names))%len(ways)]
		dir := t.TempDir()
		s.write(t, dir)
		what := s.damageFile(t, r, dir, name, kinds[kind], way)
		if what == "" {
			continue
		}

		seen.add(kind+" "+way, s.checkDamaged(t, dir, what))
		os.RemoveAll(dir)
	}

	seen.print(t)
}

// damageFile damages a file and describes the damage; "" = not possible with this file.
func (i *dirImage) damageFile(t *testing.T, r *rand.Rand, dir, name string, same []string, way string) string {
	t.Helper()
	path, size := filepath.Join(dir, name), len(i.files[name].data)
	switch way {
	case "cut short":
		at := r.IntN(size)
		if err := os.Truncate(path, int64(at)); err != nil {
			t.Fatal(err)
		}
		return fmt.Sprintf("%s: cut at %d of %d", name, at, size)
	case "empty page":
		at := r.IntN(size) &^ 4095
		f, err := os.OpenFile(path, os.O_RDWR, 0)
		if err != nil {
			t.Fatal(err)
		}

		_, err = f.WriteAt(make([]byte, min(4096, size-at)), int64(at))
		if err := errors.Join(err, f.Close()); err != nil {
			t.Fatal(err)
		}
		return fmt.Sprintf("%s: page at %d of %d is empty", name, at, size)
	case "deleted":
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
		return name + ": deleted"
	}

	other := same[r.IntN(len(same))]
	if other == name || bytes.Equal(i.files[other].data, i.files[name].data) {
		return ""
	}

	away := filepath.Join(dir, "away")
	if err := errors.Join(os.Rename(path, away), os.Rename(filepath.Join(dir, other), path),
		os.Rename(away, filepath.Join(dir, other))); err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("%s and %s: exchanged", name, other)
}

// TestDamageAtRunTimeIsNeverServed flips bits under the open files of a running node: what is read is right or CORRUPT,
// and a check of the segment finds what a read does not.
//
// Catalogue: D-05.
func TestDamageAtRunTimeIsNeverServed(t *testing.T) {
	suite.Need(t, suite.Full)
	s := newDirImage(t)
	r := seeded(t)
	kinds := s.kinds(t)
	seen := tally{}
	names := []string{".vlog", ".sst", "MANIFEST", "KEYREGISTRY", "SEALED"}

	for i := range suite.Pick(10, 15, 200) {
		kind := names[i%len(names)]
		name := kinds[kind][r.IntN(len(kinds[kind]))]
		at, bit := r.IntN(len(s.files[name].data)), r.IntN(8)
		what := fmt.Sprintf("%s: bit %d of byte %d of %d", name, bit, at, len(s.files[name].data))
		dir := t.TempDir()
		s.write(t, dir)
		n, err := openSmallNode(t.Context(), dir, func(err error) { t.Errorf("%s: fail-stop: %v", what, err) })
		if err != nil {
			t.Fatal(err)
		}

		if o := s.check(t, n, what); o != harmless { // everything is open and mapped now
			t.Fatalf("%s before anything was damaged", o)
		}

		flipFile(t, filepath.Join(dir, name), int64(at), bit)
		o := s.check(t, n, what)
		if o == harmless && kind != ".vlog" { // in a value log a bit may belong to nothing that is read
			t.Errorf("%s: nobody noticed", what)
		}

		seen.add(kind, o)
		if (o != harmless) != (n.Log.Scrubber.CheckSegments() != nil) {
			t.Errorf("%s: %s, and the damage that is known: %v", what, o, n.Log.Scrubber.CheckSegments())
		}
		if err := n.Stop(); err != nil {
			t.Errorf("%s: stop: %v", what, err)
		}
		os.RemoveAll(dir)
	}

	seen.print(t)
}
