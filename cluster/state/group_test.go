package state_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func groupSpec(topics ...string) protocol.GroupSpec {
	return protocol.GroupSpec{Topics: topics, AckWait: 30 * time.Second}
}

// settlement reads one settlement: "ack|retry|dead PARTITION OFFSET [count=N attempt=N delay=N reason=S target=P]".
func (s *scenarioRun) settlement(a args) groupstate.Settlement {
	off, err := strconv.ParseInt(a.pos[3], 10, 64)
	if err != nil {
		s.t.Fatal(err)
	}

	item := groupstate.Settlement{Op: map[string]groupstate.SettleOp{"ack": groupstate.SettleAck,
		"retry": groupstate.SettleRetry,
		"dead":  groupstate.SettleDead}[a.pos[1]],
		Partition: s.parts[a.pos[2]], Offset: topic.Offset(off), Count: uint32(a.num("count", 1)),
		Attempt: a.num("attempt", 0), DelayMs: a.num("delay", 0)}
	if item.Op != groupstate.SettleDead {
		return item
	}

	item.DeadLetter = &groupstate.DeadLetter{Reason: a.text("reason", "")}
	if target, ok := a.vals["target"]; ok {
		records, info := blob(1, "dead")
		item.DeadLetter.Target = s.parts[target]
		item.DeadLetter.Info = info
		item.DeadLetter.Records = records
		item.DeadLetter.Origin = batch.Origin{Topic: "orders", Offset: item.Offset, TimeMs: 7, Publisher: "w",
			SPKI: [32]byte{1}}
	}

	return item
}

// group handles the lines about groups.
func (s *scenarioRun) group(name string, a args) []byte {
	spec := protocol.GroupSpec{AckWait: codec.DurationOf(a.num("wait", 30_000)), MaxDeliver: a.num("max", 0),
		DeadLetter: a.text("dead", ""), MaxInFlight: a.num("flight", 0)}
	if text, ok := a.vals["filters"]; ok {
		for pair := range strings.SplitSeq(text, ",") {
			header, value, _ := strings.Cut(pair, ":")
			spec.Filters = append(spec.Filters, protocol.HeaderFilter{Name: header, Value: []byte(value)})
		}
	}

	if list, ok := a.vals["topics"]; ok {
		spec.Topics = strings.Split(list, ",")
	}

	switch name {
	case "group":
		return state.Encode(
			&groupstate.CreateGroup{Name: topic.Name(a.pos[0]), Spec: spec, Starts: s.positions(a), By: "test"})
	case "altergroup":
		if paused, ok := a.vals["paused"]; ok {
			return state.Encode(&groupstate.PauseGroup{Name: topic.Name(a.pos[0]), Paused: paused == "yes"})
		}
		spec.AckWait = codec.DurationOf(a.num("wait", 0))
		return state.Encode(&groupstate.AlterGroup{Name: topic.Name(a.pos[0]), Spec: spec, By: "test",
			Reset: given(a, map[string]string{"max": "max_deliver", "dead": "dead_letter"})})
	case "reset":
		return state.Encode(
			&groupstate.ResetGroup{Name: topic.Name(a.pos[0]), ID: topic.GroupID(a.num("id", 1)), Resets: a.num("resets", 0),
				Starts: s.positions(a), By: "test"})
	case "replay":
		return state.Encode(
			&groupstate.ReplayDead{Group: topic.Name(a.pos[0]), ID: topic.GroupID(a.num("id", 1)), By: "test",
				Items: []groupstate.ReplayItem{
					{Record: s.place(a, a.pos[1]), DeadLetter: s.place(a, a.text("letter", ""))}}})
	case "purge":
		return state.Encode(
			&groupstate.PurgeDead{Group: topic.Name(a.pos[0]), ID: topic.GroupID(a.num("id", 1)),
				DeadLetter: topic.Name(a.text("letters", "")), By: "test",
				Items: []groupstate.Span{{Position: s.place(a, a.pos[1]), Count: a.num("count", 1)}}})
	case "rmgroup":
		return state.Encode(&groupstate.DeleteGroup{Name: topic.Name(a.pos[0]), By: "test"})
	}

	c := groupstate.Settle{Group: topic.Name(a.pos[0]), ID: topic.GroupID(a.num("id", 1)), Resets: a.num("resets", 0),
		By: "member", SPKI: [32]byte{9}, PolicyVersion: 5}
	c.Items = append(c.Items, s.settlement(a))
	return state.Encode(&c)
}

