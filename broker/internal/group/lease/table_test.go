package lease_test

import (
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/lane"
)

// fixture is a table over a real state machine, and what the members know.
type fixture struct {
	t     *rapid.T
	m     *state.Machine
	index uint64
	now   time.Time
	table *lease.Table
	part  topic.PartitionID
	has   map[lease.Record]delivery // the newest delivery of a record
	taken map[lease.Record]bool     // it is held now, as far as its member knows
	keys  []int                     // of the records; 0 = none, -1 = skipped
	rules rules
	sent  []func()              // settlements in flight
	going map[lease.Record]bool // the records in sent

	replayed int
}

// rules are a table's ordering rules.
type rules struct {
	keys  bool // one record of a key at a time
	total bool // one record at a time
}

type delivery struct {
	member   lease.Member
	attempt  uint64
	until    time.Time
	answered bool // a settlement was accepted, so a further one may change nothing
}

const ackWait = 30 * time.Second

func (w *fixture) apply(cmd []byte) state.Result {
	w.index++
	var e state.Effects
	if err := w.m.Apply(w.index, state.AppendCommand(state.AppendEntryHeader(nil, w.now.UnixMilli()), cmd),
		&e); err != nil {
		w.t.Fatal(err)
	}
	return e.Results[0]
}

func (w *fixture) source(id topic.PartitionID) (*state.Cursor, topic.Offset, bool) {
	c, ok := w.m.View().Cursor(1, id)
	if !ok {
		return nil, 0, false
	}
	p, _ := w.m.View().Partition(id)
	return c, p.Next, true
}

func (w *fixture) cursor() *state.Cursor {
	c, _, _ := w.source(w.part)
	return c
}

// settle proposes one settlement and tells the table.
func (w *fixture) settle(r lease.Record, op state.SettleOp, attempt, delayMs uint64) {
	s := state.Settlement{Op: op, Partition: r.Partition, Offset: r.Offset, Count: 1, Attempt: attempt,
		DelayMs: delayMs}
	if op == state.SettleDead {
		s.DeadLetter = &state.DeadLetter{Reason: "dead"}
	}
	if res := w.apply(state.Encode(
		&state.Settle{Group: "g", ID: 1, Items: []state.Settlement{s}})); res.Status != state.StatusOK {
		w.t.Fatalf("%+v", res)
	}
	var due time.Time
	if op == state.SettleRetry {
		due = w.now.Add(time.Duration(delayMs) * time.Millisecond)
	}
	if op == state.SettleRelease {
		w.table.Return(r)
		delete(w.has, r)
	} else {
		w.table.Done(r, due)
	}
	delete(w.taken, r)
}

// TestG01Leases: whatever members do, no record is held by two at once, none is handed out that is settled, a delivery
// that was followed by another never counts, and in the end every record was handed out and is settled.
func TestG01Leases(t *testing.T) { checkLeases(t, rules{}) }

// TestKeyOrder: the same holds with order by key. In addition, no record is leased before all earlier ones of its key
// are settled.
func TestKeyOrder(t *testing.T) { checkLeases(t, rules{keys: true}) }

// TestTotalOrder: with one record in flight, none is handed out before all earlier ones are settled.
func TestTotalOrder(t *testing.T) { checkLeases(t, rules{total: true}) }

func checkLeases(t *testing.T, rules rules) {
	taken, replayed := 0, 0
	for range lane.Pick(3, 10, 200) {
		rapid.Check(t, func(rt *rapid.T) {
			w := newFixture(rt, rules)
			w.publish(rt)
			rt.Repeat(map[string]func(*rapid.T){"publish": w.publish, "take": w.take, "say": w.settleDelivery,
				"land": w.applySent, "work": func(rt *rapid.T) { w.take(rt); w.settleDelivery(rt); w.applySent(rt) },
				"wait": w.wait, "leave": w.leave, "lose": w.lose, "failover": w.failover, "replay": w.replay})
			taken += len(w.has)
			replayed += w.replayed
			w.finish()
		})
	}
	t.Logf("%d records were taken, %d replayed", taken, replayed)
	if taken == 0 || replayed == 0 {
		t.Error("the steps do not reach everything")
	}
}

