package storage_test

import (
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/keyring"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestTotalsFollowEveryChange compares the running totals with a walk, after random seals, trims, drops and merges.
func TestTotalsFollowEveryChange(t *testing.T) {
	suite.Need(t, suite.Check)
	const partitions = 6
	random := rand.New(rand.NewPCG(suite.Seed(t), 46))
	l := open(t, storage.Options{TailBytes: 1, SegmentBytes: storage.SegmentBytesMin})
	ids, number := []topic.PartitionID{1, 2, 3, 4, 5, 6}, uint64(0)
	for step := range suite.Pick(60, 300, 3000) {
		i := random.IntN(partitions)
		switch random.IntN(10) {
		case 0, 1, 2, 3:
			for _, id := range ids[i:] { // the first ones are in few segments
				fill(t, l, id, 1+random.IntN(5), 100)
			}
			number++
			rotate(t, l, number, number)
			flush(t, l)
		case 4, 5, 6, 7:
			l.Trim(ids[i], min(l.LowOffset(ids[i])+topic.Offset(random.IntN(30)), l.NextOffset(ids[i])))
		case 8:
			l.DropPartition(ids[i])
			ids[i] = slices.Max(ids) + 1
		default:
			compact(t, l)
		}

		if index, walk := l.Totals(); !maps.Equal(index, walk) {
			t.Fatalf("step %d: the index has %v, a walk finds %v", step, index, walk)
		}
	}
}

// TestExtentsBeyondTheLimitAreMapped: they read the same, and those of encrypted segments have no plain time.
func TestExtentsBeyondTheLimitAreMapped(t *testing.T) {
	suite.Need(t, suite.Check)
	if runtime.GOOS != "linux" {
		t.Skip("only Linux has files without a name")
	}

	var ids []topic.PartitionID
	for id := range topic.PartitionID(100) {
		ids = append(ids, 3*id+1)
	}

	for _, encrypted := range []bool{false, true} {
		o := storage.Options{Dir: t.TempDir(), TailBytes: 1, IndexBytes: 10_000, Keys: new(keyring.Ring)}
		if encrypted {
			setKeys(t, o.Keys, "a")
		}

		l := open(t, o)
		want := segmentsOf(t, l, 3, 1, 10, ids...)
		for _, when := range []string{"after sealing", "after a start"} {
			runtime.GC() // it must unmap nothing
			var mapped []int64
			for _, st := range l.Status() {
				mapped = append(mapped, st.Extents.MappedTimes()...)
				for e := range st.Extents.All() {
					if e.FirstMs != 0 || e.LastMs != 0 {
						t.Fatalf("%s: %+v", when, e)
					}
				}
			}

			if len(mapped) != 200 || slices.Contains(mapped, 0) == encrypted {
				t.Errorf("%s, encrypted: %v: the mapped times are %v", when, encrypted, mapped)
			}

			for _, id := range ids {
				if got, err := readAll(l, id, 0); err != nil || !slices.Equal(got, slices.Concat(want[id]...)) {
					t.Fatalf("%s: partition %d: %v", when, id, err)
				}
			}

			if err := l.Close(); err != nil {
				t.Fatal(err)
			}

			l = open(t, o)
			for _, id := range ids {
				if err := l.RestorePartition(id, 0, 6); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
}

// TestEveryPathKeepsTheLimitsOfOpenSegments: sealing, retention by size and merging open segments, too.
func TestEveryPathKeepsTheLimitsOfOpenSegments(t *testing.T) {
	suite.Need(t, suite.Check)
	for name, o := range map[string]storage.Options{"number": {OpenSegments: 2}, "bytes": {MappedBytes: 250 << 10}} {
		l := open(t, o)
		want := func(after string) {
			if l.Open() > 2 {
				t.Errorf("limit of the %s: %d segments are open after %s", name, l.Open(), after)
			}
		}

		segmentsOf(t, l, 8, 5, 10<<10, 1)
		want("sealing")
		for keep := range uint64(8) {
			if _, err := l.LowOffsetBySize(1, keep*100<<10+50<<10); err != nil {
				t.Fatal(err)
			}
		}

		want("retention")
		compact(t, l)
		want("merging")
	}
}

// TestMergeOpensEachInputOnce: it visits all inputs for each partition, so together they must fit the limits.
func TestMergeOpensEachInputOnce(t *testing.T) {
	suite.Need(t, suite.Check)
	for name, o := range map[string]storage.Options{"number": {OpenSegments: 4}, "bytes": {MappedBytes: 900 << 10}} {
		l := open(t, o)
		segmentsOf(t, l, 12, 1, 20<<10, 1, 2, 3, 4, 5)
		opens := l.Opens()
		compact(t, l)
		if *opens == 0 || *opens > 12 {
			t.Errorf("limit of the %s: 12 segments were opened %d times", name, *opens)
		}
	}
}
