package kafka_test

import (
	"crypto/rand"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// joinWithEachProtocol makes the queue jobs with three jobs, and runs a test for each group protocol. join returns a
// new member, which has asked for no offset.
func joinWithEachProtocol(t *testing.T, nodes int, test func(t *testing.T, w *world, join func(group string) *member)) {
	for _, classic := range []bool{true, false} {
		inWorld(t, brokertest.Options{Nodes: nodes}, func(t *testing.T, w *world) {
			_, err := w.native.Topics().Create(t.Context(), "jobs", client.TopicSpec{Queue: true})
			want(t, err, nil)
			for range 3 {
				w.publish("jobs", "job")
			}

			test(t, w, func(group string) *member {
				m := connect(t, w.AwaitLeader(), "app", group)
				if classic {
					want(t, m.join("jobs", "a"), 0)
					return m
				}

				m.id = rand.Text()
				c := &consumer{member: m}
				want(t, c.subscribe("", "jobs", "a"), 0)
				c.settle(t)
				return m
			})
		})
	}
}

func TestMemberThatNeverAskedCannotCommitPastJobs(t *testing.T) {
	joinWithEachProtocol(t, 1, func(t *testing.T, w *world, join func(string) *member) {
		m := join("g")
		p := w.producer("app", "p")
		stage := func(offset int64) int16 {
			return kafkatest.Do[*kmsg.TxnOffsetCommitResponse](p.Client, &kmsg.TxnOffsetCommitRequest{Version: 5,
				TransactionalID: p.ID, ProducerID: p.Producer, ProducerEpoch: p.Epoch, Group: m.group, MemberID: m.id,
				Generation: m.generation, Topics: []kmsg.TxnOffsetCommitRequestTopic{{Topic: "jobs",
					Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: offset}}}},
			}).Topics[0].Partitions[0].ErrorCode
		}

		// It does not help that another identity has asked, or that this one has asked about another group.
		want(t, connect(t, w.AwaitLeader(), "ops", "g").offsets("jobs"), "jobs=0")
		want(t, connect(t, w.AwaitLeader(), "app", "other").offsets("jobs"), "jobs=0")
		want(t, m.commit("jobs", 3, ""), api.PolicyViolation)
		want(t, stage(3), api.PolicyViolation)

		// These commits delete nothing.
		want(t, m.commit("jobs", 0, ""), 0)
		want(t, m.commit("a", 3, ""), 0)

		// Any connection of the identity may ask, and the member may then seek.
		want(t, connect(t, w.AwaitLeader(), "app", "g").offsets("jobs"), "jobs=0")
		want(t, m.commit("jobs", 2, ""), 0)
		want(t, stage(3), 0)

		// It may also ask before it joins.
		want(t, join("other").commit("jobs", 3, ""), 0)
	})
}

func TestOnlyMembersOfAnEarlierLeaderNeedNotAsk(t *testing.T) {
	suite.Need(t, suite.Check)
	joinWithEachProtocol(t, 3, func(t *testing.T, w *world, join func(string) *member) {
		m := join("g")
		want(t, m.offsets("jobs"), "jobs=0")
		for _, follower := range w.Followers() {
			want(t, connect(t, follower, "app", "late").offsets("jobs"), "jobs=0")
		}

		want(t, admin.New(w.native).Cluster().TransferLeader(t.Context(), ""), nil)
		time.Sleep(time.Second)
		m.Client = kafkatest.Dial(t, w.AwaitLeader(), "app")
		want(t, m.commit("jobs", 1, ""), 0)
		want(t, join("late").commit("jobs", 3, ""), api.PolicyViolation)

		// Its successor may repeat the group's offset, but not go beyond it.
		want(t, m.leave(), 0)
		m = join("g")
		want(t, m.commit("jobs", 1, ""), 0)
		want(t, m.commit("jobs", 2, ""), api.PolicyViolation)
	})
}