func newFixture(rt *rapid.T, rules rules) *fixture {
	w := &fixture{t: rt, rules: rules, m: state.New(state.Limits{}), now: time.UnixMilli(1_000_000), part: 1}
	w.apply(state.Encode(&state.CreateTopic{Name: "t"}))
	w.apply(state.Encode(&state.CreateGroup{Name: "g", Spec: state.GroupSpec{Topics: []string{"t"}, AckWait: ackWait}}))
	w.failover(rt)
	return w
}

func (w *fixture) publish(rt *rapid.T) {
	n := rapid.IntRange(1, 5).Draw(rt, "records")
	var b []byte
	for range n {
		b = batch.AppendRecord(b, &batch.Record{})
		w.keys = append(w.keys, rapid.IntRange(-1, 3).Draw(rt, "key"))
	}
	_, end, _ := w.source(w.part)
	w.apply(state.AppendPublish(nil, &state.Publish{Principal: "p", Batches: []state.PublishBatch{{Partition: w.part,
		Sequence: uint64(end), Info: batch.Info{Count: uint32(n)}, Records: b}}}))
	w.table.Wake(w.part)
}

func (w *fixture) take(rt *rapid.T) {
	m := lease.Member{rapid.ByteRange(1, 3).Draw(rt, "member")}
	w.look(rapid.IntRange(0, 4).Draw(rt, "looks"), rapid.IntRange(1, 6).Draw(rt, "marks"))
	taker := lease.Taker{Name: m, Room: rapid.IntRange(0, 4).Draw(rt, "n"), May: anywhere,
		Buffers: rapid.Bool().Draw(rt, "buffers"), Drains: rapid.Bool().Draw(rt, "drains")}
	for _, g := range w.table.Take(w.now, taker, w.source) {
		for i := range g.Count {
			r := lease.Record{Partition: g.Partition, Offset: g.Offset + topic.Offset(i)}
			old := w.has[r]
			switch {
			case w.going[r]:
				rt.Fatalf("record %d is being settled and given to %v", r.Offset, m)
			case w.taken[r]:
				rt.Fatalf("record %d is held by %v and given to %v", r.Offset, old.member, m)
			case w.cursor().Settled(r.Offset):
				rt.Fatalf("record %d is settled and given to %v", r.Offset, m)
			case g.Attempt != w.cursor().Attempt(r.Offset).Count+1:
				rt.Fatalf("record %d is delivery %d behind %d", r.Offset, g.Attempt, w.cursor().Attempt(r.Offset).Count)
			case w.now.UnixMilli() < w.cursor().Attempt(r.Offset).DueMs:
				rt.Fatalf("record %d is delivered before its time", r.Offset)
			}
			w.inOrder(r.Offset)
			w.has[r], w.taken[r] = delivery{m, g.Attempt, w.now.Add(ackWait), false}, true
		}
	}
}

func anywhere(topic.PartitionID) bool { return true }

func (w *fixture) takeFor(member byte, n int) []lease.Range {
	return w.table.Take(w.now, lease.Taker{Name: lease.Member{member}, Room: n, May: anywhere}, w.source)
}

// look gives the table up to n marks, a few times. It settles skipped records, as the leader does.
func (w *fixture) look(times, n int) {
	for range times {
		r, ok := w.table.Unmarked(w.source, anywhere)
		if !ok || !w.rules.keys {
			return
		}
		var marks []lease.Marked
		for i, key := range w.keys[r.Offset:min(int(r.Offset)+n, len(w.keys))] {
			switch {
			case key > 0:
				marks = append(marks, lease.Marked{Mark: w.table.KeyMark(1, []byte{byte(key)})})
			case key == 0:
				marks = append(marks, lease.Marked{Mark: lease.Free})
			default:
				marks = append(marks, lease.Marked{Mark: lease.Skipped})
				w.settle(lease.Record{Partition: r.Partition, Offset: r.Offset + topic.Offset(i)}, state.SettleAck, 0,
					0)
			}
		}
		w.table.Learn(r, marks)
	}
}

