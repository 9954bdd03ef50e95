package integration

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/policystate"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/golden"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/recordbatchtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

func (q queueTest) wantAttached(want ...string) {
	q.Helper()
	time.Sleep(5 * time.Second) // The leader reviews a queue that a publish has created.

	info, err := q.as("admin").Topics().Get(q.Context(), "secret")
	q.must(nil, err)

	var got []string
	for _, g := range info.Attached {
		got = append(got, g.Name)
	}
	slices.Sort(got)

	if !slices.Equal(got, want) {
		q.Errorf("the queue has the groups %v, want %v", got, want)
	}
}

// reject publishes a record with a key, and lets it die in a group.
func (q queueTest) reject(c *client.Client, topic, group string) {
	q.Helper()
	q.must(q.as("admin").Publish(q.Context(), topic, client.Record{Key: []byte("k")}))

	consumer, err := c.OpenConsumer(q.Context(), group, client.ConsumeOptions{})
	q.must(nil, err)
	defer consumer.Close()

	job, err := consumer.Next(q.Context())
	q.must(nil, err)
	q.must(nil, job.Term(q.Context(), "wrong"))
}

func TestPatternHasTheRightsOfItsAuthor(t *testing.T) {
	suite.Need(t, suite.Check)
	withQueue(t, 2, func(q queueTest) {
		ctx := q.Context()
		admin := q.as("admin").Groups()
		stranger := q.as("stranger").Groups()
		topics := func(patterns ...string) client.GroupSpec { return client.GroupSpec{Topics: patterns} }

		q.must(admin.Create(ctx, "g.widened", topics("g.>"), client.Earliest()))
		q.must(stranger.Alter(ctx, "g.widened", topics(">")))

		// The admin's own pattern keeps its rights.
		q.must(admin.Create(ctx, "g.kept", topics("*"), client.Earliest()))
		q.must(stranger.Alter(ctx, "g.kept", topics("*", "g.>")))

		// The worker has left before these two groups got the queue.
		q.must(stranger.Create(ctx, "g.own", topics("g.>"), client.Earliest()))
		q.work("g.own", 0)
		q.must(stranger.Alter(ctx, "g.own", topics(">")))
		q.joinAndLeaveTopic("worker", "g.kafka", "g.other")
		q.joinAndLeave("stranger", "g.kafka")

		// This worker has joined for the pattern that stays.
		q.must(stranger.Create(ctx, "g.joined", topics("*"), client.Earliest()))
		q.work("g.joined", 0)
		q.must(stranger.Alter(ctx, "g.joined", topics("*", "g.>")))

		q.createGroup("stranger", "g.tuned")
		q.must(admin.Alter(ctx, "g.tuned", client.GroupSpec{MaxDeliver: 2}))

		q.publish(1)
		q.wantAttached("g.joined", "g.kept")

		q.work("g.widened", 0)
		q.work("g.own", 0)
		q.must(admin.Alter(ctx, "g.widened", client.GroupSpec{MaxDeliver: 3}))
		q.must(admin.Alter(ctx, "g.tuned", client.GroupSpec{MaxDeliver: 3}))
		q.wantAttached("g.joined", "g.kept")

		q.must(admin.Alter(ctx, "g.widened", topics(">")))
		q.wantAttached("g.joined", "g.kept", "g.widened")
	})
}

func TestOnlyTheGroupOfAMereReaderExpires(t *testing.T) {
	suite.Need(t, suite.Check)
	withQueue(t, 2, func(q queueTest) {
		q.joinAndLeave("worker", "g.early")
		q.joinAndLeave("subscriber", "g.early")
		q.publish(3)

		q.joinAndLeave("subscriber", "g.look")
		q.joinAndLeave("worker", "g.idle")
		q.commit("subscriber", "g.committed", 1, committed)
		kafkatest.Do[kmsg.Response](kafkatest.Dial(q, q.cluster.Leader(), "subscriber"),
			&kmsg.OffsetDeleteRequest{Group: "g.committed", Topics: []kmsg.OffsetDeleteRequestTopic{
				{Topic: "secret", Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{}}}}})
		q.wantAttached("g.committed", "g.early", "g.idle", "g.look")

		view := q.cluster.Leader().Replica.View()
		for g := range view.KafkaGroups("") {
			_, tooEarly := view.Expired(g, view.TimeMs()+(23*time.Hour).Milliseconds())
			_, expires := view.Expired(g, view.TimeMs()+(25*time.Hour).Milliseconds())
			if tooEarly || expires != (g.Name == "g.look") {
				q.Errorf("group %s expires within a day: %t, and after it: %t", g.Name, tooEarly, expires)
			}

			info, err := q.as("admin").Groups().Get(q.Context(), string(g.Name))
			if err != nil || info.Lag.Records != 3 || info.Lag.Seconds == 0 {
				q.Errorf("group %s has the lag %+v, want 3 records with an age; %v", g.Name, info.Lag, err)
			}

			series := fmt.Sprintf("waxwing_group_pending_records{group=%q} 3\n", g.Name)
			webtest.Dial(q, q.cluster.Leader(), "admin").Do("GET", "/metrics", "").Want(200, series)
		}
	})
}

