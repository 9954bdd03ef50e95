package lease_test

import (
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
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

	unclaimed map[lease.Record]delivery // the records that members have from an earlier leader, and have not registered
}

// rules are a table's ordering rules.
type rules struct {
	keys  bool // one record of a key at a time
	total bool // one record at a time

	filtersOnly bool // with keys: records are scanned, but none has a key
}

type delivery struct {
	member   lease.Member
	attempt  uint64
	until    time.Time
	answered bool // a settlement was accepted, so a further one may change nothing
}

const ackWait = 30 * time.Second

func (f *fixture) apply(cmd []byte) apply.Result {
	f.index++
	var e apply.Effects
	if err := f.m.Apply(f.index, state.AppendCommand(state.AppendEntryHeader(nil, f.now.UnixMilli()), cmd),
		&e); err != nil {
		f.t.Fatal(err)
	}
	return e.Results[0]
}

func (f *fixture) source(id topic.PartitionID) (*groupstate.Cursor, topic.Offset, bool) {
	cursor, ok := f.m.View().Cursor(1, id)
	if !ok {
		return nil, 0, false
	}
	p, _ := f.m.View().Partition(id)
	return cursor, p.Next, true
}

func (f *fixture) cursor() *groupstate.Cursor {
	cursor, _, _ := f.source(f.part)
	return cursor
}

// settle proposes one settlement and tells the table.
func (f *fixture) settle(r lease.Record, op groupstate.SettleOp, attempt, delayMs uint64) {
	s := groupstate.Settlement{Op: op, Partition: r.Partition, Offset: r.Offset, Count: 1, Attempt: attempt,
		DelayMs: delayMs}
	if op == groupstate.SettleDead {
		s.DeadLetter = &groupstate.DeadLetter{Reason: "dead"}
	}
	if res := f.apply(state.Encode(
		&groupstate.Settle{Group: "g", ID: 1, Items: []groupstate.Settlement{s}})); res.Status != apply.StatusOK {
		f.t.Fatalf("%+v", res)
	}

	var due time.Time
	if op == groupstate.SettleRetry {
		due = f.now.Add(time.Duration(delayMs) * time.Millisecond)
	}

	if op == groupstate.SettleRelease {
		f.table.Return(r)
		delete(f.has, r)
	} else {
		f.table.Done(r, due)
	}
	delete(f.taken, r)
}

// TestNoRecordIsLeasedTwiceAtOnce: whatever members do, no record is held by two at once, none is handed out that is
// settled, a delivery that was followed by another never counts, and in the end every record was handed out and is
// settled.
//
// Catalogue: G-01.
func TestNoRecordIsLeasedTwiceAtOnce(t *testing.T) {
	suite.Need(t, suite.Check)
	checkLeases(t, rules{})
}

// TestKeyOrder: the same holds with order by key. In addition, no record is leased before all earlier ones of its key
// are settled.
func TestKeyOrder(t *testing.T) { checkLeases(t, rules{keys: true}) }

// TestTotalOrder: with one record in flight, none is handed out before all earlier ones are settled.
func TestTotalOrder(t *testing.T) { checkLeases(t, rules{total: true}) }

func TestFilteredLeases(t *testing.T) { checkLeases(t, rules{keys: true, filtersOnly: true}) }

func checkLeases(t *testing.T, rules rules) {
	taken, replayed := 0, 0
	for range suite.Pick(3, 10, 200) {
		rapid.Check(t, func(rt *rapid.T) {
			w := newFixture(rt, rules)
			w.publish(rt)
			rt.Repeat(map[string]func(*rapid.T){"publish": w.publish, "take": w.take, "say": w.settleDelivery,
				"land": w.applySent, "work": func(rt *rapid.T) { w.take(rt); w.settleDelivery(rt); w.applySent(rt) },
				"wait": w.wait, "leave": w.leave, "lose": w.lose, "failover": w.failover, "replay": w.replay,
				"claim": w.claim, "give up claims": w.giveUpClaims})
			taken += len(w.has)
			replayed += w.replayed
			w.finish()
		})
	}

	t.Logf("%d records were taken, %d replayed", taken, replayed)

	// With -short, rapid takes too few steps to be sure of that.
	if !testing.Short() && (taken == 0 || replayed == 0) {
		t.Error("the steps do not reach everything")
	}
}

func newFixture(rt *rapid.T, rules rules) *fixture {
	w := &fixture{t: rt, rules: rules, m: state.New(apply.Limits{}), now: time.UnixMilli(1_000_000), part: 1}
	w.apply(state.Encode(&state.CreateTopic{Name: "t"}))
	w.apply(state.Encode(&groupstate.CreateGroup{Name: "g",
		Spec: protocol.GroupSpec{Topics: []string{"t"}, AckWait: ackWait}}))
	w.failover(rt)
	return w
}