// positions reads "at=orders/0:5,orders/1:7".
func (s *scenarioRun) positions(a args) (list []topic.Position) {
	if a.vals["at"] == "" {
		return nil
	}
	for word := range strings.SplitSeq(a.vals["at"], ",") {
		list = append(list, s.place(a, word))
	}
	return list
}

// place reads "orders/0:5"; "" is none.
func (s *scenarioRun) place(a args, word string) topic.Position {
	if word == "" {
		return topic.Position{}
	}
	part, off, _ := strings.Cut(word, ":")
	n, err := strconv.ParseInt(off, 10, 64)
	if err != nil {
		a.t.Fatal(err)
	}
	return topic.Position{Partition: s.parts[part], Offset: topic.Offset(n)}
}

// cursor describes what a group knows of a partition.
func (s *scenarioRun) cursor(a args) string {
	v := s.m.View()
	g, ok := v.Group(topic.Name(a.pos[0]))
	if !ok {
		return "no group"
	}
	c, ok := v.Cursor(g.ID, s.parts[a.pos[1]])
	if !ok {
		return "no partition"
	}
	return fmt.Sprintf("paused=%v resets=%d %s", g.Paused, g.Resets, describeCursor(c))
}

func describeCursor(c *groupstate.Cursor) string {
	var w strings.Builder
	fmt.Fprintf(&w, "floor=%d lost=%d retries=%d dead=%d", c.AckFloor, c.Lost, c.Retries, c.Dead)
	for from, end := range c.SettledAbove() {
		fmt.Fprintf(&w, " settled=%d-%d", from, end-1)
	}

	for at := range c.PendingReplays() {
		fmt.Fprintf(&w, " again=%d", at)
	}

	for at, x := range c.Attempts() {
		fmt.Fprintf(&w, " %d:attempts=%d:due=%dms", at, x.Count, x.DueMs)
	}

	for at, x := range c.Parked() {
		fmt.Fprintf(&w, " %d:parked:%d:%s@%dms", at, x.Count, x.Reason, x.AtMs)
	}
	return w.String()
}

// TestDeadLetter: one entry settles a dead record and appends it once, with its origin, to the dead-letter topic.
func TestDeadLetter(t *testing.T) {
	l := newLog(t, apply.Limits{})
	from, to := l.create("orders", 1)[0], l.create("dead", 1)[0]
	l.apply(publish(from, "w", 1, 0, 0, 3))
	spec := groupSpec("orders")
	spec.DeadLetter = "dead"
	l.apply(state.Encode(&groupstate.CreateGroup{Name: "g", Spec: spec, By: "test"}))
	records, info := blob(1, "poison")
	origin := batch.Origin{Topic: "orders", Partition: 0, Offset: 1, TimeMs: 900, Publisher: "w", SPKI: [32]byte{7}}
	cmd := state.Encode(
		&groupstate.Settle{Group: "g", ID: 1, By: "member", SPKI: [32]byte{9}, PolicyVersion: 5,
			Items: []groupstate.Settlement{
				{Op: groupstate.SettleDead, Partition: from, Offset: 1, Count: 1, Attempt: 4,
					DeadLetter: &groupstate.DeadLetter{Reason: "bad total", Target: to, Info: info, Origin: origin,
						Records: records}}}})

	for i, r := range l.apply(cmd, cmd) {
		if r.Status != apply.StatusOK {
			t.Fatalf("settle %d: %+v", i, r)
		}
	}

	if len(l.e.Appends) != 1 {
		t.Fatalf("%d dead letters, want 1: the second settlement is a repeat", len(l.e.Appends))
	}

	var b batch.Batch
	if _, err := batch.Parse(l.e.Appends[0].Raw, &b); err != nil {
		t.Fatal(err)
	}

	origin.Reason, origin.Count = "bad total", 4
	if b.Origin == nil || *b.Origin != origin || b.Publisher != "member" || b.SPKI != [32]byte{9} ||
		b.PolicyVersion != 5 || b.Partition != to || b.BaseOffset != 0 || b.TimeMs != l.at ||
		string(b.Records) != string(records) {
		t.Errorf("the letter is %+v of %+v", b.Meta, b.Origin)
	}

	if c, _ := l.m.View().Cursor(1, from); !c.Settled(1) || c.AckFloor != 0 || c.Dead != 1 || c.ParkedCount() != 0 {
		t.Errorf("the group knows %s", describeCursor(c))
	}
}

