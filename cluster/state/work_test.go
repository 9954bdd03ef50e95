package state_test

import (
	"encoding/binary"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// allocations counts the allocations of do. Each lookup of a missing cursor has one, so they measure work, but unlike
// time they do not depend on the machine.
func allocations(do func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	do()
	runtime.ReadMemStats(&after)
	return after.Mallocs - before.Mallocs
}

// Groups without cursors cost their creator almost nothing, so no command may visit them in each partition.
func TestWorkIsNotGroupsTimesPartitions(t *testing.T) {
	const groups, partitions = 200, 500
	l := newLog(t, apply.Limits{})
	l.want(apply.StatusOK, finalize)
	l.create("letters", partitions)
	l.create("plain", partitions)
	l.want(apply.StatusOK, state.Encode(
		&state.CreateTopic{Name: "q", Spec: protocol.TopicSpec{Queue: true, Protected: true, Partitions: partitions}}))

	q, _ := l.m.View().Topic("q")
	spec := protocol.GroupSpec{Topics: []string{"q", "plain"}, DeadLetter: "letters"}
	rights := groupstate.QueueRights{Seen: l.m.View().Applied(),
		Queues: []groupstate.QueueRight{{Queue: q.Incarnation, Consumes: true}}}
	for i := range groups {
		l.apply(state.Encode(&groupstate.CreateAttachedGroup{Rights: rights,
			Name: topic.Name(fmt.Sprint("g", i)), Spec: spec, By: "p"}))
	}
	if got := len(l.m.View().Queue(q).Groups()); got != groups {
		t.Fatalf("%d groups are attached, want %d", got, groups)
	}

	command := func(cmd []byte) func() {
		return func() {
			if r := l.apply(cmd)[0]; r.Status != apply.StatusOK {
				t.Fatalf("got %+v", r)
			}
		}
	}

	for _, c := range []struct {
		name string
		do   func()
	}{
		{"making a queue", command(state.Encode(&state.AlterTopic{Name: "plain", Spec: protocol.TopicSpec{Queue: true}}))},
		{"purging the dead-letter topic", command(state.Encode(&state.PurgeTopic{Name: "letters"}))},
		{"removing the dead-letter topic", command(state.Encode(&state.DeleteTopic{Name: "letters"}))},
		{"a round of retention", func() {
			queue := l.m.View().Queue(q)
			for _, id := range queue.Partitions {
				queue.Needed(id)
			}
		}},
	} {
		if got := allocations(c.do); got > groups*partitions/10 {
			t.Errorf("%s takes %d allocations, for %d groups and %d partitions", c.name, got, groups, partitions)
		}
	}
}

func TestReadingATrimmedCursorIsCheap(t *testing.T) {
	l := newLog(t, apply.Limits{})
	id := l.create("t", 1)[0]
	l.want(apply.StatusOK, publish(id, "p", 1, 0, 0, 3))
	l.want(apply.StatusOK, state.Encode(&groupstate.CreateGroup{Name: "g", Spec: groupSpec("t")}))
	l.want(apply.StatusOK, state.Encode(&groupstate.Settle{Group: "g", ID: 1,
		Items: []groupstate.Settlement{{Op: groupstate.SettleAck, Partition: id, Offset: 2, Count: 1}}}))
	l.want(apply.StatusOK, state.Encode(&state.Trim{Offsets: []topicstate.LowOffset{{Partition: id, Low: 1}}}))

	if got := testing.AllocsPerRun(3, func() { l.m.View().Cursor(1, id) }); got > 50 {
		t.Errorf("reading the cursor takes %v allocations", got)
	}
}

// subscriptionOf returns a classic member of a Kafka group that names some topics.
func subscriptionOf(names []string) groupstate.KafkaMember {
	metadata := binary.BigEndian.AppendUint32([]byte{0, 0}, uint32(len(names)))
	for _, name := range names {
		metadata = binary.BigEndian.AppendUint16(metadata, uint16(len(name)))
		metadata = append(metadata, name...)
	}

	return groupstate.KafkaMember{ID: "m", Principal: "p",
		Protocols: []groupstate.KafkaProtocol{{Name: "range", Metadata: metadata}}}
}

func TestInvalidNamesOfAKafkaMemberAreCheap(t *testing.T) {
	member := subscriptionOf(slices.Repeat([]string{"#"}, 1000))
	if got := testing.AllocsPerRun(3, func() {
		_ = slices.Collect(
			member.Topics(groupstate.ConsumerProtocol))
	}); got > 50 {
		t.Errorf("reading the subscription takes %v allocations", got)
	}
}

func TestAnEmptyKafkaGroupRemembersItsFirstTopics(t *testing.T) {
	var names []string
	for i := range 3 * field.PositionsMax {
		names = append(names, fmt.Sprintf("t%05d", i*7%(3*field.PositionsMax)))
	}

	l := newLog(t, apply.Limits{})
	l.want(apply.StatusOK, finalize)
	for _, members := range [][]groupstate.KafkaMember{{subscriptionOf(slices.Concat(names, names))}, nil} {
		l.want(apply.StatusOK, state.Encode(&groupstate.SetGeneration{Group: "g", By: "p",
			Generation: 1, ProtocolType: groupstate.ConsumerProtocol,
			Members: members}))
	}

	for name, want := range map[topic.Name]int{"t00000": 1, "t05001": 1, "t09999": 1, "t10000": 0, "t29999": 0} {
		if got := len(l.m.View().MatchingGroups(name)); got != want {
			t.Errorf("%d groups match %s, want %d", got, name, want)
		}
	}
}

// BenchmarkCostlyGroups measures how long the commands of one group hold the state machine, beside as many topics as
// one identity may have. Each pattern differs from each name only at its end.
func BenchmarkCostlyGroups(b *testing.B) {
	const topics = 50_000
	dots := strings.Repeat(".", 240)
	stars := strings.Repeat(".*", topic.SetDepth-1)

	for _, c := range []struct{ name, topics, patterns string }{
		{"long-names", "a.." + dots + "t%d", "a.*." + dots + "x%d"},
		{"most-wildcards", "a" + strings.Repeat(".s", topic.SetDepth-1) + dots[30:] + "t%d", "a" + stars + dots[30:] + "x%d"},
	} {
		l := newLog(b, apply.Limits{})
		l.want(apply.StatusOK, finalize)
		l.want(apply.StatusOK, createQueue)
		for i := range topics {
			l.create(fmt.Sprintf(c.topics, i), 1)
		}

		spec := protocol.GroupSpec{}
		for i := range 64 {
			spec.Topics = append(spec.Topics, fmt.Sprintf(c.patterns, i))
		}

		// An entry with two commands is not tried first, so only Apply is measured.
		create := state.Encode(&groupstate.CreateGroup{Name: "g", Spec: spec, Start: groupstate.StartAtEnd})
		remove := state.Encode(&groupstate.DeleteGroup{Name: "g"})
		b.Run(c.name, func(b *testing.B) {
			for b.Loop() {
				if r := l.apply(create, remove); !r[0].Created {
					b.Fatalf("got %+v", r)
				}
			}
		})
	}
}

// BenchmarkLeavingKafkaGroup measures how long the state machine takes to store a group with as many topic names as
// brokers allow, and then to store that it is empty. Each name displaces another one among those that it remembers.
func BenchmarkLeavingKafkaGroup(b *testing.B) {
	const count, block = 400_000, 10_000
	names := make([]string, count)
	for i := range names {
		names[i] = fmt.Sprintf("%02d.%04d", (count-i-1)/block, i*7919%block)
	}

	generation := func(members ...groupstate.KafkaMember) []byte {
		return state.Encode(&groupstate.SetGeneration{Group: "g", By: "p",
			Generation: 1, ProtocolType: groupstate.ConsumerProtocol,
			Members: members})
	}
	join, leave := generation(subscriptionOf(names)), generation()

	l := newLog(b, apply.Limits{})
	l.want(apply.StatusOK, finalize)
	for b.Loop() {
		if r := l.apply(join, leave); r[1].Status != apply.StatusOK {
			b.Fatalf("got %+v", r)
		}
	}
}

// The end of an import looks for its topic in the members of all groups.
func TestFindingATopicInKafkaMembersIsCheap(t *testing.T) {
	l := newLog(t, apply.Limits{})
	l.want(apply.StatusOK, finalize)

	members := []groupstate.KafkaMember{subscriptionOf(append(slices.Repeat([]string{"other"}, 1000), "wanted"))}
	l.want(apply.StatusOK, state.Encode(&groupstate.SetGeneration{Group: "g", By: "p",
		Generation: 1, ProtocolType: groupstate.ConsumerProtocol,
		Members: members}))

	var groups []topic.Name
	got := testing.AllocsPerRun(3, func() { groups = l.m.View().MatchingGroups("wanted") })
	if got > 50 || len(groups) != 1 {
		t.Errorf("found the groups %v with %v allocations, want g with few", groups, got)
	}
}
