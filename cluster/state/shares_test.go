package state_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// TestProducersAreShared: an identity that uses up all producers, windows and batches loses its own, and other
// identities keep their duplicate detection.
func TestProducersAreShared(t *testing.T) {
	const others, sent = 20, 10
	for name, limits := range map[string]apply.Limits{
		"producers": {Producers: 50, PrincipalProducers: 50},
		"windows":   {Partitions: 90, Windows: 100},
		"batches":   {Batches: 300},
	} {
		t.Run(name, func(t *testing.T) {
			l := newLog(t, limits)
			parts := l.create("t", 30)
			repeat := func(i int, seq uint64) apply.Result {
				return l.apply(publish(parts[0], fmt.Sprint("other", i), 1, 0, seq, 1))[0]
			}

			for i := range others {
				for seq := range uint64(sent) {
					if r := repeat(i, seq); r.Status != apply.StatusOK {
						t.Fatal(r)
					}
				}
			}

			for id := range byte(200) {
				for _, part := range parts {
					if r := l.apply(publish(part, "greedy", id, 0, 0, 1))[0]; r.Status != apply.StatusOK {
						t.Fatal(r)
					}
				}
			}

			for i := range others {
				for seq := range uint64(sent) {
					if r := repeat(i, seq); r.Status != apply.StatusDuplicate {
						t.Fatalf("identity %d repeats batch %d: %+v", i, seq, r)
					}
				}
			}
		})
	}
}

// createUntilFull creates things of an identity until a limit refuses it, and says how many there are and why.
func createUntilFull(l *log, by string, create func(name topic.Name) []byte) (n int, last apply.Result) {
	for {
		last = l.apply(create(topic.Name(fmt.Sprint(by, n))))[0]
		if last.Status != apply.StatusOK {
			return n, last
		}
		n++
	}
}

// TestCreatorsAreLimited: one identity has half of all topics, partitions and groups at most, and others always get
// their equal share.
func TestCreatorsAreLimited(t *testing.T) {
	for limit, kind := range map[string]struct {
		limits apply.Limits
		create func(by string) func(topic.Name) []byte
	}{
		apply.LimitTopics: {apply.Limits{Topics: 60}, func(by string) func(topic.Name) []byte {
			return func(name topic.Name) []byte {
				return state.Encode(&state.CreateTopic{Name: name, By: by})
			}
		}},
		apply.LimitPartitions: {apply.Limits{Partitions: 120}, func(by string) func(topic.Name) []byte {
			return func(name topic.Name) []byte {
				return state.Encode(
					&state.CreateTopic{Name: name, Spec: protocol.TopicSpec{Partitions: 2}, By: by})
			}
		}},
		apply.LimitGroups: {apply.Limits{Groups: 60}, func(by string) func(topic.Name) []byte {
			return func(name topic.Name) []byte {
				return state.Encode(&groupstate.CreateGroup{Name: name, Spec: groupSpec("t"), By: by})
			}
		}},
	} {
		l := newLog(t, kind.limits)
		for _, want := range []struct {
			by    string
			n     int
			words string
		}{{"a", 30, "one identity can have"}, {"b", 30, "one identity can have"}, {"c", 20, "at most"},
			{"d", 15, "at most"}, {"a", 0, ""}} {
			n, r := createUntilFull(l, want.by, kind.create(want.by))
			if want.n > 0 && n != want.n || r.Status != apply.StatusLimit || r.Limit != limit ||
				!strings.Contains(r.Text, want.words) {
				t.Errorf("%s: %s has %d, then %+v", limit, want.by, n, r)
			}
			if want.n == 0 {
				break
			}

			m, err := state.Restore(kind.limits, from(encoded(l.m.Checkpoint())))
			if err != nil {
				t.Fatal(err)
			}
			l.m = m // what an identity has outlives a restart
		}
	}
}

// TestGroupsAreLimited: a group never forgets a settlement. Items that exceed a limit are left out and reported by
// number; the rest of the command applies. Settling records makes room. Groups of other identities are not affected.
func TestGroupsAreLimited(t *testing.T) {
	const most = 100
	retry := func(at topic.Offset) groupstate.Settlement {
		return groupstate.Settlement{Op: groupstate.SettleRetry, Partition: 1, Offset: at, Count: 1, Attempt: 1,
			DelayMs: 1 << 30}
	}
	ack := func(at topic.Offset) groupstate.Settlement {
		return groupstate.Settlement{Op: groupstate.SettleAck, Partition: 1, Offset: at, Count: 1}
	}

	for name, c := range map[string]struct {
		limits apply.Limits
		one    func(topic.Offset) groupstate.Settlement
	}{
		"failed, of one group":     {apply.Limits{OneGroupBytes: 40 * most}, retry},
		"failed, of one identity":  {apply.Limits{GroupBytes: 1 << 20, PrincipalGroupBytes: 400 + 40*most}, retry},
		"out of order, of a group": {apply.Limits{OneGroupBytes: 8 * most}, ack},
	} {
		t.Run(name, func(t *testing.T) {
			l := newLog(t, c.limits)
			part := l.create("t", 1)[0]
			l.apply(publish(part, "p", 1, 0, 0, 1000))
			for i, by := range []string{"a", "b"} {
				if r := l.apply(state.Encode(
					&groupstate.CreateGroup{Name: topic.Name(by), Spec: groupSpec("t"),
						By: by}))[0]; r.Status != apply.StatusOK {
					t.Fatal(i, r)
				}
			}

			settle := func(group topic.Name, id topic.GroupID, items ...groupstate.Settlement) apply.Result {
				return l.apply(state.Encode(&groupstate.Settle{Group: group, ID: id, By: "m", Items: items}))[0]
			}
			for i := range topic.Offset(most) {
				if r := settle("a", 1, c.one(2+2*i)); r.Status != apply.StatusOK {
					t.Fatalf("settlement %d: %+v", i, r)
				}
			}

			r := settle("a", 1, ack(0), c.one(900), c.one(2), c.one(902))
			if r.Status != apply.StatusLimit || r.Limit != apply.LimitGroupBytes || len(r.Offsets) != 2 ||
				r.Offsets[0] != 1 || r.Offsets[1] != 3 || !strings.Contains(r.Text, "limit reached") {
				t.Errorf("%+v", r)
			}
			if cur, _ := l.m.View().Cursor(1, part); cur.AckFloor != 1 || cur.Settled(900) ||
				cur.Attempt(900).Count != 0 {
				t.Errorf("the group knows %s", describeCursor(cur))
			}
			if r := settle("b", 2, c.one(900)); r.Status != apply.StatusOK {
				t.Errorf("another group: %+v", r)
			}

			if r := settle("a", 1, ack(1), ack(2), ack(3)); r.Status != apply.StatusOK {
				t.Errorf("what makes room: %+v", r)
			}
			if r := settle("a", 1, c.one(900)); r.Status != apply.StatusOK {
				t.Errorf("there is room again: %+v", r)
			}
		})
	}
}
