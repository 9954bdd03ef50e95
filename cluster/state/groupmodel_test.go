package state_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// naiveGroup keeps the state of every record of one partition.
type naiveGroup struct {
	log    *log
	part   topic.PartitionID
	next   topic.Offset
	low    topic.Offset
	start  topic.Offset // the first record that was ever to be delivered
	now    int64
	resets uint64
	id     topic.GroupID
	seq    uint64

	records map[topic.Offset]*naiveRecord
	lost    uint64
	retries uint64
	dead    uint64
	acks    int
	replays int
}

type naiveRecord struct {
	settled bool // nothing is to be done
	again   bool // it was settled, and is not any more: the ack floor is not affected
	attempt groupstate.Attempt
	parked  *groupstate.ParkedRecord
}

func (g *naiveGroup) record(at topic.Offset) *naiveRecord {
	if g.records[at] == nil {
		g.records[at] = &naiveRecord{settled: at < g.start}
	}
	return g.records[at]
}

// TestGroupModel (G-01): random settlements, trims, resets and restarts from a checkpoint against a model of every
// record. The ack floor falls only when the group is reset.
func TestGroupModel(t *testing.T) {
	suite.Need(t, suite.Check)
	acks, replays := 0, 0
	rounds := suite.Pick(1, 3, 100)
	if testing.Short() { // rapid then takes a tenth of the steps
		rounds = 20
	}

	for range rounds {
		rapid.Check(t, func(rt *rapid.T) {
			g := &naiveGroup{log: newLog(t, apply.Limits{GroupParked: 3}), now: 1_000, id: 1,
				records: map[topic.Offset]*naiveRecord{}}
			g.part = g.log.create("t", 1)[0]
			g.log.apply(state.Encode(&groupstate.CreateGroup{Name: "g", Spec: groupSpec("t"), By: "test"}))
			floor := topic.Offset(0)

			rt.Repeat(map[string]func(*rapid.T){
				"publish": g.publish,
				"settle":  g.settle,
				"again":   g.settle,
				"replay":  g.replay,
				"purge":   g.purge,
				"trim":    g.trim,
				"reset":   func(rt *rapid.T) { floor = 0; g.reset(rt) },
				"restart": g.restart,
				"": func(rt *rapid.T) {
					c, _ := g.log.m.View().Cursor(g.id, g.part)
					if got, want := describeCursor(c), g.describe(); got != want {
						rt.Fatalf("state %s\nmodel %s", got, want)
					}
					if c.AckFloor < floor {
						rt.Fatalf("the floor fell from %d to %d", floor, c.AckFloor)
					}

					floor = c.AckFloor
					if kept, anew := c.RecordBytes(), recountBytes(c); kept != anew {
						rt.Fatalf("%d bytes are counted, it is %d", kept, anew)
					}

					for at := range g.next {
						if c.Settled(at) != g.record(at).settled {
							rt.Fatalf("record %d: settled is %v", at, c.Settled(at))
						}
					}
				},
			})

			acks += g.acks
			replays += g.replays
		})
	}

	if acks == 0 || replays == 0 {
		t.Errorf("%d commands settled something, %d replayed something", acks, replays)
	}
}

func (g *naiveGroup) publish(rt *rapid.T) {
	n := rapid.IntRange(1, 5).Draw(rt, "records")
	g.log.apply(publish(g.part, "w", 1, 0, g.seq, n))
	g.seq += uint64(n)
	g.next += topic.Offset(n)
}

