package integration

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// In queuePolicy, everybody may manage and join the groups "g.>". They differ in their rights on the queue.
const queuePolicy = `
bindings:
  - identity: "spiffe://test.example/client/*"
    allow: [{verbs: [manage, publish], topics: ["g.>"]}, {verbs: [consume], topics: ["g.>"], groups: ["g.>"]}]
  - identity: spiffe://test.example/client/admin
    allow: [{verbs: [admin, observe]}, {verbs: [publish, subscribe, manage], topics: [">"]}]
  - {identity: spiffe://test.example/client/worker, allow: [{verbs: [subscribe, consume], topics: [secret]}]}
  - {identity: spiffe://test.example/client/subscriber, allow: [{verbs: [subscribe], topics: [secret]}]}
  - {identity: spiffe://test.example/client/monitor, allow: [{verbs: [describe], topics: [secret]}]}
auto_create:
  - {topics: secret, queue: true}
`

// Kafka's answers to a commit, as kafkaCodes prints them.
const (
	committed        = "[]"
	commitOutOfRange = "[1]"
	commitElsewhere  = "[16]"
	commitNoMember   = "[25]"
	commitDenied     = "[29]"
)

// queueTest has three nodes, and at some time the queue "secret". Native clients use a follower.
type queueTest struct {
	*testing.T
	cluster *brokertest.Cluster
}

func withQueue(t *testing.T, version format.ClusterVersion, test func(q queueTest)) {
	synctest.Test(t, func(t *testing.T) {
		o := brokertest.Options{Nodes: 3, Memory: true, AllPorts: true, Policy: queuePolicy}
		o.Change = func(o *node.Options) { *brokertest.Field[format.ClusterVersion](o.Peers, "versionMax") = version }

		cluster := brokertest.StartCluster(t, o)
		if got := cluster.AwaitLeader().Replica.View().ClusterVersion(); got != version {
			t.Fatalf("the cluster has version %d, want %d", got, version)
		}
		test(queueTest{t, cluster})
	})
}

func (q queueTest) as(name string) *client.Client { return dial(q, q.cluster.Followers()[0], name) }

func (q queueTest) must(_ any, err error) {
	q.Helper()
	if err != nil {
		q.Fatal(err)
	}
}

func (q queueTest) denied(_ any, err error) {
	q.Helper()
	if !errors.Is(err, client.ErrDenied) {
		q.Errorf("got %v, want a denial", err)
	}
}

func (q queueTest) publish(count int) {
	admin := q.as("admin")
	for range count {
		q.must(admin.Publish(q.Context(), "secret", client.Record{}))
	}
}

func (q queueTest) createGroup(by, name string) {
	q.must(q.as(by).Groups().Create(q.Context(), name, client.GroupSpec{Topics: []string{">"}}, client.Earliest()))
}

// createOwnTopic gives the stranger a topic, so that its wildcards pass over the queue.
func (q queueTest) createOwnTopic() {
	q.must(q.as("stranger").Topics().Create(q.Context(), "g.topic", client.TopicSpec{}))
}

// work joins a group as the worker, and acknowledges some records.
func (q queueTest) work(group string, count int) {
	ctx, cancel := context.WithTimeout(q.Context(), time.Minute)
	defer cancel()

	consumer, err := q.as("worker").OpenConsumer(ctx, group, client.ConsumeOptions{})
	q.must(nil, err)
	for range count {
		delivery, err := consumer.Next(ctx)
		q.must(nil, err)
		delivery.Ack()
	}
	q.must(nil, consumer.Close())
}

func (q queueTest) commit(by, group string, offset int64, want string) {
	q.Helper()
	q.commitOn(kafkatest.Dial(q, q.cluster.Leader(), by), group, offset, want)
}

func (q queueTest) askOffset(conn *kafkatest.Client, group string) {
	kafkatest.Do[kmsg.Response](conn, &kmsg.OffsetFetchRequest{Version: 2, Group: group,
		Topics: []kmsg.OffsetFetchRequestTopic{{Topic: "secret", Partitions: []int32{0}}}})
}

// fetchFrom reads the queue on a connection of its own, as Kafka's clients do.
func (q queueTest) fetchFrom(by string, offset int64) {
	partitions := []kmsg.FetchRequestTopicPartition{{FetchOffset: offset, PartitionMaxBytes: 1 << 20}}
	kafkatest.Do[kmsg.Response](kafkatest.Dial(q, q.cluster.Leader(), by), &kmsg.FetchRequest{Version: 4,
		MaxBytes: 1 << 20, Topics: []kmsg.FetchRequestTopic{{Topic: "secret", Partitions: partitions}}})
}