func (f *fixture) publish(rt *rapid.T) {
	n := rapid.IntRange(1, 5).Draw(rt, "records")
	var b []byte
	for range n {
		b = batch.AppendRecord(b, &batch.Record{})
		key := rapid.IntRange(-1, 3).Draw(rt, "key")
		if f.rules.filtersOnly {
			key = min(key, 0)
		}
		f.keys = append(f.keys, key)
	}
	_, end, _ := f.source(f.part)
	f.apply(state.AppendPublish(nil, &producerstate.Publish{Principal: "p",
		Batches: []producerstate.PublishBatch{{Partition: f.part,
			Sequence: uint64(end), Info: batch.Info{Count: uint32(n)}, Records: b}}}))
	f.table.Wake(f.part)
}

func (f *fixture) take(rt *rapid.T) {
	m := lease.Member{rapid.ByteRange(1, 3).Draw(rt, "member")}
	if f.table.Withholds() && !f.table.AwaitsClaims(f.now, f.source) {
		f.table.EndWithholding()
	}
	if f.table.Withholds() && (f.rules.keys && !f.rules.filtersOnly || f.rules.total) {
		return
	}

	f.look(rapid.IntRange(0, 4).Draw(rt, "looks"), rapid.IntRange(1, 6).Draw(rt, "marks"))
	taker := lease.Taker{Name: m, Room: rapid.IntRange(0, 4).Draw(rt, "n"), MayRead: anywhere,
		Buffers: rapid.Bool().Draw(rt, "buffers"), Drains: rapid.Bool().Draw(rt, "drains")}
	for _, g := range f.table.Take(f.now, taker, f.source) {
		for i := range g.Count {
			r := lease.Record{Partition: g.Partition, Offset: g.Offset + topic.Offset(i)}
			old := f.has[r]
			switch {
			case f.unclaimed[r].attempt > 0:
				rt.Fatalf("record %d runs since the last term, and is given to %v", r.Offset, m)
			case f.going[r]:
				rt.Fatalf("record %d is being settled and given to %v", r.Offset, m)
			case f.taken[r]:
				rt.Fatalf("record %d is held by %v and given to %v", r.Offset, old.member, m)
			case f.cursor().Settled(r.Offset):
				rt.Fatalf("record %d is settled and given to %v", r.Offset, m)
			case g.Attempt != f.cursor().Attempt(r.Offset).Count+1:
				rt.Fatalf("record %d is delivery %d behind %d", r.Offset, g.Attempt, f.cursor().Attempt(r.Offset).Count)
			case f.now.UnixMilli() < f.cursor().Attempt(r.Offset).DueMs:
				rt.Fatalf("record %d is delivered before its time", r.Offset)
			}

			f.inOrder(r.Offset)
			f.has[r], f.taken[r] = delivery{m, g.Attempt, f.now.Add(ackWait), false}, true
		}
	}
}

func anywhere(topic.PartitionID) bool { return true }

func (f *fixture) takeFor(member byte, n int) []lease.Range {
	return f.table.Take(f.now, lease.Taker{Name: lease.Member{member}, Room: n, MayRead: anywhere}, f.source)
}

// look gives the table up to n scan results, a few times. It settles skipped records, as the leader does.
func (f *fixture) look(times, n int) {
	for range times {
		r, ok := f.table.NextUnscanned(f.source, anywhere)
		if !ok || !f.rules.keys {
			return
		}

		var scanned []lease.Scanned
		for i, key := range f.keys[r.Offset:min(int(r.Offset)+n, len(f.keys))] {
			switch {
			case key > 0:
				scanned = append(scanned, lease.Scanned{Key: f.table.OrderKeyOf(1, "", []byte{byte(key)})})
			case key == 0:
				scanned = append(scanned, lease.Scanned{Key: lease.Unordered})
			default:
				scanned = append(scanned, lease.Scanned{Key: lease.Skipped})
				f.settle(lease.Record{Partition: r.Partition, Offset: r.Offset + topic.Offset(i)}, groupstate.SettleAck, 0,
					0)
			}
		}

		f.table.AddScanned(r, scanned)
	}
}

// inOrder checks that a record may be handed out now.
func (f *fixture) inOrder(at topic.Offset) {
	if f.rules.keys && f.keys[at] < 0 {
		f.t.Fatalf("record %d is for nobody and handed out", at)
	}

	again := slices.Collect(f.cursor().PendingReplays()) // replayed records are out of order
	for i := range topic.Offset(len(f.keys)) {
		same := f.rules.total || f.rules.keys && f.keys[at] > 0 && f.keys[i] == f.keys[at]
		r := lease.Record{Partition: f.part, Offset: i}
		if !same || i == at || slices.Contains(again, i) || slices.Contains(again, at) {
			continue
		} else if f.taken[r] || f.going[r] || i < at && !f.cursor().Settled(i) {
			f.t.Fatalf("record %d is handed out, and record %d is not done", at, i)
		}
	}
}

