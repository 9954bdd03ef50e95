package cleaner_test

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/plan"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const hourMs = 3_600_000

func value(key string) batch.Record     { return batch.Record{Key: []byte(key), Body: []byte{}} }
func tombstone(key string) batch.Record { return batch.Record{Key: []byte(key)} }

// byKey returns the offsets that each key ever had, from the low offset on.
func (w *world) byKey() (keys map[string][]topic.Offset, keyless []topic.Offset) {
	keys = map[string][]topic.Offset{}
	for at := w.part().Low; int(at) < len(w.history); at++ {
		if key := w.history[at].Key; key == nil {
			keyless = append(keyless, at)
		} else {
			keys[string(key)] = append(keys[string(key)], at)
		}
	}
	return keys, keyless
}

// checkRemoved is the model: it fails if a record is gone that had to stay.
func (w *world) checkRemoved(tombstones bool) {
	keys, _ := w.byKey()
	present, sealed := w.offsets(), w.batches(w.sealed...)
	for _, offsets := range keys {
		olderGone := true
		for i, at := range offsets {
			r := &w.history[at]
			if _, ok := slices.BinarySearch(present, at); ok {
				r.goneMs = 0
			} else if r.goneMs == 0 {
				r.goneMs = w.nowMs
				replaced := i+1 < len(offsets) && offsets[i+1] < sealed[len(sealed)-1].End() &&
					w.nowMs-w.history[offsets[i+1]].timeMs >= minAgeMs
				if int(at) == len(w.history)-1 ||
					!replaced && !(tombstones && r.Body == nil && olderGone && w.nowMs-r.timeMs >= tombstoneAgeMs) {
					w.t.Fatalf("record %d was removed too early: %+v; its key had %v, and %v are left", at, r, offsets, present)
				}
			}

			olderGone = olderGone && r.goneMs != 0 && w.nowMs-r.goneMs >= tombstoneAgeMs
		}
	}
}

// settle checks that a quiet topic ends with its latest values and its last record, and then causes no commands.
func (w *world) settle() {
	keys, want := w.byKey()
	for _, offsets := range keys {
		if last := offsets[len(offsets)-1]; w.history[last].Body != nil || int(last) == len(w.history)-1 {
			want = append(want, last)
		}
	}

	slices.Sort(want)
	w.rotate()
	for i := 0; !slices.Equal(w.offsets(), want); i++ {
		w.step(hourMs)
		if i == 500 {
			w.t.Fatalf("records %v are left, want %v", w.offsets(), want)
		}
	}

	for i, quiet := 0, 0; quiet < 3; i++ {
		before := w.machine.View().Applied()
		w.step(hourMs)
		quiet++
		if w.machine.View().Applied() != before {
			quiet = 0
		}
		if i == 500 || !slices.Equal(w.offsets(), want) {
			w.t.Fatalf("the cleaner does not come to rest: %v, want %v", w.offsets(), want)
		}
	}
}

// TestReplacedTombstoneWaitsForItsMerge: a tombstone is old enough to go, but its merge fails, and then a later
// tombstone replaces it. The age of the later one counts only from the merge.
func TestReplacedTombstoneWaitsForItsMerge(t *testing.T) {
	w := newWorld(t, 1)
	for range 2 {
		w.publish(tombstone("a"))
		w.rotate()
	}

	w.publish(value("b"))
	w.step(minAgeMs)
	w.refuse = true
	w.step(hourMs)
	w.step(1)
	w.refuse = false
	w.step(1)
	w.step(tombstoneAgeMs - 1)
	w.settle()
}