// settle sends some settlements as one command: all count, or none.
func (g *naiveGroup) settle(rt *rapid.T) {
	if g.next == 0 {
		rt.Skip("no record")
	}

	g.log.at += int64(rapid.IntRange(-5, 50).Draw(rt, "ms"))
	g.now = max(g.now, g.log.at)
	c := groupstate.Settle{Group: "g", ID: g.id, Resets: g.resets}
	if rapid.IntRange(0, 9).Draw(rt, "of before the reset") == 0 && g.resets > 0 {
		c.Resets--
	}

	for range rapid.IntRange(1, 4).Draw(rt, "items") {
		s := groupstate.Settlement{Op: rapid.SampledFrom([]groupstate.SettleOp{1, 1, 2, 3}).Draw(rt, "op"), Partition: g.part,
			Count:  1,
			Offset: topic.Offset(rapid.Int64Range(0, int64(g.next)-1).Draw(rt, "offset"))}
		switch s.Op {
		case groupstate.SettleAck:
			s.Count = uint32(rapid.IntRange(1, 4).Draw(rt, "count"))
		case groupstate.SettleRetry:
			s.Count, s.Attempt, s.DelayMs = 2, rapid.Uint64Range(1, 4).Draw(rt, "attempt"),
				rapid.Uint64Range(0, 9).Draw(rt, "delay")
		case groupstate.SettleDead:
			s.Attempt, s.DeadLetter = 2, &groupstate.DeadLetter{Reason: "bad"}
		}

		c.Items = append(c.Items, s)
	}

	status := g.decideBatch(&c)
	var left []topic.Offset
	for i, s := range c.Items {
		switch {
		case status != apply.StatusOK:
		case s.Op == groupstate.SettleDead && !g.record(s.Offset).settled && g.parked() == 3:
			left = append(left, topic.Offset(i))
		default:
			g.one(s)
			g.acks++
		}
	}

	if len(left) > 0 {
		status = apply.StatusLimit
	}
	if r := g.log.apply(state.Encode(&c))[0]; r.Status != status || !slices.Equal(r.Offsets, left) {
		rt.Fatalf("%+v: %+v, model %v without %v", c, r, status, left)
	}
}

// parked is the number of parked records.
func (g *naiveGroup) parked() (n int) {
	for at := g.low; at < g.next; at++ {
		if g.record(at).parked != nil {
			n++
		}
	}
	return n
}

func (g *naiveGroup) decideBatch(c *groupstate.Settle) apply.Status {
	if c.Resets != g.resets {
		return apply.StatusConflict
	}
	for _, s := range c.Items {
		if s.Offset+topic.Offset(s.Count) > g.next {
			return apply.StatusInvalid
		}
	}
	return apply.StatusOK
}

func (g *naiveGroup) one(s groupstate.Settlement) {
	for at := s.Offset; at < s.Offset+topic.Offset(s.Count); at++ {
		r := g.record(at)
		switch {
		case r.settled:
		case s.Op == groupstate.SettleAck:
			r.settled = true
			r.again = false
			r.attempt = groupstate.Attempt{}
		case s.Op == groupstate.SettleDead:
			r.settled = true
			r.again = false
			r.attempt = groupstate.Attempt{}
			r.parked = &groupstate.ParkedRecord{Count: s.Attempt, AtMs: g.now, Reason: "bad"}
			g.dead++
		case s.Attempt > r.attempt.Count:
			r.attempt = groupstate.Attempt{Count: s.Attempt, DueMs: g.now + int64(s.DelayMs)}
			g.retries++
		}
	}
}

// replay schedules parked records for delivery; others stay unchanged.
func (g *naiveGroup) replay(rt *rapid.T) {
	c := groupstate.ReplayDead{Group: "g", ID: g.id}
	count, again := uint64(0), 0
	var parked []topic.Offset
	for at := range g.next {
		if g.record(at).again {
			again++
		}
		if g.record(at).parked != nil {
			parked = append(parked, at)
		}
	}

	for range rapid.IntRange(1, 3).Draw(rt, "items") {
		at := topic.Offset(rapid.Int64Range(0, int64(g.next)+1).Draw(rt, "offset"))
		if len(parked) > 0 && rapid.Bool().Draw(rt, "is parked") { // Any other offset seldom replays something.
			at = rapid.SampledFrom(parked).Draw(rt, "parked")
		}
		c.Items = append(c.Items, groupstate.ReplayItem{Record: topic.Position{Partition: g.part, Offset: at}})
		if at >= g.low && at < g.next {
			again++
		}
	}

	fits := again <= 3
	for _, item := range c.Items {
		if r := g.record(item.Record.Offset); fits && r.parked != nil {
			*r = naiveRecord{again: true}
			count++
			g.replays++
		}
	}

	if r := g.log.apply(state.Encode(&c))[0]; (r.Status == apply.StatusOK) != fits ||
		r.Count != count {
		rt.Fatalf("%+v: %+v, model %d", c, r, count)
	}
}

