package kafka_test

import (
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// A follower may not have heard of a new topic yet. It must ask the leader before it says that the topic is unknown.
func TestLaggingNodeCallsNoTopicUnknown(t *testing.T) {
	// With this timeout, the follower keeps its clients while it does not hear from the leader.
	patient := func(o *node.Options) { o.Peers.Election = 5 * time.Second }

	inWorld(t, brokertest.Options{Nodes: 3, Change: patient}, func(t *testing.T, w *world) {
		leader, follower := w.AwaitLeader(), w.Followers()[0]
		admin := leader.Dial(t, "ops")
		consumer := connect(t, follower, "app", "g")
		producer := w.producer("app", "p")
		producer.Client = kafkatest.Dial(t, follower, "app")

		createUnseen := func(name string, lag time.Duration) {
			w.Peers.Hold(leader.ID, follower.ID)
			timer := time.AfterFunc(lag, func() { w.Peers.Release(leader.ID, follower.ID) })
			t.Cleanup(func() { timer.Stop() })
			want(t, brokertest.Code(admin.Request(&protocol.TopicCreate{Name: name})), 0)
		}

		// Only the leader takes these requests, and the clients must learn that.
		createUnseen("committed", 100*time.Millisecond)
		want(t, consumer.commit("committed", 0, ""), api.NotCoordinator)
		want(t, consumer.commit("missing", 0, ""), api.UnknownTopicOrPartition)

		createUnseen("added", 100*time.Millisecond)
		want(t, producer.Add("added"), api.NotCoordinator)

		// A node that cannot ask sends the client elsewhere.
		createUnseen("unconfirmed", 6*time.Second)
		want(t, producer.Add("unconfirmed"), api.NotCoordinator)

		time.Sleep(10 * time.Second)
		createUnseen("unconfirmed-too", 6*time.Second)
		want(t, consumer.commit("unconfirmed-too", 0, ""), api.CoordinatorNotAvailable)
	})
}

// The follower hears its leader, but its own requests to that leader fail.
func TestMetadataIsLocalWhileTheLeaderDoesNotRespond(t *testing.T) {
	suite.Need(t, suite.Check)
	l := &links{conns: map[string][]net.Conn{}}
	inWorld(t, brokertest.Options{Nodes: 3, Change: l.install}, func(t *testing.T, w *world) {
		follower := w.Followers()[0]
		native := follower.Dial(t, "app")
		k := kafkatest.Dial(t, follower, "app")
		linearizable := &protocol.TopicGet{Name: "b", After: protocol.AfterLinearizable}
		want(t, brokertest.Code(native.Request(linearizable)), 0)

		l.isolate("from " + follower.PeerAddr())
		defer l.isolate("")
		want(t, brokertest.Code(native.Request(linearizable)), protocol.CodeNoQuorum)

		var names []string
		for _, found := range kafkatest.Do[*kmsg.MetadataResponse](k, &kmsg.MetadataRequest{Version: 9}).Topics {
			names = append(names, *found.Topic)
		}
		want(t, fmt.Sprint(names), "[a b]")
	})
}