func TestModel(t *testing.T) {
	suite.Need(t, suite.Check)
	records := rapid.SliceOfN(rapid.SampledFrom([]batch.Record{value("a"), tombstone("a"), value("b"), tombstone("b"),
		value(""), tombstone(""), value("c"), value("d"), {}}), 1, 5)
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(t, rapid.IntRange(1, 6).Draw(t, "keys of a pass"))
		w.padding = rapid.SampledFrom([]uint64{0, 256 << 20}).Draw(t, "padding")
		publish := func(t *rapid.T) { w.publish(records.Draw(t, "records")...) }
		step := func(t *rapid.T) {
			w.step(rapid.SampledFrom([]int64{1, minAgeMs, tombstoneAgeMs - 1, hourMs}).Draw(t, "after"))
		}

		t.Repeat(map[string]func(*rapid.T){
			"publish":        publish,
			"fill a segment": func(t *rapid.T) { publish(t); w.rotate() },
			"step":           step,
			"two steps":      func(t *rapid.T) { step(t); step(t) },
			"merges fail":    func(t *rapid.T) { w.refuse = true; step(t); w.refuse = false },
			"new leader":     func(*rapid.T) { w.cleaner.Reset() },
			"trim": func(*rapid.T) {
				w.apply(state.Encode(
					&state.Trim{Offsets: []topicstate.LowOffset{{Partition: partitionID, Low: w.part().Low + 1}}}))
			},
		})

		w.settle()
	})
}

// deletedKey has a value in one segment, and its tombstone in the next.
func deletedKey(t *testing.T) *world {
	w := newWorld(t, 0)
	w.publish(value("a"), value("b"))
	w.rotate()
	w.publish(tombstone("a"), value("c"))
	w.rotate()
	return w
}

// TestLastRecordStays: readers wait for the last offset, so a tombstone there stays until a later record exists.
func TestLastRecordStays(t *testing.T) {
	w := newWorld(t, 0)
	w.publish(value("a"), value("b"), tombstone("a"), tombstone("b"))
	w.settle()
	if !slices.Equal(w.offsets(), []topic.Offset{3}) {
		t.Errorf("records %v, want the last one", w.offsets())
	}
	w.publish(value("c"))
	w.settle()
	if !slices.Equal(w.offsets(), []topic.Offset{4}) {
		t.Errorf("records %v, want only the new one", w.offsets())
	}
}

// TestTombstoneOutlivesValue: also if a repair brings the value back.
func TestTombstoneOutlivesValue(t *testing.T) {
	w := deletedKey(t)
	original := w.sealed[0]
	w.step(hourMs)
	w.step(tombstoneAgeMs - 1)
	if got := w.offsets(); !slices.Equal(got, []topic.Offset{1, 2, 3}) {
		t.Fatalf("records %v", got)
	}
	w.sealed[0] = original
	w.checkRemoved(false)
	w.settle()
}

// TestTombstoneAgeStartsAfterMerge: the time that a value waits for its merge does not count for its tombstone.
func TestTombstoneAgeStartsAfterMerge(t *testing.T) {
	w := deletedKey(t)
	w.refuse = true
	w.step(hourMs)
	w.refuse = false
	w.step(tombstoneAgeMs - 1)
	w.step(1)
	if got := w.offsets(); !slices.Equal(got, []topic.Offset{1, 2, 3}) {
		t.Fatalf("records %v", got)
	}
	w.settle()
}

// TestMissingSegment: a tombstone stays while older records cannot be read.
func TestMissingSegment(t *testing.T) {
	w := deletedKey(t)
	w.sealed[0] = nil
	for range 3 {
		w.nowMs += hourMs
		if _, err := w.cleaner.Step(t.Context()); !errors.Is(err, storage.ErrCorrupt) || w.merges > 0 {
			t.Fatalf("%d merges, %v", w.merges, err)
		}
	}
}