// With ownerPolicy, the owner consumes a topic that the worker may not read, and has the given verbs on the queue.
func ownerPolicy(verbs string) string {
	return strings.Replace(queuePolicy, "auto_create:", `  - identity: spiffe://test.example/client/owner
    allow: [{verbs: [manage, consume], topics: [private]}, {verbs: [`+verbs+`], topics: [secret]}]
auto_create:`, 1)
}

// createAsOwner creates the group "g.owner". The owner has manage on the queue only meanwhile, and keeps the verbs.
func (q queueTest) createAsOwner(spec client.GroupSpec, verbs string) {
	q.Helper()
	setVerbs := func(verbs string) {
		q.cluster.Leader().SetPolicy(q.T, ownerPolicy(verbs))
		time.Sleep(time.Second) // The followers apply the policy.
	}

	setVerbs(verbs + ", manage")
	q.must(q.as("owner").Groups().Create(q.Context(), "g.owner", spec, client.Earliest()))
	setVerbs(verbs)
}

func TestPublisherPutsNoDeadLetterIntoAQueue(t *testing.T) {
	suite.Need(t, suite.Check)
	withQueue(t, 2, func(q queueTest) {
		ctx := q.Context()
		q.cluster.Leader().SetPolicy(q.T, ownerPolicy("publish"))
		time.Sleep(time.Second) // The followers apply the policy.

		owner := q.as("owner")
		q.must(owner.Topics().Create(ctx, "private", client.TopicSpec{}))

		// The request would create the queue.
		spec := client.GroupSpec{Topics: []string{"private"}, DeadLetter: "secret"}
		q.denied(owner.Groups().Create(ctx, "g.owner", spec, client.Earliest()))

		// The topic becomes a queue only after the choice.
		q.must(q.as("admin").Topics().Create(ctx, "secret", client.TopicSpec{}))
		q.createAsOwner(spec, "publish")
		q.must(q.as("admin").Topics().Alter(ctx, "secret", client.TopicSpec{Queue: true}))

		q.reject(owner, "private", "g.owner")
		q.keeps(0)
	})
}

func TestHiddenJobWaitsVisibly(t *testing.T) {
	suite.Need(t, suite.Check)
	withQueue(t, 2, func(q queueTest) {
		ctx := q.Context()
		q.cluster.Leader().SetPolicy(q.T, ownerPolicy("publish, consume"))
		time.Sleep(time.Second) // The followers apply the policy.

		owner := q.as("owner")
		q.must(owner.Topics().Create(ctx, "private", client.TopicSpec{}))
		spec := client.GroupSpec{Topics: []string{"private"}, DeadLetter: "secret"}
		q.createAsOwner(spec, "publish, consume")

		q.publish(1)
		q.reject(owner, "private", "g.owner")
		q.publish(1)

		wantFetched := func(by string, from int64, want int, wait time.Duration) {
			q.Helper()
			partition := kmsg.FetchRequestTopicPartition{FetchOffset: from, PartitionMaxBytes: 1 << 20}
			request := &kmsg.FetchRequest{Version: 12, ReplicaID: -1, MinBytes: 1, MaxBytes: 1 << 20, MaxWaitMillis: 1000,
				Topics: []kmsg.FetchRequestTopic{{Topic: "secret", Partitions: []kmsg.FetchRequestTopicPartition{partition}}}}

			began := time.Now()
			answer := kafkatest.Do[*kmsg.FetchResponse](kafkatest.Dial(q, q.cluster.Leader(), by), request)
			got, next := recordbatchtest.Decode(q.T, answer.Topics[0].Partitions[0].RecordBatches)
			if len(got) != want || next > from+int64(want) || time.Since(began) < wait {
				q.Errorf("%s gets %d records before offset %d, after %v; want %d", by, len(got), next, time.Since(began), want)
			}
		}
		wantFetched("worker", 0, 1, 0)
		wantFetched("worker", 1, 0, time.Second)
		wantFetched("admin", 1, 2, 0)
		wantFetched("admin", 0, 3, 0)

		q.must(q.as("admin").Groups().Create(ctx, "g.native", client.GroupSpec{Topics: []string{"secret"}}, client.Start{}))
		q.work("g.native", 2)
		q.commit("worker", "g.kafka", 1, committed)
		q.commit("admin", "g.entitled", 1, committed)

		for group, want := range map[string]bool{"g.native": true, "g.kafka": true, "g.entitled": false} {
			info, err := q.as("admin").Groups().Get(ctx, group)
			if err != nil || info.Positions[0].Blocked != want {
				q.Errorf("group %s has the positions %+v, want blocked: %t; %v", group, info.Positions, want, err)
			}
		}
	})
}