func (q queueTest) commitOn(conn *kafkatest.Client, group string, offset int64, want string) {
	q.Helper()
	answer := kafkatest.Do[kmsg.Response](conn,
		&kmsg.OffsetCommitRequest{Version: 2, Group: group, Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{
			{Topic: "secret", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: offset}}}}})

	if got := fmt.Sprint(kafkaCodes(answer)); got != want {
		q.Errorf("%s commits %d: got the codes %s, want %s", group, offset, got, want)
	}
}

// joinAndLeave is a Kafka consumer that ends before its first commit.
func (q queueTest) joinAndLeave(by, group string) { q.joinAndLeaveTopic(by, group, "secret") }

func (q queueTest) joinAndLeaveTopic(by, group, topic string) {
	k := kafkatest.Dial(q, q.cluster.Leader(), by)
	subscription := kmsg.ConsumerMemberMetadata{Topics: []string{topic}}

	member := kafkatest.Do[*kmsg.JoinGroupResponse](k, &kmsg.JoinGroupRequest{Version: 3, Group: group,
		ProtocolType: "consumer", SessionTimeoutMillis: 60_000, RebalanceTimeoutMillis: 60_000,
		Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: subscription.AppendTo(nil)}}})
	kafkatest.Do[kmsg.Response](k,
		&kmsg.SyncGroupRequest{Group: group, Generation: member.Generation, MemberID: member.MemberID})
	kafkatest.Do[kmsg.Response](k, &kmsg.LeaveGroupRequest{Group: group, MemberID: member.MemberID})
}

// keeps gives the queue time to delete, and counts what is left.
func (q queueTest) keeps(want int64) {
	q.Helper()
	time.Sleep(25 * time.Second)

	info, err := q.as("admin").Topics().Get(q.Context(), "secret")
	if err != nil || info.Records != want {
		q.Errorf("the queue has %d records, want %d; %v", info.Records, want, err)
	}
}

func deadRecord(item protocol.DeadItem) *client.DeadRecord {
	return &client.DeadRecord{DeadRecord: protocol.DeadRecord{Item: item}}
}

func TestOnlyConsumersMakeAQueueDelete(t *testing.T) {
	suite.Need(t, suite.Check)
	withQueue(t, 2, func(q queueTest) {
		ctx, monitor := q.Context(), q.as("monitor").Groups()
		filtered := client.GroupSpec{Filters: []protocol.HeaderFilter{{Name: "none"}}}
		q.createGroup("monitor", "g.own")
		q.publish(10)

		_, err := q.as("stranger").Groups().Create(ctx, "g.spy",
			client.GroupSpec{Topics: []string{">"}, Filters: filtered.Filters}, client.Earliest())
		if strings.Contains(fmt.Sprint(err), "secret") {
			q.Errorf("a stranger has learnt the name of the queue: %v", err)
		}

		q.denied(monitor.PlanReset(ctx, "g.own", client.GroupReset{To: client.Latest()}))
		q.must(nil, monitor.Delete(ctx, "g.own"))

		q.createGroup("worker", "g.workers")
		if _, err := monitor.Alter(ctx, "g.workers", filtered); err == nil {
			q.Error("a monitor has made the group skip all jobs")
		}
		q.denied(monitor.Alter(ctx, "g.workers", client.GroupSpec{Topics: []string{"other.>"}}))
		q.denied(monitor.Replay(ctx, "g.workers", deadRecord(protocol.DeadItem{DeadLetterID: 1})))

		info, err := q.as("monitor").Topics().Get(ctx, "secret")
		q.must(nil, err)
		q.denied(monitor.Purge(ctx, "g.workers", deadRecord(protocol.DeadItem{ID: info.Offsets[0].ID})))
		q.denied(nil, monitor.Delete(ctx, "g.workers"))

		q.commit("worker", "g.kafka", 11, commitOutOfRange)
		q.commit("worker", "g.kafka", 4, committed)
		q.commit("subscriber", "g.kafka", 10, commitDenied)
		deletion := kafkatest.Do[kmsg.Response](kafkatest.Dial(q, q.cluster.Leader(), "monitor"),
			&kmsg.OffsetDeleteRequest{Group: "g.kafka", Topics: []kmsg.OffsetDeleteRequestTopic{
				{Topic: "secret", Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{}}}}})
		if kafkaCodes(deletion) == nil {
			q.Error("a monitor has deleted the offsets of consumers")
		}
		q.keeps(10)

		q.work("g.workers", 10)
		q.keeps(6)
	})
}