// inOrder checks that a record may be handed out now.
func (w *fixture) inOrder(at topic.Offset) {
	if w.rules.keys && w.keys[at] < 0 {
		w.t.Fatalf("record %d is for nobody and handed out", at)
	}
	again := slices.Collect(w.cursor().PendingReplays()) // replayed records are out of order
	for i := range topic.Offset(len(w.keys)) {
		same := w.rules.total || w.rules.keys && w.keys[at] > 0 && w.keys[i] == w.keys[at]
		if r := (lease.Record{Partition: w.part, Offset: i}); !same || i == at || slices.Contains(again, i) ||
			slices.Contains(again, at) {
			continue
		} else if w.taken[r] || w.going[r] || i < at && !w.cursor().Settled(i) {
			w.t.Fatalf("record %d is handed out, and record %d is not done", at, i)
		}
	}
}

// settleDelivery settles a record, using a delivery that a member once received.
func (w *fixture) settleDelivery(rt *rapid.T) {
	_, end, _ := w.source(w.part)
	if end == 0 {
		rt.Skip("no record")
	}
	r := lease.Record{Partition: w.part, Offset: topic.Offset(rapid.Int64Range(0, int64(end)-1).Draw(rt, "offset"))}
	d, ok := w.has[r]
	if !ok {
		rt.Skip("never delivered")
	}
	who, attempt := d.member, d.attempt
	if rapid.IntRange(0, 3).Draw(rt, "another") == 0 {
		who = lease.Member{9}
	}
	switch v := w.table.Settle(w.now, who, r, attempt, w.cursor()); {
	case v == lease.Settled && !w.cursor().Settled(r.Offset) && !w.going[r] && !d.answered:
		rt.Fatalf("record %d is not settled", r.Offset)
	case v == lease.Accepted && w.going[r]:
		rt.Fatalf("record %d is settled twice", r.Offset)
	case v == lease.Accepted && w.taken[r] && who != d.member:
		rt.Fatalf("record %d is held by %v, and what %v says counts", r.Offset, d.member, who)
	case v == lease.Stale && who == d.member && !w.going[r]:
		rt.Fatalf("record %d: its own member is stale", r.Offset)
	case v == lease.Accepted:
		d.answered = true
		w.has[r] = d

		op, delay := rapid.SampledFrom([]state.SettleOp{state.SettleAck, state.SettleRetry, state.SettleDead}).Draw(rt,
			"op"), uint64(0)
		if op == state.SettleRetry {
			delay = rapid.Uint64Range(0, 50_000).Draw(rt, "delay")
		}
		w.going[r] = true
		w.sent = append(w.sent, func() { w.settle(r, op, attempt, delay) })
		if rapid.Bool().Draw(rt, "at once") {
			w.applySent(rt)
		}
	}
}

// replay redelivers parked records.
func (w *fixture) replay(rt *rapid.T) {
	c := state.ReplayDead{Group: "g", ID: 1}
	for at := range w.cursor().Parked() {
		c.Items = append(c.Items, state.ReplayItem{Record: state.Position{Partition: w.part, Offset: at}})
		delete(w.has, lease.Record{Partition: w.part, Offset: at}) // earlier deliveries no longer count
	}
	if res := w.apply(state.Encode(&c)); res.Status != state.StatusOK ||
		res.Count != uint64(len(c.Items)) {
		rt.Fatalf("replay %d records: %+v", len(c.Items), res)
	}
	w.replayed += len(c.Items)
	w.table.Wake(w.part)
}

// applySent applies settlements in flight to the state.
func (w *fixture) applySent(*rapid.T) {
	for _, settle := range w.sent {
		settle()
	}
	w.sent, w.going = nil, map[lease.Record]bool{}
}

func (w *fixture) wait(rt *rapid.T) {
	w.now = w.now.Add(time.Duration(rapid.Int64Range(0, 40_000).Draw(rt, "ms")) * time.Millisecond)
	w.end(w.table.Expire(w.now))
	for r := range w.taken {
		if !w.has[r].until.After(w.now) && !w.going[r] {
			rt.Fatalf("record %d is held beyond its time", r.Offset)
		}
	}
}

func (w *fixture) leave(rt *rapid.T) {
	m := lease.Member{rapid.ByteRange(1, 3).Draw(rt, "member")}
	if rapid.Bool().Draw(rt, "crashes") {
		w.end(w.table.Crash(w.now, m))
	} else {
		w.end(w.table.Leave(w.now, m))
	}
	w.applySent(rt)
	if held, active := w.table.Held(m); held != 0 || active != 0 {
		rt.Fatalf("%v has left and holds %d records, %d of them unsettled", m, held, active)
	}
}

