package integration

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/recordbatchtest"
)

// finishBehindDeadJob leaves a dead job at offset 0, 49 finished ones behind it, and a waiting one at offset 50.
func (q *limitedQueue) finishBehindDeadJob() {
	q.publish("dies", 1, 1)
	q.publish("succeeds", 49, 1)
	q.work(50)
	q.publish("waits", 1, 1)
}

func (q *limitedQueue) createGroup(name string, topics ...string) {
	q.t.Helper()
	q.must(q.Groups().Create(q.t.Context(), name, client.GroupSpec{Topics: topics}, client.Earliest()))
}

// rewind resets a group to the earliest record, and returns how many records the plan delivers again.
func (q *limitedQueue) rewind(group string) int64 {
	plan, err := q.Groups().PlanReset(q.t.Context(), group, client.GroupReset{To: client.Earliest()})
	clienttest.Check(q.t, err)
	q.must(q.Groups().Reset(q.t.Context(), plan))
	return plan.Moves[0].Again
}

// wantDelivered acknowledges all that a group delivers, and compares the offsets.
func (q *limitedQueue) wantDelivered(group string, want ...int64) {
	q.t.Helper()
	consumer, err := q.OpenConsumer(q.t.Context(), group, client.ConsumeOptions{})
	clienttest.Check(q.t, err)
	ctx, cancel := context.WithTimeout(q.t.Context(), 3*time.Second)
	defer cancel()

	var got []int64
	for d, err := consumer.Next(ctx); err == nil; d, err = consumer.Next(ctx) {
		got = append(got, d.Offset)
		d.Ack()
	}
	clienttest.Check(q.t, consumer.Close())

	slices.Sort(got)
	if !slices.Equal(got, want) {
		q.t.Errorf("group %s gets the offsets %v, want %v", group, got, want)
	}
}

func (q *limitedQueue) wantLag(group string, want uint64) {
	q.t.Helper()
	info, err := q.Groups().Get(q.t.Context(), group)
	clienttest.Check(q.t, err)
	if info.Lag.Records != want {
		q.t.Errorf("group %s has the lag %d, want %d", group, info.Lag.Records, want)
	}
}

func TestGroupThatIsAttachedAgainSkipsNoJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := startLimitedQueue(t, client.TopicSpec{}, "")
		q.createGroup("audit", "jobs")
		clienttest.Check(t, q.Topics().Detach(t.Context(), "jobs", "audit"))
		q.finishBehindDeadJob()

		q.must(q.Groups().Alter(t.Context(), "audit", client.GroupSpec{Topics: []string{"jobs"}}))
		q.wantLag("audit", 51)
	})
}

func TestFinishedJobsDoNotRunAgain(t *testing.T) {
	for name, startOver := range map[string]func(*limitedQueue) (group string){
		"second group": func(q *limitedQueue) string {
			q.createGroup("second", "jobs")
			return "second"
		},
		"added topic": func(q *limitedQueue) string {
			q.createGroup("second", "other.>")
			q.must(q.Groups().Alter(q.t.Context(), "second", client.GroupSpec{Topics: []string{"*"}}))
			return "second"
		},
		"reset": func(q *limitedQueue) string {
			if again := q.rewind("workers"); again != 1 {
				q.t.Errorf("the plan delivers %d records again, want only the dead one", again)
			}
			return "workers"
		},
		"removed and created again": func(q *limitedQueue) string {
			clienttest.Check(q.t, q.Groups().Delete(q.t.Context(), "workers"))
			q.createGroup("workers", "jobs")
			return "workers"
		},
		"after a detachment": func(q *limitedQueue) string {
			clienttest.Check(q.t, q.Topics().Detach(q.t.Context(), "jobs", "workers"))
			q.createGroup("second", "jobs")
			return "second"
		},
		"after the first group has left": func(q *limitedQueue) string {
			q.must(q.Groups().Alter(q.t.Context(), "workers", client.GroupSpec{Topics: []string{"other.>"}}))
			q.createGroup("second", "jobs")
			return "second"
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				q := startLimitedQueue(t, client.TopicSpec{}, "")
				q.finishBehindDeadJob()

				group := startOver(q)
				q.wantLag(group, 2)

				all := client.SubscribeOptions{Topics: []string{"jobs"}, From: client.Earliest(), StopAtEnd: true}
				if got := len(clienttest.ReadAll(t, clienttest.Subscribe(t, q.Client, all))); got != 51 {
					t.Errorf("a subscription gets %d records, want all 51", got)
				}
				q.wantDelivered(group, 0, 50)
			})
		})
	}
}

func TestNewGroupGetsJobsThatAnotherStillNeeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := startLimitedQueue(t, client.TopicSpec{}, "")
		q.createGroup("slow", "jobs")
		q.publish("succeeds", 3, 1)
		q.work(3)

		q.createGroup("new", "jobs")
		q.wantDelivered("new", 0, 1, 2)
	})
}

// kafkaWorker reads the queue "jobs" for the Kafka group "kafka".
type kafkaWorker struct {
	*limitedQueue
	conn *kafkatest.Client
}

func (k kafkaWorker) commit(offset int64) {
	k.t.Helper()
	answer := kafkatest.Do[kmsg.Response](k.conn, &kmsg.OffsetCommitRequest{Version: 2, Group: "kafka", Generation: -1,
		Topics: []kmsg.OffsetCommitRequestTopic{
			{Topic: "jobs", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: offset}}}}})
	if codes := kafkaCodes(answer); codes != nil {
		k.t.Fatalf("the commit of offset %d gets the codes %v", offset, codes)
	}
}

func (k kafkaWorker) wantFetched(want ...int64) {
	k.t.Helper()
	partitions := []kmsg.FetchRequestTopicPartition{{PartitionMaxBytes: 1 << 20}}
	answer := kafkatest.Do[*kmsg.FetchResponse](k.conn, &kmsg.FetchRequest{Version: 4, MaxBytes: 1 << 20,
		Topics: []kmsg.FetchRequestTopic{{Topic: "jobs", Partitions: partitions}}})
	records, _ := recordbatchtest.Decode(k.t, answer.Topics[0].Partitions[0].RecordBatches)

	var got []int64
	for _, r := range records {
		got = append(got, r.Offset)
	}
	if !slices.Equal(got, want) {
		k.t.Errorf("a fetch gets the offsets %v, want %v", got, want)
	}
}

func TestKafkaGroupGetsNoFinishedJobs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := startLimitedQueue(t, client.TopicSpec{}, "")
		q.finishBehindDeadJob()
		k := kafkaWorker{q, kafkatest.Dial(t, q.node, "admin")}

		k.commit(0)
		q.wantLag("kafka", 2)
		k.wantFetched(0, 50)

		// The native group needs only its dead job now, so the commit finishes the last one.
		q.work(1)
		k.commit(51)
		if again := q.rewind("kafka"); again != 1 {
			t.Errorf("the plan delivers %d records again, want only the dead one", again)
		}
		k.wantFetched(0)

		// Deleting the finished jobs behind the group's commit is no loss.
		k.commit(1)
		q.purgeDead("workers", 0)
		if low := q.lowAfterRetention(); low != 51 {
			t.Errorf("the queue begins at %d, want 51", low)
		}
		info, err := q.Groups().Get(t.Context(), "kafka")
		if err != nil || len(info.Troubles) > 0 {
			t.Errorf("the Kafka group has the health issues %+v, want none; %v", info.Troubles, err)
		}
	})
}