func (g *naiveGroup) purge(rt *rapid.T) {
	s := groupstate.Span{Partition: g.part,
		Offset: topic.Offset(rapid.Int64Range(0, int64(g.next)).Draw(rt, "offset")),
		Count:  rapid.Uint64Range(0, 5).Draw(rt, "count")}
	count := uint64(0)
	for at := s.Offset; at < s.Offset+topic.Offset(s.Count); at++ {
		if r := g.record(at); r.parked != nil {
			r.parked = nil
			count++
		}
	}

	if r := g.log.apply(state.Encode(
		&groupstate.PurgeDead{Group: "g", ID: g.id, Items: []groupstate.Span{s}}))[0]; r.Status != apply.StatusOK ||
		r.Count != count {
		rt.Fatalf("%+v: %+v, model %d", s, r, count)
	}
}

func (g *naiveGroup) trim(rt *rapid.T) {
	low := topic.Offset(rapid.Int64Range(0, int64(g.next)).Draw(rt, "low"))
	g.log.apply(state.Encode(&state.Trim{Offsets: []topicstate.LowOffset{{Partition: g.part, Low: low}}}))
	for ; g.low < low; g.low++ {
		if r := g.record(g.low); !r.settled || r.parked != nil {
			*r = naiveRecord{settled: true}
			g.lost++
		}
	}
}

func (g *naiveGroup) reset(rt *rapid.T) {
	to := topic.Offset(rapid.Int64Range(0, int64(g.next)+2).Draw(rt, "to"))
	if r := g.log.apply(state.Encode(
		&groupstate.ResetGroup{Name: "g", ID: g.id, Resets: g.resets,
			Starts: []topic.Position{{Partition: g.part, Offset: to}}}))[0]; r.Status != apply.StatusOK {
		rt.Fatalf("%+v", r)
	}

	g.resets++
	g.start = min(max(to, g.low), g.next)
	for at, r := range g.records {
		switch {
		case at < g.start && r.again:
			*r = naiveRecord{again: true}
		case at < g.start && r.parked != nil:
			*r = naiveRecord{settled: true, parked: r.parked}
		default:
			delete(g.records, at)
		}
	}
}

// restart continues with what a checkpoint restores.
func (g *naiveGroup) restart(rt *rapid.T) {
	m, err := state.Restore(apply.Limits{GroupParked: 3}, from(encoded(g.log.m.Checkpoint())))
	if err != nil || m.Digest() != g.log.m.Digest() {
		rt.Fatalf("restored to another state: %v", err)
	}

	checkDeadPartitions(rt, g.log.m.View())
	checkDeadPartitions(rt, m.View())
	g.log.m = m
}

// describe formats the model as describeCursor formats the state.
func (g *naiveGroup) describe() string {
	floor := g.start
	once := func(at topic.Offset) bool { return g.record(at).settled || g.record(at).again }
	for floor < g.next && once(floor) {
		floor++
	}

	var w strings.Builder
	fmt.Fprintf(&w, "floor=%d lost=%d retries=%d dead=%d", floor, g.lost, g.retries, g.dead)
	for at := floor; at < g.next; at++ {
		if once(at) {
			from := at
			for at < g.next && once(at) {
				at++
			}
			fmt.Fprintf(&w, " settled=%d-%d", from, at-1)
		}
	}

	for at := range g.next {
		if g.record(at).again {
			fmt.Fprintf(&w, " again=%d", at)
		}
	}

	for at := range g.next {
		if a := g.record(at).attempt; a.Count > 0 {
			fmt.Fprintf(&w, " %d:attempts=%d:due=%dms", at, a.Count, a.DueMs)
		}
	}

	for at := range g.next {
		if p := g.record(at).parked; p != nil {
			fmt.Fprintf(&w, " %d:parked:%d:%s@%dms", at, p.Count, p.Reason, p.AtMs)
		}
	}
	return w.String()
}

// recountBytes counts what a cursor needs for single records. Limits depend on these sizes, so they must never change.
func recountBytes(c *groupstate.Cursor) int {
	bytes := 8 * c.PendingReplayCount()
	for range c.SettledAbove() {
		bytes += 8
	}
	for _, a := range c.Attempts() {
		bytes += 40 + len(a.Reason)
	}
	for _, p := range c.Parked() {
		bytes += 48 + len(p.Reason)
	}
	return bytes
}
