package kafkagroup_test

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkagroup"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// take lets the only member of a classic group assign a partition of each topic to itself. Then a second passes.
func (c *consumer) take(names ...string) {
	c.f.Helper()

	var assignment kmsg.ConsumerMemberAssignment
	for _, name := range names {
		assignment.Topics = append(assignment.Topics, kmsg.ConsumerMemberAssignmentTopic{Topic: name, Partitions: []int32{0}})
	}

	c.f.want(c.join(), nil)
	request := kafkagroup.Sync{MemberRef: c.ref(), Assignments: map[string][]byte{c.ID: assignment.AppendTo(nil)}}
	_, err := c.f.Sync(c.f.Context(), "g", request)
	c.f.want(err, nil)
	c.f.pass(time.Second)
}

func TestClassicMemberOfAReplacedTopicStartsAnew(t *testing.T) {
	nothing := func(*consumer) {}
	cases := map[string]struct {
		whileMissing func(*consumer)
		request      func(*consumer) error
	}{
		"commit":                  {nothing, (*consumer).commit},
		"heartbeat":               {nothing, (*consumer).heartbeat},
		"join":                    {nothing, (*consumer).join},
		"rebalance while missing": {func(c *consumer) { c.take("t") }, (*consumer).commit},
		"failover while missing":  {func(c *consumer) { c.f.failOver() }, (*consumer).commit},
		"failover afterwards": {nothing, func(c *consumer) error {
			c.f.failOver()
			return c.commit()
		}},
	}

	for name, test := range cases {
		t.Run(name, func(t *testing.T) {
			withTopic(t, func(f *fixture) {
				c := f.consumer("", "range")
				c.take("t")

				f.apply(state.Encode(&state.DeleteTopic{Name: "t"}))
				test.whileMissing(c)
				f.createTopic("t", 1)
				f.want(test.request(c), kafkagroup.ErrUnknownMember)

				c.ID = ""
				c.take("t")
				f.failOver()
				f.want(c.commit(), nil)
			})
		})
	}
}

func TestNewLeaderNoticesATopicThatWasReplacedDuringAWrite(t *testing.T) {
	withTopic(t, func(f *fixture) {
		c := f.consumer("", "range")
		c.take("t")

		replace := func() {
			f.apply(state.Encode(&state.DeleteTopic{Name: "t"}))
			f.createTopic("t", 1)
		}
		f.replica.overtake.Store(&replace)
		c.take("t")

		f.failOver()
		f.want(c.commit(), kafkagroup.ErrUnknownMember)
	})
}

func TestClassicMemberStartsAnewIfAnOlderTopicIsRestored(t *testing.T) {
	withTopic(t, func(f *fixture) {
		older, _ := f.replica.View().Topic("t")
		f.apply(state.Encode(&state.DeleteTopic{Name: "t"}))
		f.pass(time.Second)
		f.createTopic("t", 1)

		c := f.consumer("", "range")
		c.take("t")
		f.apply(state.Encode(&state.DeleteTopic{Name: "t"}))
		f.want(c.heartbeat(), nil)

		f.restore(older)
		f.want(c.commit(), kafkagroup.ErrUnknownMember)

		c.ID = ""
		c.take("t")
		f.createTopic("other", 1)
		f.want(c.commit(), nil)
	})
}

// restore brings a removed topic back, with one empty partition.
func (f *fixture) restore(t *topicstate.Topic) {
	f.apply(state.Encode(&state.BeginImport{Name: t.Name, CreatedMs: t.CreatedMs, Ranges: []topic.OffsetRange{{}}}))
	f.apply(state.Encode(&state.EndImport{ID: f.replica.View().Import(t.Name).ID,
		Terms: groupstate.ImportTerms{AllowOthers: true}}))
}

func TestClassicMemberOutlastsRestoredLateAndForbiddenTopics(t *testing.T) {
	withTopic(t, func(f *fixture) {
		f.createTopic("secret", 1)
		c := f.consumer("", "range")
		c.take("t", "late", "secret")
		c.take("t", "late", "secret")

		old, _ := f.replica.View().Topic("t")
		f.apply(state.Encode(&state.DeleteTopic{Name: "t"}))
		f.want(c.heartbeat(), nil)

		f.restore(old)
		f.want(c.commit(), nil)

		f.createTopic("late", 1)
		f.want(c.commit(), nil)

		f.denied.Store(topic.Name("secret"), true)
		f.apply(state.Encode(&state.DeleteTopic{Name: "secret"}))
		f.createTopic("secret", 1)
		f.want(c.commit(), nil)
	})
}

func TestNewLeaderDistrustsATopicThatWasRestoredUnseen(t *testing.T) {
	for _, restoresFirst := range []bool{true, false} {
		withTopic(t, func(f *fixture) {
			older, _ := f.replica.View().Topic("t")
			f.apply(state.Encode(&state.DeleteTopic{Name: "t"}))
			f.pass(time.Second)
			f.createTopic("t", 1)

			c := f.consumer("", "range")
			c.take("t")
			f.apply(state.Encode(&state.DeleteTopic{Name: "t"}))

			if restoresFirst {
				f.restore(older)
				f.failOver()
			} else {
				f.failOver()
				f.want(c.heartbeat(), nil)
				f.restore(older)
			}
			f.want(c.commit(), kafkagroup.ErrUnknownMember)

			c.ID = ""
			c.take("t")
			f.want(c.commit(), nil)
		})
	}
}
