package kafkagroup_test

import (
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkagroup"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

func TestUnchangedGroupComputesNothing(t *testing.T) {
	withTopic(t, func(f *fixture) {
		a, b := f.client("a", ""), f.regexClient("b", "t.*")
		f.run(4*time.Second, a, b)
		f.lookups.Store(0)

		f.createTopic("other", 1)
		f.run(10*time.Second, a, b)
		f.apply(state.Encode(&state.DeleteTopic{Name: "other"}))
		f.run(10*time.Second, a, b)

		if n := f.lookups.Load(); n != 0 {
			f.Errorf("the group has looked at its topic %d times, want 0", n)
		}
	})
}

func TestPartitionsOfLaterTopicsCountAgainstTheIdentity(t *testing.T) {
	// One identity gets half, which is enough for 1,000 partitions in one group, but not in two.
	withMemory(t, 80<<10, func(f *fixture) {
		f.setUp(6)
		a, b := f.client("a", ""), f.client("b", "")
		a.Names = []topic.Name{"later"}
		b.Names = a.Names
		joinSecond := func() error {
			_, err := f.ConsumerHeartbeat("second", b.ConsumerHeartbeat)
			return err
		}
		f.want(a.beat(), nil)
		f.want(joinSecond(), nil)

		f.createTopic("later", 1000)
		f.want(a.beat(), nil)
		a.wantUsing(1000)
		f.wantCode(joinSecond(), protocol.CodeLimit)

		// Neither the end of a term nor an empty group leaves a charge behind.
		f.failOver()
		f.want(a.beat(), nil)
		f.want(a.restartAt(kafkagroup.LeaveEpoch), nil)
		f.want(joinSecond(), nil)
	})
}

func TestTimeForAssignmentsCountsAgainstTheIdentity(t *testing.T) {
	withTopic(t, func(f *fixture) {
		f.createTopic("slow", 1)
		f.rightDelay.Store(int64(time.Second))
		costly := f.client("a", "")
		costly.Names = []topic.Name{"slow"}
		for _, name := range []topic.Name{"g1", "g2", "g3"} {
			_, err := f.ConsumerHeartbeat(name, costly.ConsumerHeartbeat)
			f.want(err, nil)
		}
		f.rightDelay.Store(0)

		same := f.client("b", "")
		f.want(same.beat(), nil)
		same.wantUsing(0)
		if f.postponed.Load() == 0 {
			f.Error("the wait was not counted")
		}

		stranger := f.client("c", "")
		stranger.Principal = "other"
		answer, err := f.ConsumerHeartbeat("other", stranger.ConsumerHeartbeat)
		if len(answer.Assignment) != 6 {
			f.Errorf("another identity got %v and %v, want 6 partitions", answer.Assignment, err)
		}

		f.run(4*time.Second, same)
		same.wantUsing(6)
	})
}

func TestNeighbourEndsNoRunningConsumer(t *testing.T) {
	withMemory(t, 80<<10, func(f *fixture) {
		f.setUp(6)
		f.createTopic("large", 1400)
		a := f.client("a", "")
		a.Names = []topic.Name{"large", "later"}
		f.want(a.beat(), nil)

		// The neighbour leaves less free than the consumer holds.
		f.createTopic("theirs", 800)
		neighbour := f.client("b", "")
		neighbour.Principal = "other"
		neighbour.Names = []topic.Name{"theirs"}
		_, err := f.ConsumerHeartbeat("other", neighbour.ConsumerHeartbeat)
		f.want(err, nil)

		f.createTopic("later", 1)
		f.want(a.beat(), nil)
		a.wantUsing(1401)
	})
}