// settleDelivery settles a record, using a delivery that a member once received.
func (f *fixture) settleDelivery(rt *rapid.T) {
	_, end, _ := f.source(f.part)
	if end == 0 {
		rt.Skip("no record")
	}
	r := lease.Record{Partition: f.part, Offset: topic.Offset(rapid.Int64Range(0, int64(end)-1).Draw(rt, "offset"))}
	d, ok := f.has[r]
	if !ok {
		rt.Skip("never delivered")
	}
	who, attempt := d.member, d.attempt
	if rapid.IntRange(0, 3).Draw(rt, "another") == 0 {
		who = lease.Member{9}
	}
	switch v := f.table.Settle(f.now, who, r, attempt, f.cursor()); {
	case v == lease.Settled && !f.cursor().Settled(r.Offset) && !f.going[r] && !d.answered:
		rt.Fatalf("record %d is not settled", r.Offset)
	case v == lease.Accepted && f.going[r]:
		rt.Fatalf("record %d is settled twice", r.Offset)
	case v == lease.Accepted && f.taken[r] && who != d.member:
		rt.Fatalf("record %d is held by %v, and what %v says counts", r.Offset, d.member, who)
	case v == lease.Stale && who == d.member && !f.going[r]:
		rt.Fatalf("record %d: its own member is stale", r.Offset)
	case v == lease.Accepted:
		d.answered = true
		f.has[r] = d

		op, delay := rapid.SampledFrom([]groupstate.SettleOp{groupstate.SettleAck, groupstate.SettleRetry,
			groupstate.SettleDead}).Draw(rt,
			"op"), uint64(0)
		if op == groupstate.SettleRetry {
			delay = rapid.Uint64Range(0, 50_000).Draw(rt, "delay")
		}
		f.going[r] = true
		f.sent = append(f.sent, func() { f.settle(r, op, attempt, delay) })
		if rapid.Bool().Draw(rt, "at once") {
			f.applySent(rt)
		}
	}
}

// replay redelivers parked records.
func (f *fixture) replay(rt *rapid.T) {
	c := groupstate.ReplayDead{Group: "g", ID: 1}
	for at := range f.cursor().Parked() {
		c.Items = append(c.Items, groupstate.ReplayItem{Record: topic.Position{Partition: f.part, Offset: at}})
		delete(f.has, lease.Record{Partition: f.part, Offset: at}) // earlier deliveries no longer count
	}
	if res := f.apply(state.Encode(&c)); res.Status != apply.StatusOK ||
		res.Count != uint64(len(c.Items)) {
		rt.Fatalf("replay %d records: %+v", len(c.Items), res)
	}
	f.replayed += len(c.Items)
	f.table.Wake(f.part)
}

// applySent applies settlements in flight to the state.
func (f *fixture) applySent(*rapid.T) {
	for _, settle := range f.sent {
		settle()
	}
	f.sent, f.going = nil, map[lease.Record]bool{}
}

func (f *fixture) wait(rt *rapid.T) {
	f.now = f.now.Add(time.Duration(rapid.Int64Range(0, 40_000).Draw(rt, "ms")) * time.Millisecond)
	f.end(f.table.Expire(f.now))
	for r := range f.taken {
		if !f.has[r].until.After(f.now) && !f.going[r] {
			rt.Fatalf("record %d is held beyond its time", r.Offset)
		}
	}
}

func (f *fixture) leave(rt *rapid.T) {
	m := lease.Member{rapid.ByteRange(1, 3).Draw(rt, "member")}
	if rapid.Bool().Draw(rt, "crashes") {
		f.end(f.table.Crash(f.now, m))
	} else {
		f.end(f.table.Leave(f.now, m))
	}
	f.applySent(rt)
	if held, active := f.table.Held(m); held != 0 || active != 0 {
		rt.Fatalf("%v has left and holds %d records, %d of them unsettled", m, held, active)
	}
}

