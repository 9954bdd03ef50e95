package group

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/broker/internal/authz"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// A group that is woken only by the changes that concern it, and now and then misses many, still knows its topics.
func TestGroupFollowsItsTopicsAndSleepsThroughOthers(t *testing.T) {
	m := state.New(apply.Limits{})
	random := rand.New(rand.NewPCG(1, 2))
	spec := &protocol.GroupSpec{Topics: []string{"*.t1", "a.t2"}}

	// toggle creates or removes a random topic, and returns its name.
	toggle := func() topic.Name {
		name := topic.Name(fmt.Sprintf("%c.t%d", 'a'+random.IntN(3), random.IntN(4)))
		cmd := state.Encode(&state.CreateTopic{Name: name})
		if _, exists := m.View().Topic(name); exists {
			cmd = state.Encode(&state.DeleteTopic{Name: name})
		}

		entry := state.AppendCommand(state.AppendEntryHeader(nil, 1), cmd)
		if err := m.Apply(m.View().Applied()+1, entry, new(apply.Effects)); err != nil {
			t.Fatal(err)
		}
		return name
	}

	var topics groupTopics
	topics.update(m.View(), spec)

	// The longest round has more changes than a view remembers.
	rounds := slices.Repeat([]int{1, 1, 1, 3, 20}, 20)
	for _, changes := range slices.Concat(rounds, []int{9000}, rounds) {
		before := m.View().Catalog()
		concerned := false
		for range changes {
			concerned = spec.Matches(toggle()) || concerned
		}

		slept := topics.skip(&authz.Change{Before: before, After: m.View()})
		if changes <= 3 && slept == concerned {
			t.Fatalf("%d changes concern the group: %v; it has slept: %v", changes, concerned, slept)
		}
		if !slept {
			topics.update(m.View(), spec)
		}

		got := slices.Concat(topics.partitionLists(m.View())...)
		if want := Partitions(m.View(), &groupstate.Group{Spec: *spec}); !slices.Equal(got, want) {
			t.Fatalf("after %d changes the group has the partitions %v, want %v", changes, got, want)
		}
	}
}