// TestGroupsWhileApplying: a view is read while the bitmaps behind it change (for the race detector).
func TestGroupsWhileApplying(t *testing.T) {
	l := newLog(t, apply.Limits{})
	part := l.create("t", 1)[0]
	rounds := uint64(suite.Pick(300, 1_000, 30_000))
	l.apply(state.Encode(&groupstate.CreateGroup{Name: "g", Spec: groupSpec("t"), By: "test"}))
	l.apply(publish(part, "p", 1, 0, 0, 1))
	done := make(chan error, 1)

	go func() {
		for count := uint64(0); count < rounds; {
			c, _ := l.m.View().Cursor(1, part)
			ranges := uint64(0)
			for from, end := range c.SettledAbove() {
				ranges += uint64(end - from)
			}
			if count = c.SettledCount(); ranges != count {
				done <- fmt.Errorf("%d records in ranges, %d settled", ranges, count)
				return
			}
		}
		done <- nil
	}()

	for i := range rounds {
		ack := groupstate.Settlement{Op: groupstate.SettleAck, Partition: part, Offset: topic.Offset(2*i + 1), Count: 1}
		l.apply(publish(part, "p", 1, 0, 2*i+1, 2),
			state.Encode(&groupstate.Settle{Group: "g", ID: 1, Items: []groupstate.Settlement{ack}}))
	}

	if err := <-done; err != nil {
		t.Error(err)
	}
}

// TestFloorAtBlocks: the ack floor rises over what is settled above it, and no further, also where a block of the
// bitmap (65,536 records) ends.
func TestFloorAtBlocks(t *testing.T) {
	const block = 1 << 16
	for _, end := range []topic.Offset{block - 1, block, block + 1, 2 * block, 2*block + 1} {
		l := newLog(t, apply.Limits{})
		part := l.create("t", 1)[0]
		for seq := range uint64(5) {
			l.apply(publish(part, "p", 1, 0, seq*30_000, 30_000))
		}

		l.apply(state.Encode(&groupstate.CreateGroup{Name: "g", Spec: groupSpec("t"), By: "test"}))
		for _, ack := range []groupstate.Settlement{{Offset: 1, Count: uint32(end - 1)}, {Offset: 0, Count: 1}} {
			ack.Op, ack.Partition = groupstate.SettleAck, part
			l.apply(state.Encode(&groupstate.Settle{Group: "g", ID: 1, Items: []groupstate.Settlement{ack}}))
		}

		if c, _ := l.m.View().Cursor(1, part); c.AckFloor != end || c.SettledCount() != 0 {
			t.Errorf("the first %d records are settled: %s", end, describeCursor(c))
		}
	}
}

// manyGroups is a machine in which n groups consume one topic of ten records, and have settled every second one.
func manyGroups(t testing.TB, n int) *log {
	l := newLog(t, apply.Limits{})
	part := l.create("t", 1)[0]
	l.apply(publish(part, "p", 1, 0, 0, 10))
	for i := range n {
		items := make([]groupstate.Settlement, 0, 4)
		for at := 1; at < 8; at += 2 {
			items = append(items,
				groupstate.Settlement{Op: groupstate.SettleAck, Partition: part, Offset: topic.Offset(at), Count: 1})
		}

		name := topic.Name(fmt.Sprintf("group.number.%d", i))
		for _, r := range l.apply(state.Encode(
			&groupstate.CreateGroup{Name: name, Spec: groupSpec("t"), By: "spiffe://example.org/client/maker"}),
			state.Encode(&groupstate.Settle{Group: name, ID: topic.GroupID(i + 1), Items: items})) {
			if r.Status != apply.StatusOK {
				t.Fatal(r)
			}
		}
	}

	return l
}