// TestRemovalsAreChecked: the state machine refuses malformed removals, and those of an ordinary topic.
func TestRemovalsAreChecked(t *testing.T) {
	w := deletedKey(t)
	refused := func(list ...plan.Removal) {
		t.Helper()
		if w.try(w.mergeCommand(1, list, false)).Results[0].Status.Done() {
			t.Errorf("%+v was accepted", list)
		}
	}

	first := plan.Removal{Partition: partitionID, End: 1, Offsets: "\x00\x01"}
	refused(first, first)
	refused(plan.Removal{Partition: partitionID, End: 1, Offsets: "\x00\x02"})
	refused(plan.Removal{Partition: partitionID, End: 5, Offsets: "\x00\x05"})
	w.apply(w.mergeCommand(1, plan.Removals{first}, false))
	w.apply(state.Encode(&state.AlterTopic{Name: "prices", Reset: []string{"compact"}}))
	refused(first)
}

// TestPace: a few obsolete records in full segments cause few merges; segments that gain much do not wait.
func TestPace(t *testing.T) {
	for padding, want := range map[uint64]int{256 << 20: 4, 0: 19} {
		w := newWorld(t, 0)
		w.padding = padding
		for range 20 {
			w.publish(value("a"))
			w.rotate()
		}

		for range 60 {
			w.step(hourMs / 60)
		}

		if w.merges != want {
			t.Errorf("with %d other bytes in each segment: %d merges in an hour, want %d", padding, w.merges, want)
		}
	}
}

// TestOverdueRecordsIgnoreThePace: without CompactWithin, these merges would take hours.
func TestOverdueRecordsIgnoreThePace(t *testing.T) {
	w := newWorld(t, 0)
	w.padding = 256 << 20
	w.apply(state.Encode(&state.AlterTopic{Name: "prices", Spec: protocol.TopicSpec{CompactWithin: 5 * time.Minute}}))
	for range 20 {
		w.publish(value("a"))
		w.rotate()
	}

	for _, want := range []int{1, 19} {
		w.step(3 * minAgeMs)
		if w.merges != want {
			t.Errorf("%d merges, want %d", w.merges, want)
		}
	}
}

// TestLongLists: offsets that do not fit into one command are removed by several.
func TestLongLists(t *testing.T) {
	suite.Need(t, suite.Nightly, "large")
	w := newWorld(t, 0)
	for i := range 10 {
		var records []batch.Record
		for j := range 30_000 {
			records = append(records, value("often"), value(strconv.Itoa(i*30_000+j)))
		}
		w.publish(records...)
	}

	w.settle()
	if w.merges != 2 {
		t.Errorf("%d merges", w.merges)
	}
}

// TestBacklog: publishers are limited by records that replace others, the more the larger the backlog, and not by new
// keys or by records that are too young to replace others.
func TestBacklog(t *testing.T) {
	for _, keys := range []int{100, math.MaxInt} {
		w, sent := newWorld(t, 0), 0
		add := func(segments int) {
			for range segments {
				var records []batch.Record
				for range 100 {
					records, sent = append(records, batch.Record{Key: fmt.Appendf(nil, "%05d", sent%keys),
						Body: make([]byte, 100)}), sent+1
				}
				w.publish(records...)
				w.rotate()
			}
		}

		want := func(when string, behind, limited bool) uint64 {
			t.Helper()
			got, limits := w.cleaner.Backlog(1)
			limit := limits["prices"]
			if got != behind || limit > 0 != limited {
				t.Errorf("%d keys, %s: behind is %v, the limit %d; want %v, and a limit: %v", keys, when, got, limit, behind,
					limited)
			}
			return limit
		}

		add(2)
		w.step(minAgeMs)
		want("after a step", false, false)
		add(8)
		want("with young records", false, false)
		w.nowMs += minAgeMs
		add(1)
		before := want("with old records", true, keys == 100)
		w.step(minAgeMs)
		want("after the next step", false, false)
		add(2)
		if keys == 100 {
			w.nowMs += minAgeMs
			if limit := want("with a small backlog", true, true); limit < 4*before {
				t.Errorf("the limit is %d with a small backlog, and %d with a large one", limit, before)
			}
		}
	}
}
