package kafka_test

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// After a change of leader, a member's request arrives at a follower. librdkafka would not repeat it elsewhere.
func TestFollowerChecksTheMemberThatFetchesOffsets(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		c, _ := start(t, 3, io.Discard)
		m := newConsumer(t, c, "app")
		m.Client = kafkatest.Dial(t, c.AwaitLeader(), "app")
		want(t, m.subscribe("", "orders"), 0)

		fetch := func(identity string, epoch int32) int16 {
			follower := connect(t, c.Followers()[0], identity, m.group)
			asked := []kmsg.OffsetFetchRequestGroup{{Group: m.group, MemberID: &m.id, MemberEpoch: epoch}}
			return do[*kmsg.OffsetFetchResponse](follower, &kmsg.OffsetFetchRequest{Groups: asked}).Groups[0].ErrorCode
		}

		want(t, fetch("app", m.generation), 0)
		want(t, fetch("app", m.generation+1), api.StaleMemberEpoch)
		want(t, fetch("ops", m.generation), api.UnknownMemberID)
	})
}

func TestUnconfirmedOffsetFetchMakesClientsAskAgain(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		// With this timeout, the read fails before the node misses its leader and closes the connection.
		c := brokertest.StartCluster(t, brokertest.Options{Nodes: 3, AllPorts: true, Memory: true,
			Change: func(o *node.Options) { o.Peers.Election = 5 * time.Second }})
		leader := c.AwaitLeader()
		follower := c.Followers()[0]
		m := connect(t, follower, "app", "billing")

		c.Peers.Hold(leader.ID, follower.ID)
		a := kafkatest.Do[*kmsg.OffsetFetchResponse](m.Client, &kmsg.OffsetFetchRequest{Version: 3, Group: m.group,
			Topics: []kmsg.OffsetFetchRequestTopic{{Topic: "orders", Partitions: []int32{0}}}})
		c.Peers.Release(leader.ID, follower.ID)

		// librdkafka acts on the first code, and aiokafka on the second.
		want(t, a.ErrorCode, api.CoordinatorLoadInProgress)
		want(t, len(a.Topics), 1)
		want(t, a.Topics[0].Partitions[0].ErrorCode, api.CoordinatorLoadInProgress)
	})
}
