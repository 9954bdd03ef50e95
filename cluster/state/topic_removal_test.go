package state_test

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/schedulestate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

var removeDoomed = state.Encode(&state.DeleteTopic{Name: "doomed"})

// applyAll applies commands that must succeed. Unlike want, it does no work that grows with the state.
func (l *log) applyAll(cmds ...[]byte) {
	l.t.Helper()
	for entry := range slices.Chunk(cmds, 500) {
		for _, r := range l.apply(entry...) {
			if r.Status != apply.StatusOK {
				l.t.Fatalf("got %+v", r)
			}
		}
	}
}

// logWithDelayedRecords returns a log with count delayed records of three publishers. Every nth record is for the topic
// "doomed", and the others are for "kept".
func logWithDelayedRecords(t testing.TB, count, nth int) *log {
	l := newLog(t, apply.Limits{})
	l.applyAll(finalize)
	doomed := l.create("doomed", 4)
	kept := l.create("kept", 4)

	random := rand.New(rand.NewPCG(1, 2))
	cmds := make([][]byte, count)
	for i := range cmds {
		targets := kept
		if i%nth == 0 {
			targets = doomed
		}
		cmds[i] = later(targets[random.IntN(4)], fmt.Sprint("p", i%3), uint64(i/3), 1+random.Int64N(dayMs))
	}

	l.applyAll(cmds...)
	return l
}

// logWithCursors returns a log with groups that have a cursor in each of the 1,000 partitions of the topic "doomed".
func logWithCursors(t testing.TB, groups int) *log {
	l := newLog(t, apply.Limits{PrincipalGroupBytes: 512 << 20})
	for _, id := range l.create("doomed", 1000) {
		l.applyAll(publish(id, "p", 1, 0, 0, 1))
	}

	for i := range groups {
		name := topic.Name(fmt.Sprint("g", i))
		l.applyAll(state.Encode(&groupstate.CreateGroup{Name: name, Spec: groupSpec("doomed"), Start: groupstate.StartAtEnd}))
	}
	return l
}

// logWithOffsets is like logWithCursors, but with the offsets of Kafka groups.
func logWithOffsets(t testing.TB, groups int) *log {
	l := newLog(t, apply.Limits{PrincipalGroupBytes: 512 << 20})
	var offsets []groupstate.CommittedOffset
	for _, id := range l.create("doomed", 1000) {
		offsets = append(offsets, groupstate.CommittedOffset{Partition: id})
	}

	for i := range groups {
		name := topic.Name(fmt.Sprint("g", i))
		l.applyAll(state.Encode(&groupstate.CommitOffsets{Group: name, Offsets: offsets, By: "p"}))
	}
	return l
}

// Few records are removed one by one, and many in one pass. Both must leave the state that cancelling them leaves.
func TestRemovingATopicCancelsItsDelayedRecords(t *testing.T) {
	const count = 3000
	for _, nth := range []int{1, 2, 3, 7, 100, count} {
		t.Run(fmt.Sprint("one in ", nth), func(t *testing.T) {
			var cancels [][]byte
			for id := 0; id < count; id += nth {
				cancels = append(cancels, state.Encode(&schedulestate.CancelScheduled{ID: topic.Offset(id)}))
			}
			want := logWithDelayedRecords(t, count, nth)
			want.apply(append(cancels, removeDoomed)...)

			got := logWithDelayedRecords(t, count, nth)
			before := got.m.View()
			got.applyAll(removeDoomed)

			if got, want := describeSchedule(got), describeSchedule(want); got != want {
				t.Errorf("got the schedule %.1000s, want %.1000s", got, want)
			}
			if n := len(due(before, dayMs)); n != count {
				t.Errorf("the earlier view has %d records, want %d", n, count)
			}
		})
	}
}

// describeSchedule returns what each index and counter of a machine says about its delayed records.
func describeSchedule(l *log) string {
	v := l.m.View()
	var counts []uint64
	targets := map[topic.PartitionID]bool{}
	for id := range topic.PartitionID(10) {
		counts = append(counts, v.ScheduledFor(id))
		targets[id] = true
	}

	var byTarget []topic.Offset
	for _, s := range v.FirstScheduled(targets, v.ScheduleCount()+1) {
		byTarget = append(byTarget, s.ID)
	}

	stored, _ := v.Partition(v.SchedulePartition())
	var byOffset []topic.Offset
	for at := range stored.Next {
		if v.IsScheduledAt(at) {
			byOffset = append(byOffset, at)
		}
	}

	return fmt.Sprint(v.ScheduleCount(), stored.Low, counts, l.m.Uses(100, 100, l.at), due(v, dayMs), byTarget, byOffset)
}

// Deleting from a tree key by key allocates for each key, and at the limits it delays all writes for seconds.
func TestRemovingATopicDeletesInBulk(t *testing.T) {
	const count = 50_000
	for name, l := range map[string]*log{
		"delayed records": logWithDelayedRecords(t, count, 1),
		"cursors":         logWithCursors(t, count/1000),
		"offsets":         logWithOffsets(t, count/1000),
	} {
		if got := allocations(func() { l.applyAll(removeDoomed) }); got > count/2 {
			t.Errorf("removing the %s takes %d allocations, want at most %d", name, got, count/2)
		}
	}
}

// BenchmarkRemoveTopic measures how long one removal holds the state machine at the limits. Run it with -benchtime 1x,
// because each removal needs a new state.
func BenchmarkRemoveTopic(b *testing.B) {
	for _, c := range []struct {
		name string
		fill func(testing.TB) *log
	}{
		{"all-delayed-records", func(t testing.TB) *log { return logWithDelayedRecords(t, 1_000_000, 1) }},
		{"half-of-delayed-records", func(t testing.TB) *log { return logWithDelayedRecords(t, 1_000_000, 2) }},
		{"few-delayed-records", func(t testing.TB) *log { return logWithDelayedRecords(t, 1_000_000, 40) }},
		{"cursors", func(t testing.TB) *log { return logWithCursors(t, 1300) }},
		{"offsets", func(t testing.TB) *log { return logWithOffsets(t, 5500) }},
	} {
		b.Run(c.name, func(b *testing.B) {
			for b.Loop() {
				b.StopTimer()
				l := c.fill(b)
				runtime.GC()
				b.StartTimer()

				l.applyAll(removeDoomed)
			}
		})
	}
}