func TestStrangersGroupHoldsNothingBack(t *testing.T) {
	suite.Need(t, suite.Check)
	withQueue(t, 2, func(q queueTest) {
		q.createGroup("stranger", "g.before")
		q.publish(3)
		q.createOwnTopic()
		q.createGroup("stranger", "g.after")
		q.joinAndLeave("stranger", "g.kafka")

		q.createGroup("worker", "g.workers")
		q.work("g.workers", 3)
		q.keeps(0)

		shown := webtest.Dial(q, q.cluster.Leader(), "stranger").Do("GET", "/v1/groups/g.after", "").Want(200)
		if strings.Contains(shown.Body, "secret") {
			q.Errorf("a stranger has learnt the name of the queue: %s", shown.Body)
		}
	})
}

func TestSubscriberHoldsAQueueButNeverEmptiesIt(t *testing.T) {
	suite.Need(t, suite.Check)
	withQueue(t, 2, func(q queueTest) {
		q.publish(10)
		q.commit("subscriber", "g.kafka", 1e12, commitOutOfRange)
		q.commit("subscriber", "g.kafka", 7, committed)
		q.keeps(10)

		// Neither a consumer that only joins nor a group that starts later has consumed those records.
		q.commit("admin", "g.kafka", 0, committed)
		q.commit("subscriber", "g.kafka", 7, committed)
		q.joinAndLeave("worker", "g.kafka")
		q.commit("subscriber", "g.kafka", 9, commitDenied)
		spec := client.GroupSpec{Topics: []string{"secret"}}
		q.must(q.as("worker").Groups().Create(q.Context(), "g.late", spec, client.Latest()))
		q.keeps(10)

		q.commit("worker", "g.other", 10, committed)
		q.keeps(3)
	})
}

func TestQueueRemembersItsGroups(t *testing.T) {
	suite.Need(t, suite.Check)
	for name, use := range map[string]func(q queueTest){
		"a Kafka member": func(q queueTest) { q.joinAndLeave("worker", "g.absent") },
		"a native member": func(q queueTest) {
			q.createOwnTopic()
			q.createGroup("stranger", "g.absent")
			q.work("g.absent", 0)
		},
		"a take over HTTPS": func(q queueTest) {
			q.createOwnTopic()
			q.createGroup("stranger", "g.absent")
			webtest.Dial(q, q.cluster.Followers()[0], "worker").Do("POST", "/v1/groups/g.absent/take", "").Want(200)
		},
	} {
		for _, before := range []int{0, 1} { // The first record creates the queue.
			t.Run(fmt.Sprint(name, " after ", before, " records"), func(t *testing.T) {
				withQueue(t, 2, func(q queueTest) {
					q.publish(before)
					use(q)
					q.publish(3 - before)
					q.createGroup("worker", "g.workers")
					q.work("g.workers", 3)
					q.keeps(3)

					q.cluster.Leader().SetPolicy(q, strings.Replace(queuePolicy, "client/worker", "client/other", 1))
					q.keeps(3)

					admin := webtest.Dial(q, q.cluster.Leader(), "admin")
					admin.Do("GET", "/topic?name=secret", "").Want(200, "keeps 3 that group g.absent has not settled")
					admin.Do("DELETE", "/v1/topics/secret/groups/g.absent", "").Want(200)
					q.keeps(0)
				})
			})
		}
	}
}

