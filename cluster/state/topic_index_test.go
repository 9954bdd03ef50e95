package state_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Results of commands depend on these lists, so the index must find exactly what a walk finds, also after a restart.
func TestPatternsFindWhatAWalkFinds(t *testing.T) {
	l := newLog(t, apply.Limits{})
	for i := range 300 {
		name := topic.Name(fmt.Sprintf("%c.t%d.x.y.z%d", 'b'-i%2, i%7, i))
		l.want(apply.StatusOK, state.Encode(&state.CreateTopic{Name: name}))
		if i%11 == 0 {
			l.want(apply.StatusOK, state.Encode(&state.DeleteTopic{Name: name}))
		} else if i%13 == 0 {
			l.want(apply.StatusOK, state.Encode(&state.AlterTopic{Name: name, Spec: protocol.TopicSpec{Partitions: 2}}))
		}
	}

	for range 2 {
		for _, patterns := range [][]string{{">"}, {"*.t1.>"}, {"a.t2.>", "*.t2.x.*.*", "b.t3.>"}, {"*.*.x.>", "*.t1.>"},
			{"*.*.*.*.z5"}, {"*.t1"}, {"t1.>"}} {
			var got, want []*topicstate.Topic
			l.m.View().TopicsMatching(patterns, func(found *topicstate.Topic) bool {
				got = append(got, found)
				return true
			})

			for found := range l.m.View().StoredTopics {
				if (&protocol.GroupSpec{Topics: patterns}).Matches(found.Name) {
					want = append(want, found)
				}
			}

			if !slices.Equal(got, want) {
				t.Errorf("%v: got %d topics, want %d, by name and as they are now", patterns, len(got), len(want))
			}

			for i, last := range want {
				got = slices.Collect(func(yield func(*topicstate.Topic) bool) {
					l.m.View().TopicsMatchingAfter(patterns, string(last.Name), yield)
				})
				if !slices.Equal(got, want[i+1:]) {
					t.Errorf("%v after %s: got %d topics, want %d", patterns, last.Name, len(got), len(want)-i-1)
				}
			}
		}
		l.restart(apply.Limits{})
	}
}