// TestManyGroups (O-06): what an entry costs does not grow with the number of groups, and a group takes no more memory
// than docs/internals/limits.md says.
func TestManyGroups(t *testing.T) {
	const few = 10
	many := suite.Pick(2_000, 10_000, 10_000)
	cost := func(l *log) float64 {
		seq, at := uint64(10), topic.Offset(0)
		return testing.AllocsPerRun(20, func() {
			l.apply(publish(1, "p", 1, 0, seq, 1),
				state.Encode(&state.Trim{Offsets: []topicstate.LowOffset{{Partition: 1, Low: at}}}),
				state.Encode(
					&groupstate.Settle{Group: "group.number.5", ID: 6,
						Items: []groupstate.Settlement{{Op: groupstate.SettleAck, Partition: 1, Offset: at, Count: 1}}}))
			seq++
			at++
		})
	}

	small := cost(manyGroups(t, few))
	l, bytes := heapOf(func() *log { return manyGroups(t, many) })
	if large := cost(l); large > 2*small {
		t.Errorf("an entry makes %v allocations with %d groups and %v with %d", large, many, small, few)
	}

	if bytes > many*groupMemory+memoryConstantly {
		t.Errorf("a group takes %d bytes, docs/internals/limits.md says at most %d", bytes/many, groupMemory)
	} else {
		t.Logf("a group takes %d bytes, at most %d are promised", bytes/many, groupMemory)
	}

	size := 0
	for _, chunk := range encoded(l.m.Checkpoint()) {
		size += len(chunk)
	}

	if size > many*groupDisk+memoryConstantly {
		t.Errorf("a group takes %d bytes of a checkpoint, docs/internals/limits.md says at most %d", size/many, groupDisk)
	}
}

// TestGroupsOutliveTopics: the state can be restored after deleting a topic with several partitions and settled
// records.
func TestGroupsOutliveTopics(t *testing.T) {
	for n := range uint32(16) {
		l := newLog(t, apply.Limits{})
		l.apply(state.Encode(&groupstate.CreateGroup{Name: "g", Spec: groupSpec(">")}))
		for _, id := range append(l.create("gone", 1+n%4), l.create("stays", 1+n/4)...) {
			if n < 4 && id > topic.PartitionID(1+n%4) {
				break // nothing was settled in the remaining topic
			}
			l.apply(publish(id, "p", 1, 0, 0, 3),
				state.Encode(
					&groupstate.Settle{Group: "g", ID: 1,
						Items: []groupstate.Settlement{{Op: groupstate.SettleAck, Partition: id, Offset: 1, Count: 1}}}))
		}

		l.apply(state.Encode(&state.DeleteTopic{Name: "gone"}))
		m, err := state.Restore(apply.Limits{}, from(encoded(l.m.Checkpoint())))
		if err != nil || m.Digest() != l.m.Digest() {
			t.Errorf("%d partitions went, %d stay: %v", 1+n%4, 1+n/4, err)
		}
	}
}

// TestGroupStart: a group begins at the end or at the first readable record of every partition, and has a position only
// where that is not record 0.
func TestGroupStart(t *testing.T) {
	l := newLog(t, apply.Limits{})
	parts := l.create("t", 2)
	l.apply(publish(parts[0], "p", 1, 0, 0, 5),
		state.Encode(&state.Trim{Offsets: []topicstate.LowOffset{{Partition: parts[0], Low: 2}}}))
	for i, c := range []struct {
		start groupstate.GroupStart
		floor topic.Offset
	}{{groupstate.StartAtEnd, 5}, {groupstate.StartAtEarliest, 2}} {
		l.apply(state.Encode(
			&groupstate.CreateGroup{Name: topic.Name(fmt.Sprint("g", i)), Spec: groupSpec(">"), Start: c.start}))
		for n, want := range []topic.Offset{c.floor, 0} {
			if cur, _ := l.m.View().Cursor(topic.GroupID(i+1), parts[n]); cur.AckFloor != want || cur.Lost != 0 {
				t.Errorf("start %d: partition %d begins with %s, want %d", c.start, n, describeCursor(cur), want)
			}
		}
	}
}
