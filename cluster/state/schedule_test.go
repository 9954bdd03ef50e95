package state_test

import (
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/cluster/state/schedulestate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// later schedules a record of a producer.
func later(part topic.PartitionID, principal string, sequence uint64, dueMs int64) []byte {
	records, info := blob(1, "body")
	return state.AppendSchedule(nil,
		&state.Schedule{DueMs: dueMs,
			Publish: producerstate.Publish{Producer: [16]byte{1}, Principal: principal, SPKI: [32]byte{7}, PolicyVersion: 3,
				Batches: []producerstate.PublishBatch{{Partition: part, Sequence: sequence, Info: info,
					Records: records}}}})
}

func release(id topic.Offset) []byte {
	records, _ := blob(1, "body")
	return state.Encode(&state.PublishScheduled{ID: id, PolicyVersion: 5, SPKI: [32]byte{7}, Records: records})
}

func move(id topic.Offset) []byte {
	records, _ := blob(1, "body")
	return state.Encode(&state.RequeueScheduled{ID: id, PolicyVersion: 5, SPKI: [32]byte{7}, Records: records})
}

func due(v *state.View, ms int64) (ids []topic.Offset) {
	for _, s := range v.Due(ms, math.MaxInt) {
		ids = append(ids, s.ID)
	}
	return ids
}

// TestScheduled: a scheduled record is invisible until one entry delivers it and removes it from the schedule. Its
// bytes are freed once no older record is scheduled.
func TestScheduled(t *testing.T) {
	l := newLog(t, apply.Limits{Scheduled: 3, PrincipalScheduled: 3})
	target := l.create("orders", 1)[0]
	at := l.at
	expect := func(name string, cmd []byte, status apply.Status, offset topic.Offset, text string) {
		t.Helper()
		if r := l.apply(cmd)[0]; r.Status != status || r.Status.Done() && r.Offset != offset ||
			!strings.Contains(r.Text, text) {
			t.Errorf("%s: %+v", name, r)
		}
	}
	expect("first", later(target, "a", 0, at+3_000), apply.StatusOK, 0, "")
	expect("second", later(target, "a", 1, at+1_000), apply.StatusOK, 1, "")
	expect("second again", later(target, "a", 1, at+9_000), apply.StatusDuplicate, 1, "")
	expect("a gap", later(target, "a", 5, at), apply.StatusSequence, 0, "neither")
	expect("no such partition", later(99, "a", 2, at), apply.StatusNotFound, 0, "")
	expect("too far ahead", later(target, "a", 2, at+state.ScheduleAheadMax+1), apply.StatusInvalid, 0, "a year")
	expect("third", later(target, "a", 2, at+2_000), apply.StatusOK, 2, "")
	expect("too many of one", later(target, "a", 3, at), apply.StatusLimit, 0, "at most 3 records that wait")
	expect("of another, up to its equal share", later(target, "b", 0, at+2_000), apply.StatusOK, 3, "")
	expect("too many", later(target, "b", 1, at), apply.StatusLimit, 0, "at most 3 records that wait")

	v := l.m.View()
	home := v.SchedulePartition()
	if got := due(v, at+2_000); len(got) != 3 || got[0] != 1 || got[1] != 2 || got[2] != 3 {
		t.Errorf("due are %v", got)
	}
	v.Topics("", func(tp *topicstate.Topic) bool {
		if tp.Name != "orders" {
			t.Errorf("everybody sees topic %s", tp.Name)
		}
		return true
	})
	l.apply(state.Encode(&groupstate.CreateGroup{Name: "g", Spec: groupSpec(">")}))
	expect("a group reads what waits",
		state.Encode(
			&groupstate.Settle{Group: "g", ID: 1,
				Items: []groupstate.Settlement{{Op: groupstate.SettleAck, Partition: home, Count: 1}}}), apply.StatusInvalid, 0,
		"does not consume")

	expect("delivered", release(1), apply.StatusOK, 0, "")
	var b batch.Batch
	if _, err := batch.Parse(l.e.Appends[0].Raw, &b); err != nil || len(l.e.Appends) != 1 || b.Partition != target ||
		b.Publisher != "a" || b.PolicyVersion != 5 || b.Origin == nil ||
		b.Origin.Publisher != "a" || b.Origin.Offset != 1 || b.Origin.TimeMs != at || b.Origin.Topic != "orders" {
		t.Errorf("%+v, %+v, %v", b.Meta, b.Origin, err)
	}
	if len(l.e.Trimmed) != 0 {
		t.Errorf("trimmed to %v, and record 0 waits", l.e.Trimmed)
	}
	expect("delivered again", release(1), apply.StatusNotFound, 0, "there is no scheduled record 1")
	expect("repeated after it was delivered", later(target, "a", 1, at), apply.StatusDuplicate, 1, "")
	expect("not one's own", state.Encode(&schedulestate.CancelScheduled{ID: 0, By: "b"}),
		apply.StatusNotFound, 0, "")
	expect("cancelled", state.Encode(&schedulestate.CancelScheduled{ID: 0, By: "a"}), apply.StatusOK, 0, "")
	if len(l.e.Trimmed) != 1 || l.e.Trimmed[0] != (topicstate.LowOffset{Partition: home, Low: 2}) {
		t.Errorf("trimmed to %v, record 2 is the oldest", l.e.Trimmed)
	}
	expect("held", state.Encode(
		&schedulestate.PostponeScheduled{ID: 2, NextMs: at + 8_000, Reason: "no right"}), apply.StatusOK, 0, "")
	if got := due(l.m.View(), at+7_000); len(got) != 1 || got[0] != 3 {
		t.Errorf("due are %v", got)
	}

	m, err := state.Restore(apply.Limits{Scheduled: 3, PrincipalScheduled: 3}, from(encoded(l.m.Checkpoint())))
	if err != nil || m.Digest() != l.m.Digest() {
		t.Fatal(err)
	}
	l.m = m
	if s, ok := m.View().ScheduledRecord(2); !ok || s.Postponed != "no right" || s.NextMs != at+8_000 ||
		s.DueMs != at+2_000 {
		t.Errorf("%+v", s)
	}
	expect("the count outlives a restart", later(target, "a", 3, at), apply.StatusOK, 4, "")
	l.apply(state.Encode(&state.DeleteTopic{Name: "orders"}))
	for _, id := range []topic.Offset{2, 3, 4} {
		expect("its topic is gone", release(id), apply.StatusNotFound, 0, "there is no scheduled record")
	}
	if part, _ := l.m.View().Partition(home); part.Low != 5 || part.Next != 5 || l.m.View().ScheduleCount() != 0 {
		t.Errorf("%+v, %d wait", part, l.m.View().ScheduleCount())
	}
}

// TestScheduledBytes: scheduled records are limited in bytes as well, and an identity below its equal share is never
// refused.
func TestScheduledBytes(t *testing.T) {
	l := newLog(t, apply.Limits{ScheduledBytes: 60, PrincipalScheduledBytes: 40})
	target := l.create("orders", 1)[0]
	until := func(by string) (n uint64, r apply.Result) {
		for ; r.Status == apply.StatusOK; n++ {
			r = l.apply(later(target, by, n, l.at))[0]
		}
		return n - 1, r
	}

	a, r := until("a")
	if a == 0 || r.Limit != apply.LimitScheduledBytes || !strings.Contains(r.Text, "one identity can have 40 bytes") {
		t.Errorf("%d of one identity: %+v", a, r)
	}

	b, r := until("b")
	if b == 0 || r.Limit != apply.LimitScheduledBytes || !strings.Contains(r.Text, "at most 60 bytes") {
		t.Errorf("%d of another one: %+v", b, r)
	}
}

// TestScheduleMoves: a record that is due much later does not keep delivered records on the disk once it is moved. It
// keeps its id, and is delivered once.
func TestScheduleMoves(t *testing.T) {
	l := newLog(t, apply.Limits{})
	target := l.create("orders", 1)[0]
	l.apply(later(target, "patient", 0, l.at+1_000_000))

	const delivered = 10
	for n := range uint64(delivered) {
		l.apply(later(target, "hasty", n, l.at), release(topic.Offset(n+1)))
	}

	stuck := func() []*schedulestate.Scheduled { return l.m.View().ScheduledBelow(delivered, math.MaxInt) }
	if got := stuck(); len(got) != 1 || l.m.View().ScheduledBytes() != uint64(got[0].StoredBytes()) {
		t.Fatalf("got %v with %d bytes, want the patient record", got, l.m.View().ScheduledBytes())
	}

	for range 2 { // a repeat is harmless
		if r := l.apply(move(0))[0]; r.Status != apply.StatusOK {
			t.Fatalf("%+v", r)
		}
	}

	home, _ := l.m.View().Partition(l.m.View().SchedulePartition())
	if s, ok := l.m.View().ScheduledRecord(0); !ok || s.At != home.Next-1 || home.Low != s.At || len(stuck()) != 0 {
		t.Errorf("%+v waits, in %+v", s, home)
	}

	m, err := state.Restore(apply.Limits{}, from(encoded(l.m.Checkpoint())))
	if err != nil || m.Digest() != l.m.Digest() {
		t.Fatal(err)
	}

	l.m = m
	for i, want := range []apply.Status{apply.StatusOK, apply.StatusNotFound} {
		if r := l.apply(release(0))[0]; r.Status != want {
			t.Errorf("delivery %d: %+v", i, r)
		}
	}

	if r := l.apply(move(0))[0]; r.Status != apply.StatusNotFound {
		t.Errorf("moved after it was delivered: %+v", r)
	}
}

// TestTrimKeepsScheduled: no Trim deletes a record that waits. Its checkpoint could not be restored.
func TestTrimKeepsScheduled(t *testing.T) {
	l := newLog(t, apply.Limits{})
	l.apply(later(l.create("orders", 1)[0], "a", 0, l.at+60_000))
	l.apply(state.Encode(&state.Trim{Offsets: []topicstate.LowOffset{{Partition: l.m.View().SchedulePartition(),
		Low: 1}}}))
	if _, err := state.Restore(apply.Limits{}, from(encoded(l.m.Checkpoint()))); err != nil || len(l.e.Trimmed) > 0 {
		t.Errorf("trimmed to %v; restore: %v", l.e.Trimmed, err)
	}
}

func TestScheduledBytesAreLimitedExactly(t *testing.T) {
	record, _ := blob(1, "body")
	for limit, want := range map[int]apply.Status{
		2*len(record) + 1: apply.StatusOK,
		2 * len(record):   apply.StatusOK,
		2*len(record) - 1: apply.StatusLimit,
	} {
		l := newLog(t, apply.Limits{PrincipalScheduledBytes: limit})
		target := l.create("orders", 1)[0]

		l.want(apply.StatusOK, later(target, "a", 0, l.at))
		l.want(want, later(target, "a", 1, l.at))
	}
}

func TestPublishersOfDueRecordsTakeTurns(t *testing.T) {
	l := newLog(t, apply.Limits{})
	target := l.create("orders", 1)[0]
	for i := range int64(6) {
		l.apply(later(target, "busy", uint64(i), 2_000-i))
	}
	l.apply(later(target, "other", 0, 3_000), later(target, "other", 1, 9_000))

	for _, want := range [][]topic.Offset{{5, 4, 3, 6}, {2, 1, 0}, nil} {
		var got []topic.Offset
		for _, s := range l.m.View().Due(3_000, 4) {
			got = append(got, s.ID)
			l.apply(release(s.ID))
		}

		if !slices.Equal(got, want) {
			t.Fatalf("a round has the records %v, want %v", got, want)
		}
	}
}
