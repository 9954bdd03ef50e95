package integration

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkagroup"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const greedyIdentity = "spiffe://test.example/client/greedy"

func TestSlowExpressionsHoldUpOnlyOneIdentity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const policy = `
bindings:
  - {identity: "spiffe://test.example/client/{name}", allow: [{verbs: [publish, manage, import], topics: [">"]}]}
  - {identity: spiffe://test.example/client/ops, allow: [{verbs: [admin]}]}
auto_create: [{topics: ">", queue: true}]`
		n := brokertest.Start(t, brokertest.Options{Memory: true, Policy: policy})

		// Holding the lock stands for a request that is matching slow expressions.
		account, _ := sessionNode(n.Broker).Accounts.Connect(greedyIdentity)
		account.Matching.TryAcquire(1)

		var requests sync.WaitGroup
		for _, name := range []string{"greedy", "modest"} {
			_, err := n.Cluster.Native(name).Publish(t.Context(), name, client.Record{})
			if err != nil {
				t.Fatal(err)
			}

			for _, request := range []protocol.Message{
				&protocol.TopicPreview{Name: name},
				&protocol.TopicCreate{Name: name + ".jobs", Spec: protocol.TopicSpec{Queue: true}},
				&protocol.ImportPlan{Name: name + ".copy"},
			} {
				conn := n.Dial(t, name)
				requests.Go(func() {
					began := time.Now()
					conn.Request(request)

					waited := time.Since(began) > time.Second
					if waited != (name == "greedy") {
						t.Errorf("%v of %s has waited: %t", request.Kind(), name, waited)
					}
				})
			}
		}

		const twoRounds = 4 * time.Second
		time.Sleep(twoRounds)
		view := n.Replica.View()
		if !view.AwaitsReview("greedy") || view.AwaitsReview("modest") {
			t.Error("want only the queue of the busy identity to await its review")
		}

		account.Matching.Release(1)
		requests.Wait()
		time.Sleep(twoRounds)
		for queue := range n.Replica.View().UnreviewedQueues() {
			t.Errorf("%s still awaits its review", queue)
		}
	})
}

func TestRequestsAboutASlowKafkaGroupLeaveRoomForOthers(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		const questionsMax = 64
		c := brokertest.StartCluster(t, brokertest.Options{Memory: true, Nodes: 3})
		coordinator := sessionNode(c.AwaitLeader().Broker).KafkaGroups
		follower := c.Followers()[0]

		// The loop of the slow group stays in its callback, as it would in a long assignment.
		var work sync.WaitGroup
		stalled, resume := context.WithCancel(t.Context())
		for name, created := range map[topic.Name]func(){"quick": func() {}, "slow": func() { <-stalled.Done() }} {
			join := kafkagroup.ConsumerHeartbeat{SessionTimeout: time.Minute, Created: created}
			join.Principal = greedyIdentity
			work.Go(func() { _, _ = coordinator.ConsumerHeartbeat(name, join) }) // A failure shows as a missing group.
		}
		time.Sleep(time.Second)

		modest := follower.Dial(t, "modest")
		wantState := func(when, want string) {
			synctest.Wait()
			answer := modest.Request(&protocol.GroupGet{Name: "quick"}).(*protocol.ConsumerGroup)
			if got := answer.Info.KafkaInfo.State; got != want {
				t.Errorf("%s: the state is %q, want %q", when, got, want)
			}
		}
		wantState("at first", "Stable")

		for range questionsMax {
			conn := follower.Dial(t, "greedy")
			work.Go(func() { conn.Request(&protocol.GroupGet{Name: "slow"}) })
		}
		wantState("while one identity asks much", "Stable")

		for range questionsMax {
			work.Go(func() { sessionNode(follower.Broker).Groups.KafkaStatus(t.Context(), "slow") })
		}
		wantState("at the limit of the node", "")

		resume()
		work.Wait()
		wantState("afterwards", "Stable")
	})
}