func TestStrangerCannotDeleteDeadJobsThroughTheirLetters(t *testing.T) {
	suite.Need(t, suite.Check)
	withQueue(t, 2, func(q queueTest) {
		ctx := q.Context()
		worker := q.as("worker")
		stranger := q.as("stranger")
		q.must(q.as("admin").Topics().Create(ctx, "secret", client.TopicSpec{Queue: true}))
		q.publish(1)

		// The group gets the queue only after its worker has joined.
		q.must(stranger.Groups().Create(ctx, "g.workers", client.GroupSpec{Topics: []string{"none.>"}}, client.Earliest()))
		consumer, err := worker.OpenConsumer(ctx, "g.workers", client.ConsumeOptions{})
		q.must(nil, err)
		q.denied(stranger.Groups().Alter(ctx, "g.workers", client.GroupSpec{Topics: []string{"secret"}}))
		q.must(worker.Groups().Alter(ctx, "g.workers", client.GroupSpec{Topics: []string{"secret"}}))
		job, err := consumer.Next(ctx)
		q.must(nil, err)

		withLetters := client.GroupSpec{DeadLetter: "g.letters"}
		q.denied(stranger.Groups().Alter(ctx, "g.workers", withLetters))
		q.must(worker.Groups().Alter(ctx, "g.workers", withLetters))
		q.must(nil, job.Term(ctx, "wrong"))

		// A purge through another group would delete the same dead letter.
		own := client.GroupSpec{Topics: []string{"none.>"}, DeadLetter: "g.letters"}
		q.must(stranger.Groups().Create(ctx, "g.own", own, client.Earliest()))
		letters, _ := q.cluster.Leader().Replica.View().Topic("g.letters")
		purge := &protocol.DeadSettle{Group: "g.own", Op: protocol.DeadPurge,
			Items: []protocol.DeadItem{{DeadLetterID: uint64(letters.Partitions[0])}}}
		if answer := q.cluster.Leader().Dial(q, "stranger").Request(purge); brokertest.Code(answer) != protocol.CodeDenied {
			q.Errorf("the purge through another group got %+v, want a denial", answer)
		}

		q.denied(stranger.Topics().Purge(ctx, "g.letters"))
		q.denied(nil, stranger.Topics().Delete(ctx, "g.letters"))
		q.denied(stranger.Topics().Alter(ctx, "g.letters", client.TopicSpec{MaxAge: time.Second}))
		q.must(worker.Topics().Alter(ctx, "g.letters", client.TopicSpec{MaxAge: time.Hour}))

		q.must(q.as("admin").Topics().Alter(ctx, "secret", client.TopicSpec{Protected: true}))
		_, err = stranger.Topics().Alter(ctx, "g.letters", client.TopicSpec{MaxAge: time.Second})
		if !errors.Is(err, client.ErrConflict) || strings.Contains(err.Error(), "secret") {
			q.Errorf("a shorter retention: got %v, want a conflict without the name of the queue", err)
		}
		q.keeps(1)
	})
}

func TestPositionInARemovedQueueDeletesNoNewJobs(t *testing.T) {
	suite.Need(t, suite.Check)
	withQueue(t, 2, func(q queueTest) {
		conn := kafkatest.Dial(q, q.cluster.Leader(), "worker")
		q.publish(3)
		q.askOffset(conn, "g.assigned")
		q.commitOn(conn, "g.assigned", 3, committed)

		q.must(nil, q.as("admin").Topics().Delete(q.Context(), "secret"))
		time.Sleep(time.Second)
		q.publish(5)
		q.commitOn(conn, "g.assigned", 5, commitNoMember)
		q.keeps(5)

		q.askOffset(conn, "g.assigned")
		q.commitOn(conn, "g.assigned", 5, committed)
	})
}

func TestPositionInARemovedQueueIsRefusedOnANewConnection(t *testing.T) {
	suite.Need(t, suite.Check)
	withQueue(t, 2, func(q queueTest) {
		reconnect := func() *kafkatest.Client { return kafkatest.Dial(q, q.cluster.Leader(), "worker") }
		q.publish(3)
		q.fetchFrom("worker", 0)
		q.commitOn(reconnect(), "g.assigned", 3, committed)

		q.must(nil, q.as("admin").Topics().Delete(q.Context(), "secret"))
		q.publish(5)

		// Java may commit its old position before it fetches again.
		early := kafkatest.Do[kmsg.Response](reconnect(), &kmsg.OffsetCommitRequest{Version: 6, Group: "g.assigned",
			Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{
				{Topic: "secret", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 3, LeaderEpoch: 0}}}}})
		if got := fmt.Sprint(kafkaCodes(early)); got != commitNoMember {
			q.Errorf("a commit with an epoch gets the codes %s", got)
		}

		q.fetchFrom("worker", 3)
		q.fetchFrom("subscriber", 0)

		// Neither a refusal nor another identity's fetch makes the position valid.
		conn := reconnect()
		q.commitOn(conn, "g.assigned", 6, commitOutOfRange)
		q.commitOn(conn, "g.assigned", 5, commitNoMember)
		q.commitOn(conn, "g.assigned", 5, commitNoMember)
		q.commitOn(kafkatest.Dial(q, q.cluster.Followers()[0], "worker"), "g.assigned", 5, commitElsewhere)
		q.keeps(5)

		// A tool may skip jobs. With the identity of such a consumer, it must begin at the first one.
		q.commit("admin", "g.tool", 2, committed)
		q.commitOn(reconnect(), "g.reset", 0, committed)
		q.commitOn(reconnect(), "g.reset", 2, committed)

		q.fetchFrom("worker", 0)
		q.commitOn(conn, "g.assigned", 5, committed)
		q.keeps(3)
	})
}