// The worker's next commit would make the queue delete what the subscriber has skipped.
func TestSubscriberCannotMoveWorkersFromBeforeTheAttachment(t *testing.T) {
	suite.Need(t, suite.Check)
	withQueue(t, 2, func(q queueTest) {
		q.must(q.as("admin").Topics().Create(q.Context(), "secret", client.TopicSpec{}))
		q.publish(4)
		q.commit("worker", "g.workers", 1, committed)
		q.commit("subscriber", "g.workers", 1, committed)
		q.commit("subscriber", "g.readers", 1, committed)
		q.must(q.as("admin").Topics().Alter(q.Context(), "secret", client.TopicSpec{Queue: true}))

		time.Sleep(25 * time.Second)
		q.commit("subscriber", "g.workers", 4, commitDenied)
		q.commit("subscriber", "g.readers", 4, committed)
	})
}

// Raising cluster version 1 attaches every matching group, without knowing anybody's permissions.
func TestSubscriberCannotMoveWorkersFromTheFirstVersion(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		dir := golden.Unpack(t, filepath.Join(golden.Set(t, format.First), "alone.tar.gz"))
		time.Sleep(10 * time.Minute) // The directory was written at about this time.
		addQueueAtFirstVersion(t, dir)

		q := queueTest{t, brokertest.StartCluster(t, brokertest.Options{Memory: true, AllPorts: true, Dir: dir})}
		q.commit("subscriber", "g.workers", 0, commitDenied)
		q.commit("subscriber", "g.readers", 0, committed)
	})
}

// addQueueAtFirstVersion stores queuePolicy, the queue, and a Kafka group each of the worker and the subscriber.
func addQueueAtFirstVersion(t *testing.T, dir string) {
	suite.StartsNode(t)

	// Only a recovering replica stays at cluster version 1.
	disk := storage.Options{GuardBytes: storage.GuardMin(storage.SegmentBytesDefault)}
	store, err := cluster.OpenStore(t.Context(), disk, cluster.Options{Dir: dir, NodeID: "n1", Recovering: true})
	if err != nil {
		t.Fatal(err)
	}

	stop := tick.Start(t.Context(), func(ctx context.Context) { store.Run(ctx) })
	defer func() {
		wantError(t, store.Replica.Shutdown(t.Context()), nil)
		stop()
		wantError(t, store.Close(), nil)
	}()
	wantError(t, store.Replica.WaitReady(t.Context()), nil)

	propose := func(cmd []byte) {
		result, _, err := store.Replica.ProposeAndWait(t.Context(), cmd)
		if err != nil || !result.Status.Done() {
			t.Fatalf("got %+v and %v, want success", result, err)
		}
	}
	propose(state.Encode(&policystate.SetPolicy{Expect: store.Replica.View().Policy().Version,
		Document: []byte(queuePolicy)}))
	propose(state.Encode(&state.CreateTopic{Name: "secret", Spec: protocol.TopicSpec{Queue: true}}))

	queue, _ := store.Replica.View().Topic("secret")
	for group, by := range map[topic.Name]string{"g.workers": "worker", "g.readers": "subscriber"} {
		propose(state.Encode(&groupstate.CommitOffsets{Group: group, By: "spiffe://test.example/client/" + by,
			Offsets: []groupstate.CommittedOffset{{Partition: queue.Partitions[0]}}}))
	}

	if got := store.Replica.View().ClusterVersion(); got != format.First {
		t.Fatalf("the cluster has version %d, want %d", got, format.First)
	}
}