func TestCommitsThatNeedNoRequestForTheirTopic(t *testing.T) {
	joinWithEachProtocol(t, 1, func(t *testing.T, w *world, join func(string) *member) {
		// A tool that resets offsets is no member.
		tool := connect(t, w.AwaitLeader(), "app", "reset")
		want(t, tool.commit("jobs", 3, ""), 0)

		// One request for all topics of several groups counts for each group.
		kafkatest.Do[*kmsg.OffsetFetchResponse](tool.Client, &kmsg.OffsetFetchRequest{Version: 8,
			Groups: []kmsg.OffsetFetchRequestGroup{{Group: "first"}, {Group: "second"}}})
		want(t, join("first").commit("jobs", 3, ""), 0)
		want(t, join("second").commit("jobs", 3, ""), 0)

		// A member that the group has lost must learn that, so that it joins again.
		m := join("g")
		m.id = "gone"
		want(t, m.commit("jobs", 3, ""), api.UnknownMemberID)
	})
}

// kafka_exporter lists the groups, and then asks each of them for every partition of every topic.
func TestMonitorSeesOnlyCommittedOffsets(t *testing.T) {
	joinWithEachProtocol(t, 1, func(t *testing.T, w *world, join func(string) *member) {
		w.Leader().SetPolicy(t, `
bindings:
  - identity: "spiffe://test.example/client/{name}"
    allow: [{verbs: [describe], topics: [">"], groups: [">"]}]
  - identity: spiffe://test.example/client/app
    allow: [{verbs: [subscribe, consume], topics: [">"], groups: [">"]}]
  - identity: spiffe://test.example/client/ops
    allow: [{verbs: [subscribe, consume, manage], topics: [">"], groups: [">"]}, {verbs: [admin]}]`)

		ask := func(identity, group string) string { return connect(t, w.Leader(), identity, group).offsets("jobs") }
		listAndAsk := func(identity, group string) string {
			m := connect(t, w.Leader(), identity, group)
			m.list()
			return m.offsets("jobs")
		}

		want(t, connect(t, w.Leader(), "app", "unrelated").commit("a", 0, ""), 0)
		worker := join("workers")

		for _, group := range []string{"unrelated", "workers"} {
			want(t, ask("monitor", group), "jobs=-1")
			want(t, listAndAsk("ops", group), "jobs=-1")
		}
		want(t, ask("monitor", "missing"), "jobs=-1")
		want(t, listAndAsk("app", "unrelated"), "jobs=-1")

		// Consumers start at the first job, also with assign(), and also if their client has listed the groups.
		want(t, ask("app", "unrelated"), "jobs=0")
		want(t, listAndAsk("app", "workers"), "jobs=0")
		want(t, listAndAsk("app", "missing"), "jobs=0")

		// Only a consumer is moved past deleted jobs.
		want(t, worker.commit("jobs", 1, ""), 0)
		_, err := w.native.Topics().Purge(t.Context(), "jobs")
		want(t, err, nil)
		want(t, ask("monitor", "workers"), "jobs=1")
		want(t, worker.offsets("jobs"), "jobs=3")
	})
}

func TestConsumerTakenForMonitorCannotCommitPastJobs(t *testing.T) {
	joinWithEachProtocol(t, 1, func(t *testing.T, w *world, _ func(string) *member) {
		m := connect(t, w.Leader(), "app", "assigned")
		want(t, m.commit("a", 0, ""), 0)
		m.list()
		want(t, m.offsets("jobs"), "jobs=-1")

		atEnd := isolatedFetch("jobs", 3, 0)
		kafkatest.Do[*kmsg.FetchResponse](kafkatest.Dial(t, w.Leader(), "app"), atEnd)
		want(t, m.commit("jobs", 3, ""), api.UnknownMemberID)

		// What another instance reads says nothing about this one.
		kafkatest.Do[*kmsg.FetchResponse](kafkatest.Dial(t, w.Leader(), "app"), isolatedFetch("jobs", 0, 0))
		want(t, m.commit("jobs", 3, ""), api.UnknownMemberID)
	})
}