// lose says that records never reached their member: as the node that could not send them, or as the member that lists
// what it has.
func (f *fixture) lose(rt *rapid.T) {
	f.applySent(rt)
	m := lease.Member{rapid.ByteRange(1, 3).Draw(rt, "member")}
	kept := func(r lease.Record, attempt uint64) bool { return r.Offset%2 == 0 && f.has[r].attempt == attempt }
	byMember := rapid.Bool().Draw(rt, "by member")
	if byMember {
		f.table.Reconcile(m, kept, true, time.Time{})
	}

	for r := range f.taken {
		d := f.has[r]
		if kept(r, d.attempt) || d.member != m {
			continue
		}
		if !byMember {
			f.table.GiveBack(f.now, lease.Member{9}, r, d.attempt, 0) // ignored: another member
			f.table.GiveBack(f.now, m, r, d.attempt, 0)
		}

		delete(f.taken, r)
		delete(f.has, r)
	}

	if want := len(f.taken); f.table.InFlight() != want {
		rt.Fatalf("%d records are held, want %d", f.table.InFlight(), want)
	}
}

func (f *fixture) end(list []lease.Ended) {
	for _, e := range list {
		op := groupstate.SettleRelease
		if e.Counts {
			op = groupstate.SettleRetry
		}
		f.settle(e.Record, op, e.Attempt, 0)
	}
}

// failover begins a new table. Members say what they hold now, later or never.
func (f *fixture) failover(rt *rapid.T) {
	switch {
	case f.rules.keys:
		f.table = lease.NewScanning(ackWait, 0)
	case f.rules.total:
		f.table = lease.New(ackWait, 1)
	default:
		f.table = lease.New(ackWait, 0)
	}

	f.table.Withhold(f.m.View().Stable)
	f.table.SetPartitions([][]topic.PartitionID{{f.part}}, f.source)
	f.applySent(rt)

	f.unclaimed = map[lease.Record]delivery{}
	for r := range f.taken {
		f.unclaimed[r] = f.has[r]
	}
	f.has, f.taken = map[lease.Record]delivery{}, map[lease.Record]bool{}
	f.claim(rt)
}

// claim registers some of the records that members have from an earlier leader.
func (f *fixture) claim(rt *rapid.T) {
	for i := range f.keys {
		r := lease.Record{Partition: f.part, Offset: topic.Offset(i)}
		if d, ok := f.unclaimed[r]; ok && rapid.Bool().Draw(rt, "registers") {
			f.table.Register(f.now, d.member, r, d.attempt, false)
			f.has[r], f.taken[r] = delivery{d.member, d.attempt, f.now.Add(ackWait), false}, true
			delete(f.unclaimed, r)
		}
	}
}

// giveUpClaims ends the time in which members can register records.
func (f *fixture) giveUpClaims(*rapid.T) {
	clear(f.unclaimed)
	if f.table.Withholds() {
		f.table.EndWithholding()
	}
}

// finish lets one member settle everything that is left.
func (f *fixture) finish() {
	f.giveUpClaims(f.t)
	_, end, _ := f.source(f.part)
	for range 10_000 {
		if f.cursor().Pending(end) == 0 {
			return
		}

		f.now = f.now.Add(time.Minute)
		f.end(f.table.Expire(f.now))
		f.look(100, 100)
		for _, g := range f.takeFor(7, 100) {
			for i := range g.Count {
				f.settle(lease.Record{Partition: g.Partition, Offset: g.Offset + topic.Offset(i)}, groupstate.SettleAck,
					g.Attempt, 0)
			}
		}
		f.applySent(f.t)
	}

	f.t.Fatalf("%d records are never delivered; the floor is %d of %d", f.cursor().Pending(end), f.cursor().AckFloor,
		end)
}

// TestLateNack: a member gives back what it held too long, and nobody else had it since. It is delivered again.
func TestLateNack(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		w := newFixture(rt, rules{keys: rapid.Bool().Draw(rt, "keys")})
		w.publish(rt)
		if w.rules.keys {
			w.takeFor(1, 1) // it finds no scanned record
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
			w.settle(g.Record, groupstate.SettleRetry, g.Attempt, 0)
		}

		w.finish()
	})
}

// A group without room cannot acknowledge the records that overtake withheld ones, until those are settled.
func TestRefusalsDoNotBlockTheOldestRecords(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		w := newFixture(rt, rules{})
		w.publish(rt)
		w.failover(rt)
		w.publish(rt)

		overtaking := w.takeFor(1, 1)[0]
		w.table.Settle(w.now, lease.Member{1}, overtaking.Record, 1, w.cursor())
		w.table.Refuse(w.now.Add(time.Hour), overtaking.Record)
		if more := w.takeFor(1, 1); len(more) > 0 {
			rt.Fatalf("record %d overtakes after a refusal", more[0].Offset)
		}

		w.table.LowMemory = true
		w.table.EndWithholding()
		for want := range overtaking.Offset {
			got := w.takeFor(1, 10)
			if len(got) == 0 || got[0].Offset != want {
				rt.Fatalf("got %v, want record %d", got, want)
			}
			w.settle(got[0].Record, groupstate.SettleAck, 1, 0)
		}
	})
}