// lose says that records never reached their member: as the node that could not send them, or as the member that lists
// what it has.
func (w *fixture) lose(rt *rapid.T) {
	w.applySent(rt)
	m := lease.Member{rapid.ByteRange(1, 3).Draw(rt, "member")}
	kept := func(r lease.Record, attempt uint64) bool { return r.Offset%2 == 0 && w.has[r].attempt == attempt }
	byMember := rapid.Bool().Draw(rt, "by member")
	if byMember {
		w.table.Keep(m, kept, true, time.Time{})
	}
	for r := range w.taken {
		d := w.has[r]
		if kept(r, d.attempt) || d.member != m {
			continue
		}
		if !byMember {
			w.table.GiveBack(w.now, lease.Member{9}, r, d.attempt, 0) // ignored: another member
			w.table.GiveBack(w.now, m, r, d.attempt, 0)
		}
		delete(w.taken, r)
		delete(w.has, r)
	}
	if want := len(w.taken); w.table.InFlight() != want {
		rt.Fatalf("%d records are held, want %d", w.table.InFlight(), want)
	}
}

func (w *fixture) end(list []lease.Ended) {
	for _, e := range list {
		op := state.SettleRelease
		if e.Counts {
			op = state.SettleRetry
		}
		w.settle(e.Record, op, e.Attempt, 0)
	}
}

// failover begins a new table. Some members say what they hold; the other leases are forgotten.
func (w *fixture) failover(rt *rapid.T) {
	switch {
	case w.rules.keys:
		w.table = lease.NewMarked(ackWait, 0)
	case w.rules.total:
		w.table = lease.New(ackWait, 1)
	default:
		w.table = lease.New(ackWait, 0)
	}
	w.table.SetParts([][]topic.PartitionID{{w.part}}, w.source)
	w.applySent(rt)
	has, taken := w.has, w.taken
	w.has, w.taken = map[lease.Record]delivery{}, map[lease.Record]bool{}
	for i := range w.keys {
		r := lease.Record{Partition: w.part, Offset: topic.Offset(i)}
		if d := has[r]; taken[r] && rapid.Bool().Draw(rt, "registers") {
			w.table.Register(w.now, d.member, r, d.attempt, false)
			w.has[r], w.taken[r] = delivery{d.member, d.attempt, w.now.Add(ackWait), false}, true
		}
	}
}

// finish lets one member settle everything that is left.
func (w *fixture) finish() {
	_, end, _ := w.source(w.part)
	for range 10_000 {
		if w.cursor().Pending(end) == 0 {
			return
		}
		w.now = w.now.Add(time.Minute)
		w.end(w.table.Expire(w.now))
		w.look(100, 100)
		for _, g := range w.takeFor(7, 100) {
			for i := range g.Count {
				w.settle(lease.Record{Partition: g.Partition, Offset: g.Offset + topic.Offset(i)}, state.SettleAck,
					g.Attempt, 0)
			}
		}
		w.applySent(w.t)
	}
	w.t.Fatalf("%d records are never delivered; the floor is %d of %d", w.cursor().Pending(end), w.cursor().AckFloor,
		end)
}

// TestLateNack: a member gives back what it held too long, and nobody else had it since. It is delivered again.
func TestLateNack(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		w := newFixture(rt, rules{keys: rapid.Bool().Draw(rt, "keys")})
		w.publish(rt)
		if w.rules.keys {
			w.takeFor(1, 1) // it finds no mark
			w.look(1, 10)
		}
		for _, g := range w.takeFor(1, 1) {
			w.now = w.now.Add(ackWait)
			w.end(w.table.Expire(w.now))
			if v := w.table.Settle(w.now, lease.Member{1}, g.Record, g.Attempt, w.cursor()); v != lease.Accepted {
				rt.Fatalf("verdict %d", v)
			}
			if again := w.takeFor(2, 1); len(again) > 0 &&
				again[0].Record == g.Record {
				rt.Fatalf("record %d is being settled and given to another", g.Offset)
			}
			w.settle(g.Record, state.SettleRetry, g.Attempt, 0)
		}
		w.finish()
	})
}
