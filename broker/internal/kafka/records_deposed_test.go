package kafka_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// A schema registry reads to the end of its topic at the new leader, and then chooses the next ID. A write that its
// predecessor has sent to the old leader must not appear after that.
func TestDeposedLeaderForwardsNoOldBatch(t *testing.T) {
	suite.Need(t, suite.Check)
	inWorld(t, brokertest.Options{Nodes: 3}, func(t *testing.T, w *world) {
		old, followers := w.AwaitLeader(), w.Followers()
		busy, delayed := kafkatest.Dial(t, old, "app"), kafkatest.Dial(t, old, "app")
		successor := kafkatest.Dial(t, followers[0], "app")
		stale := plain(kmsg.Record{Value: []byte("stale")})
		want(t, produce(busy, "a", stale).ErrorCode|produce(delayed, "a", stale).ErrorCode, 0)

		for _, f := range followers {
			w.Peers.Hold(old.ID, f.ID)
			w.Peers.Hold(f.ID, old.ID)
		}

		// The first of these enter the old leader's log, and the others wait in its queue.
		for range 20 {
			must(t, busy.Send(produceRequest("a", stale)))
			synctest.Wait()
		}

		time.Sleep(5 * time.Second)
		latest := produce(successor, "a", plain(kmsg.Record{Value: []byte("latest")}))
		want(t, latest.ErrorCode, 0)

		for _, f := range followers {
			w.Peers.Release(old.ID, f.ID)
			w.Peers.Release(f.ID, old.ID)
		}
		time.Sleep(2 * time.Second)
		want(t, listOffset(successor, "a", -1).Offset, latest.BaseOffset+1)

		// This one stands for a request that the network has delayed, or that a frozen process reads late.
		want(t, produce(delayed, "a", stale).ErrorCode, api.NotLeaderOrFollower)
		wantClosed(t, delayed, time.Second)

		// A client that connects now has chosen this node on purpose, as for a partition with assigned replicas.
		want(t, produce(kafkatest.Dial(t, old, "app"), "a", stale).BaseOffset, latest.BaseOffset+1)
	})
}

// Producers write to a follower if it is an assigned replica, or has handed its leadership over.
func TestFollowerThatWasCutOffForwardsNoOldBatch(t *testing.T) {
	suite.Need(t, suite.Check)
	inWorld(t, brokertest.Options{Nodes: 3}, func(t *testing.T, w *world) {
		leader, follower := w.AwaitLeader(), w.Followers()[0]
		delayed := kafkatest.Dial(t, follower, "app")
		record := plain(kmsg.Record{})
		cutOff := func(d time.Duration) {
			w.Peers.Hold(leader.ID, follower.ID)
			time.Sleep(d)
			w.Peers.Release(leader.ID, follower.ID)
			time.Sleep(2 * time.Second)
		}

		// No client gives up within the time of an election.
		cutOff(3 * time.Second)
		want(t, produce(delayed, "a", record).ErrorCode, 0)

		cutOff(10 * time.Second)
		want(t, produce(delayed, "a", record).ErrorCode, api.NotLeaderOrFollower)
		wantClosed(t, delayed, time.Second)
		want(t, produce(kafkatest.Dial(t, follower, "app"), "a", record).BaseOffset, 1)
	})
}

func TestLeadershipTransferRefusesNoBatch(t *testing.T) {
	suite.Need(t, suite.Check)
	inWorld(t, brokertest.Options{Nodes: 3}, func(t *testing.T, w *world) {
		k := kafkatest.Dial(t, w.AwaitLeader(), "app")
		want(t, produce(k, "a", plain(kmsg.Record{})).ErrorCode, 0)
		want(t, admin.New(w.native).Cluster().TransferLeader(t.Context(), ""), nil)
		want(t, produce(k, "a", plain(kmsg.Record{})).ErrorCode, 0)
	})
}