func TestSearchesOfAnIdentityTakeTurns(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		n := brokertest.Start(t, brokertest.Options{Memory: true})
		spec := protocol.GroupSpec{Topics: []string{"*.x"}}
		for _, name := range []string{"g", "old-greedy", "old-modest"} {
			mustSucceed(t, n.Dial(t, "admin"), &protocol.GroupCreate{Name: name, Spec: spec})
		}

		// Holding the lock stands for a request that is searching very many topics.
		account, _ := sessionNode(n.Broker).Accounts.Connect(greedyIdentity)
		account.Searching.TryAcquire(1)
		release := sync.OnceFunc(func() { account.Searching.Release(1) })
		defer release() // After a failure, the node could not stop otherwise.

		var requests sync.WaitGroup
		for _, name := range []string{"greedy", "modest"} {
			for _, request := range []protocol.Message{
				&protocol.GroupCreate{Name: name, Spec: spec},
				&protocol.GroupDelete{Name: "old-" + name},
				&protocol.GroupGet{Name: "g"},
				&protocol.GroupList{Lag: true},
				&protocol.GroupAlter{Name: "g", Spec: protocol.GroupSpec{MaxDeliver: 3}},
				&protocol.GroupReset{Name: "g", Start: protocol.StartEarliest},
				&protocol.Subscribe{Sub: 1, Patterns: spec.Topics},
				&protocol.Consume{Sub: 1, Group: "g", Member: [16]byte{name[0]}, Window: 1},
			} {
				conn := n.Dial(t, name)
				requests.Go(func() {
					began := time.Now()
					answer := conn.Request(request)

					waited := time.Since(began) > time.Second
					if waited != (name == "greedy") {
						t.Errorf("%v of %s has waited: %t; its answer is %+v", request.Kind(), name, waited, answer)
					}
				})
			}
		}

		// A cheap command needs no turn.
		mustSucceed(t, n.Dial(t, "greedy"), &protocol.TopicCreate{Name: "cheap"})

		time.Sleep(2 * time.Second)
		release()
		requests.Wait()
	})
}

// The members of a Kafka group can name many topics, so the requests that look at these names are searches, too.
func TestRequestsAboutKafkaMembersTakeTurns(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		n := brokertest.Start(t, brokertest.Options{Memory: true, AllPorts: true})
		member := kafkatest.Dial(t, n, "greedy")
		kafkatest.Do[*kmsg.ConsumerGroupHeartbeatResponse](member, kafkatest.JoiningHeartbeat("new", "m", "", "t"))

		join := kafkatest.ClassicJoin("classic", "t")
		joined := kafkatest.Do[*kmsg.JoinGroupResponse](member, join)
		syncing := &kmsg.SyncGroupRequest{Group: "classic", MemberID: joined.MemberID, Generation: joined.Generation}
		if answer := kafkatest.Do[*kmsg.SyncGroupResponse](member, syncing); answer.ErrorCode != 0 {
			t.Fatalf("the sync has failed: %+v", answer)
		}

		account, _ := sessionNode(n.Broker).Accounts.Connect(greedyIdentity)
		account.Searching.TryAcquire(1)

		var requests sync.WaitGroup
		wantTurn := func(kind, name string, request func()) {
			requests.Go(func() {
				began := time.Now()
				request()

				waited := time.Since(began) > time.Second
				if waited != (name == "greedy") {
					t.Errorf("%s of %s has waited: %t", kind, name, waited)
				}
			})
		}

		for _, name := range []string{"greedy", "modest"} {
			// The first of two steps is answered at once.
			firstStep := kafkatest.ClassicJoin(name, "t")
			firstStep.Version = 4

			for _, request := range []kmsg.Request{
				firstStep,
				syncing,
				&kmsg.OffsetDeleteRequest{Group: "classic"},
				&kmsg.DescribeGroupsRequest{Groups: []string{"classic"}},
				&kmsg.ConsumerGroupDescribeRequest{Groups: []string{"new"}},
			} {
				conn := kafkatest.Dial(t, n, name)
				wantTurn(kmsg.NameForKey(request.Key()), name, func() { kafkatest.Do[kmsg.Response](conn, request) })
			}

			conn := n.Dial(t, name)
			wantTurn("GROUP_GET", name, func() { conn.Request(&protocol.GroupGet{Name: "classic"}) })
		}

		time.Sleep(2 * time.Second)
		account.Searching.Release(1)
		requests.Wait()
	})
}
