package integration

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/recordbatchtest"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// withLimitedQueue runs a test in a bubble, on a queue with a limit.
func withLimitedQueue(t *testing.T, spec client.TopicSpec, test func(*testing.T, *limitedQueue)) {
	synctest.Test(t, func(t *testing.T) { test(t, startLimitedQueue(t, spec, "")) })
}

// post publishes over HTTPS, which shows a refusal at once.
func (q *limitedQueue) post(by string, headers ...string) webtest.Response {
	return webtest.Dial(q.t, q.node, by).Do("POST", "/v1/topics/jobs/records", "succeeds", headers...)
}

func (q *limitedQueue) wantFull(texts ...string) {
	q.t.Helper()
	response := q.post("admin").Want(http.StatusTooManyRequests, texts...)
	if !response.Problem().Retryable || response.Header.Get("Retry-After") == "" {
		q.t.Fatalf("the refusal is not retryable: %v %s", response.Header, response.Body)
	}
}

// produceTo sends one batch as a Kafka producer without idempotence, and returns the error code.
func produceTo(k *kafkatest.Client, topic string, values ...string) int16 {
	var records []kmsg.Record
	for _, v := range values {
		records = append(records, kmsg.Record{Value: []byte(v)})
	}

	raw := recordbatchtest.Encode(kmsg.RecordBatch{ProducerID: -1}, nil, records...)
	request := &kmsg.ProduceRequest{Version: 9, Acks: -1, Topics: []kmsg.ProduceRequestTopic{
		{Topic: topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: raw}}}}}
	return kafkatest.Do[*kmsg.ProduceResponse](k, request).Topics[0].Partitions[0].ErrorCode
}

func wantKafkaCode(t *testing.T, what string, got, want int16) {
	t.Helper()
	if got != want {
		t.Fatalf("%s: got the code %d, want %d", what, got, want)
	}
}

// startQueueOnThreeNodes also returns the options of a client whose main connection is to a follower.
func startQueueOnThreeNodes(t *testing.T, spec client.TopicSpec) (*limitedQueue, client.Options) {
	cluster := brokertest.StartCluster(t, brokertest.Options{Nodes: 3, Memory: true, AllPorts: true})
	leader := cluster.AwaitLeader()
	q := (&limitedQueue{t: t, node: cluster.Followers()[0]}).create(spec, "")

	cert := cluster.PKI.Client("admin")
	return q, client.Options{CertPEM: cert.CertPEM, KeyPEM: cert.KeyPEM, CAPEM: cluster.PKI.RootsPEM(),
		ServerName: "localhost", Dialer: cluster.DialContext,
		Servers: []string{brokertest.Address(q.node.ID), brokertest.Address(leader.ID)}}
}

func dialWith(t *testing.T, options client.Options) *client.Client {
	c, err := client.Dial(t.Context(), options)
	clienttest.Check(t, err)
	t.Cleanup(func() { _ = c.Close(context.Background()) })
	return c
}

func TestFullQueueMakesPublishersWait(t *testing.T) {
	const jobs = 300
	for name, spec := range map[string]client.TopicSpec{"records": {MaxRecords: 20}, "bytes": {MaxBytes: 4 << 10}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx := t.Context()
				q, options := startQueueOnThreeNodes(t, spec)
				options.BatchBytes = 1 << 10
				options.WindowBytes = 16 << 10
				publisher := dialWith(t, options)

				published := make(chan error)
				go func() {
					set := publisher.NewPublishSet()
					for i := range jobs {
						set.Add(ctx, "jobs", client.Record{Body: fmt.Appendf(nil, "%-200d", i)})
					}
					published <- set.Wait(ctx)
				}()

				time.Sleep(25 * time.Second)
				info, err := q.Topics().Get(ctx, "jobs")
				if p := info.Offsets[0]; err != nil || p.Low != 0 || p.Next < 15 || p.Next > 25 {
					t.Fatalf("the queue has the offsets %+v, want about 20 from 0; %v", p, err)
				}

				// The waiting records fill the client's window.
				began := time.Now()
				q.must(publisher.Publish(ctx, "other", client.Record{Body: make([]byte, 1<<10)}))
				if waited := time.Since(began); waited > time.Second {
					t.Errorf("another topic has waited for %v", waited)
				}

				consumer, err := q.OpenConsumer(ctx, "workers", client.ConsumeOptions{})
				clienttest.Check(t, err)
				for i := range jobs {
					began := time.Now()
					d, err := consumer.Next(ctx)
					clienttest.Check(t, err)
					d.Ack()

					if got := strings.TrimSpace(string(d.Body)); got != strconv.Itoa(i) || time.Since(began) > time.Second {
						t.Fatalf("got job %s after %v, want %d within a second", got, time.Since(began), i)
					}
				}
				clienttest.Check(t, <-published)
				clienttest.Check(t, consumer.Close())
			})
		})
	}
}

// A client runs only 16 such publishes at once.
func TestIdempotentPublishesToAFullQueueBlockNoOtherTopic(t *testing.T) {
	withLimitedQueue(t, client.TopicSpec{MaxRecords: 1}, func(t *testing.T, q *limitedQueue) {
		const publishers = 40
		ctx := t.Context()
		q.publish("waits", 1, 10)

		results := make(chan error)
		for i := range publishers {
			go func() {
				results <- clienttest.ErrOf(q.Publish(ctx, "jobs", client.Record{}, client.IdempotencyKey(strconv.Itoa(i))))
			}()
		}

		time.Sleep(5 * time.Second)
		began := time.Now()
		q.must(q.Publish(ctx, "other", client.Record{}, client.IdempotencyKey("other")))
		if waited := time.Since(began); waited > time.Second {
			t.Errorf("another topic has waited for %v", waited)
		}

		for range publishers {
			if err := <-results; !errors.Is(err, client.ErrOverloaded) {
				t.Errorf("got %v, want ErrOverloaded at the deadline", err)
			}
		}
	})
}

// The queue still stores the finished jobs behind the dead one.
func TestFinishedJobsOfARemovedGroupFillNoQueue(t *testing.T) {
	withLimitedQueue(t, client.TopicSpec{MaxRecords: 10}, func(t *testing.T, q *limitedQueue) {
		ctx := t.Context()
		consumer, err := q.OpenConsumer(ctx, "workers", client.ConsumeOptions{})
		clienttest.Check(t, err)

		for i := range 30 {
			q.publish("runs", 1, 10)
			job, err := consumer.Next(ctx)
			clienttest.Check(t, err)

			if i == 0 {
				clienttest.Check(t, job.Term(ctx, "dies"))
			} else {
				clienttest.Check(t, job.AckSync(ctx))
			}
		}
		clienttest.Check(t, consumer.Close())
		clienttest.Check(t, q.Groups().Delete(ctx, "workers"))

		for range 9 {
			q.post("admin").Want(http.StatusOK)
		}
		q.wantFull("no group consumes it")
	})
}

func TestFollowerAdmitsExactlyUpToTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, _ := startQueueOnThreeNodes(t, client.TopicSpec{MaxRecords: 5})
		for range 5 {
			q.post("admin").Want(http.StatusOK)
		}
		q.wantFull("queue jobs is full", "max_records of 5", "group workers")
	})
}

func TestRefusalNamesNoHiddenGroup(t *testing.T) {
	withLimitedQueue(t, client.TopicSpec{MaxRecords: 1}, func(t *testing.T, q *limitedQueue) {
		q.publish("waits", 1, 10)
		q.node.SetPolicy(t, brokertest.PolicyFor("shop", "publish", "jobs"))

		if body := q.post("shop").Want(http.StatusTooManyRequests).Body; strings.Contains(body, "group") {
			t.Errorf("the refusal names a group: %s", body)
		}
	})
}

func TestFullQueueConfirmsRepeats(t *testing.T) {
	withLimitedQueue(t, client.TopicSpec{MaxRecords: 2}, func(t *testing.T, q *limitedQueue) {
		raw := q.node.Dial(t, "admin")
		for range 2 {
			q.post("admin", "Idempotency-Key", "a").Want(http.StatusOK)
			if m := raw.Publish("jobs", 0, "a"); brokertest.Code(m) != 0 {
				t.Fatalf("got %+v, want the offset", m)
			}
		}

		if m := raw.Publish("jobs", 1, "b"); brokertest.Code(m) != protocol.CodeOverloaded {
			t.Errorf("a new batch got %+v, want a refusal", m)
		}
		q.post("admin", "Idempotency-Key", "b").Want(http.StatusTooManyRequests)
	})
}

func TestDeadAndExpiredJobsFillNoQueue(t *testing.T) {
	withLimitedQueue(t, client.TopicSpec{MaxRecords: 2}, func(t *testing.T, q *limitedQueue) {
		q.publish("dies", 2, 10)
		q.wantFull()
		q.work(2)

		q.post("admin", "Waxwing-TTL", "5s").Want(http.StatusOK)
		q.post("admin").Want(http.StatusOK)
		q.wantFull()

		time.Sleep(6 * time.Second)
		q.post("admin").Want(http.StatusOK)
		q.wantFull()
		if low := q.lowAfterRetention(); low != 0 {
			t.Errorf("the queue begins at %d, after its dead jobs", low)
		}
	})
}

func TestScheduledRecordsEnterAFullQueue(t *testing.T) {
	withLimitedQueue(t, client.TopicSpec{MaxRecords: 2}, func(t *testing.T, q *limitedQueue) {
		for range 3 {
			q.must(q.Schedule(t.Context(), "jobs", client.Record{}, client.Delay(time.Second)))
		}
		q.publish("waits", 2, 10)

		if low := q.lowAfterRetention(); low != 0 {
			t.Fatalf("the queue begins at %d", low)
		}
		q.work(5)
	})
}

// Each job publishes its next step before it is acknowledged, as a Celery chain with acks_late does.
func TestWorkersDrainAQueueThatScheduledRecordsHaveOverfilled(t *testing.T) {
	withLimitedQueue(t, client.TopicSpec{MaxRecords: 2}, func(t *testing.T, q *limitedQueue) {
		const chains = 12
		ctx := t.Context()
		for i := range chains {
			delay := client.Delay(time.Duration(1+i/6) * time.Second)
			q.must(q.Schedule(ctx, "jobs", client.Record{Body: []byte("first")}, delay))
		}
		time.Sleep(1500 * time.Millisecond)

		worker := q.node.Cluster.Native("admin")
		consumer, err := worker.OpenConsumer(ctx, "workers", client.ConsumeOptions{})
		clienttest.Check(t, err)
		defer consumer.Close()

		for range 2 * chains {
			job, err := consumer.Next(ctx)
			clienttest.Check(t, err)
			if string(job.Body) == "first" {
				q.must(worker.Publish(ctx, "jobs", client.Record{}))
			}
			clienttest.Check(t, job.AckSync(ctx))
			time.Sleep(time.Second)
		}

		// The extra room ends with the backlog.
		for range 4 {
			q.must(worker.Publish(ctx, "jobs", client.Record{}))
		}
		if _, err := worker.Publish(ctx, "jobs", client.Record{}); !errors.Is(err, client.ErrLimit) {
			t.Errorf("at twice the limit: got %v, want the error limit", err)
		}
	})
}

func TestQueueWithoutAGroupRefuses(t *testing.T) {
	withLimitedQueue(t, client.TopicSpec{MaxRecords: 2}, func(t *testing.T, q *limitedQueue) {
		clienttest.Check(t, q.Groups().Delete(t.Context(), "workers"))
		q.publish("waits", 2, 10)
		q.must(q.Topics().Alter(t.Context(), "jobs", client.TopicSpec{MaxRecords: 1}))

		q.wantFull("no group consumes it")
		if low := q.lowAfterRetention(); low != 0 {
			t.Errorf("the queue begins at %d", low)
		}
	})
}

// The worker's publishes go to the leader at first, on a connection without its consumer.
func TestWorkerMayFillItsQueueTwice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		q, options := startQueueOnThreeNodes(t, client.TopicSpec{MaxRecords: 5})
		worker := dialWith(t, options)
		consumer, err := worker.OpenConsumer(ctx, "workers", client.ConsumeOptions{})
		clienttest.Check(t, err)
		defer consumer.Close()

		q.must(worker.Publish(ctx, "jobs", client.Record{}))
		time.Sleep(2 * time.Second)

		began := time.Now()
		for range 9 {
			q.must(worker.Publish(ctx, "jobs", client.Record{}))
		}
		_, err = worker.Publish(ctx, "jobs", client.Record{})
		if !errors.Is(err, client.ErrLimit) || time.Since(began) > time.Second {
			t.Errorf("at twice the limit: got %v after %v, want the error limit at once", err, time.Since(began))
		}

		// Other connections of that identity are no workers.
		if m := q.node.Dial(t, "admin").Publish("jobs", 0, "a"); brokertest.Code(m) != protocol.CodeOverloaded {
			t.Errorf("a publisher got %+v, want a retryable refusal", m)
		}
	})
}

func TestFullQueuesWhoseWorkersFeedEachOtherDrain(t *testing.T) {
	withLimitedQueue(t, client.TopicSpec{MaxRecords: 2}, func(t *testing.T, q *limitedQueue) {
		ctx := t.Context()
		q.must(q.Topics().Create(ctx, "replies", client.TopicSpec{Queue: true, MaxRecords: 2}))
		q.must(q.Groups().Create(ctx, "repliers", client.GroupSpec{Topics: []string{"replies"}}, client.Earliest()))
		q.publish("waits", 2, 10)

		replier := q.node.Cluster.Native("admin")
		consumer, err := replier.OpenConsumer(ctx, "repliers", client.ConsumeOptions{})
		clienttest.Check(t, err)
		defer consumer.Close()

		// While its own queue has room, the worker is an ordinary publisher.
		waiting := replier.PublishAsync(ctx, "jobs", client.Record{})
		time.Sleep(5 * time.Second)
		if info, err := q.Topics().Get(ctx, "jobs"); err != nil || info.FullPercent != 100 {
			t.Fatalf("got %+v and %v, want a queue at its limit", info, err)
		}

		for range 2 {
			q.must(q.Publish(ctx, "replies", client.Record{}))
		}
		q.must(waiting.Wait(ctx))

		// The queue may only be the slow stage of a pipeline, whose own workers need the rest of the room.
		waiting = replier.PublishAsync(ctx, "jobs", client.Record{})
		time.Sleep(5 * time.Second)
		if info, err := q.Topics().Get(ctx, "jobs"); err != nil || info.FullPercent != 150 {
			t.Fatalf("got %+v and %v, want a queue at 150 %%", info, err)
		}
		q.work(1)
		q.must(waiting.Wait(ctx))
	})
}

func TestWorkerMayFillTwiceTheBytes(t *testing.T) {
	withLimitedQueue(t, client.TopicSpec{MaxBytes: 4 << 10}, func(t *testing.T, q *limitedQueue) {
		consumer, err := q.OpenConsumer(t.Context(), "workers", client.ConsumeOptions{})
		clienttest.Check(t, err)
		defer consumer.Close()

		for err == nil {
			_, err = q.Publish(t.Context(), "jobs", client.Record{Body: []byte("next step")})
		}

		info, _ := q.Topics().Get(t.Context(), "jobs")
		if !errors.Is(err, client.ErrLimit) || info.FullPercent < 200 || info.FullPercent > 210 {
			t.Errorf("got %v at %d %%, want the error limit at 200 %%", err, info.FullPercent)
		}
	})
}

func TestHTTPSWorkerMayFillItsQueueTwice(t *testing.T) {
	withLimitedQueue(t, client.TopicSpec{MaxRecords: 1}, func(t *testing.T, q *limitedQueue) {
		q.publish("waits", 1, 10)
		webtest.Dial(t, q.node, "worker").Do("POST", "/v1/groups/workers/take", "").Want(http.StatusOK, "jobs")
		q.wantFull()

		q.post("worker").Want(http.StatusOK)
		if p := q.post("worker").Problem(); p.Code != "limit" || p.Retryable {
			t.Errorf("at twice the limit: got %+v, want the error limit", p)
		}
	})
}

func TestTransactionMayFillAQueueTwice(t *testing.T) {
	withLimitedQueue(t, client.TopicSpec{MaxRecords: 2}, func(t *testing.T, q *limitedQueue) {
		first := &kafkatest.Transactional{Client: kafkatest.Dial(t, q.node, "admin"), ID: "first"}
		second := &kafkatest.Transactional{Client: kafkatest.Dial(t, q.node, "admin"), ID: "second"}
		wantKafkaCode(t, "init", first.Init()+second.Init(), 0)

		for range 4 {
			wantKafkaCode(t, "below twice the limit", first.Produce("jobs", "a"), 0)
		}
		wantKafkaCode(t, "at twice the limit", first.Produce("jobs", "a"), api.PolicyViolation)
		wantKafkaCode(t, "a transaction without records", second.Produce("jobs", "a"), api.NotEnoughReplicas)

		wantKafkaCode(t, "abort", first.End(false), 0)
		wantKafkaCode(t, "after the abort", second.Produce("jobs", "a"), 0)
	})
}

func TestKafkaWorkerGetsAnErrorOnlyFromAStalledQueue(t *testing.T) {
	withLimitedQueue(t, client.TopicSpec{MaxRecords: 1}, func(t *testing.T, q *limitedQueue) {
		join := kafkatest.JoiningHeartbeat("kafka", "member", "", "jobs")
		joined := kafkatest.Do[*kmsg.ConsumerGroupHeartbeatResponse](kafkatest.Dial(t, q.node, "worker"), join)
		wantKafkaCode(t, "join", joined.ErrorCode, 0)

		k := kafkatest.Dial(t, q.node, "worker")
		wantKafkaCode(t, "below twice the limit", produceTo(k, "jobs", "a")+produceTo(k, "jobs", "b"), 0)
		wantKafkaCode(t, "at twice the limit", produceTo(k, "jobs", "c"), api.NotEnoughReplicas)

		time.Sleep(11 * time.Second)
		wantKafkaCode(t, "without progress", produceTo(k, "jobs", "c"), api.PolicyViolation)
	})
}

func TestKafkaBatchOvertakesNoRefusedOne(t *testing.T) {
	withLimitedQueue(t, client.TopicSpec{MaxRecords: 1}, func(t *testing.T, q *limitedQueue) {
		k := kafkatest.Dial(t, q.node, "admin")
		wantKafkaCode(t, "first", produceTo(k, "jobs", "a"), 0)
		wantKafkaCode(t, "full", produceTo(k, "jobs", "b"), api.NotEnoughReplicas)
		wantKafkaCode(t, "another topic", produceTo(k, "other", "x"), 0)

		q.work(1)
		wantKafkaCode(t, "behind the refused batch", produceTo(k, "jobs", "c"), api.NotEnoughReplicas)
		wantKafkaCode(t, "the retry", produceTo(k, "jobs", "b", "c"), 0)

		// A client need not retry.
		wantKafkaCode(t, "full again", produceTo(k, "jobs", "d"), api.NotEnoughReplicas)
		q.work(2)
		time.Sleep(time.Second)
		wantKafkaCode(t, "a second later", produceTo(k, "jobs", "e"), 0)
	})
}

func TestSubscriberGroupCausesNoRefusal(t *testing.T) {
	withLimitedQueue(t, client.TopicSpec{MaxRecords: 5}, func(t *testing.T, q *limitedQueue) {
		q.node.SetPolicy(t, brokertest.PolicyFor("reader", "subscribe", "jobs")+
			"      - {verbs: [consume], topics: [other], groups: [look]}\n")
		queueTest{T: t, cluster: q.node.Cluster}.joinAndLeaveTopic("reader", "look", "jobs")

		for range 20 {
			q.post("admin").Want(http.StatusOK)
			q.work(1)
		}
		if low := q.lowAfterRetention(); low != 15 {
			t.Fatalf("the queue begins at %d, want 15: the limit keeps five records for the subscriber", low)
		}

		q.publish("waits", 3, 10)
		q.must(q.Topics().Alter(t.Context(), "jobs", client.TopicSpec{MaxRecords: 1}))
		if low := q.lowAfterRetention(); low != 20 {
			t.Errorf("the queue begins at %d, want its first waiting job, 20", low)
		}
	})
}

func TestGroupWithFiltersLosesNoJobToALimit(t *testing.T) {
	withLimitedQueue(t, client.TopicSpec{MaxRecords: 2}, func(t *testing.T, q *limitedQueue) {
		spec := client.GroupSpec{Topics: []string{"jobs"}, Filters: []client.HeaderFilter{{Name: "a", Value: []byte("b")}}}
		q.must(q.Groups().Create(t.Context(), "picky", spec, client.Earliest()))
		q.publish("succeeds", 2, 10)
		q.work(2)
		q.wantFull("group picky")

		q.must(q.Topics().Alter(t.Context(), "jobs", client.TopicSpec{MaxRecords: 1}))
		if low := q.lowAfterRetention(); low != 0 {
			t.Errorf("the queue begins at %d", low)
		}
	})
}

func TestQuotaThatAQueueHasFilledIsRetryable(t *testing.T) {
	withLimitedQueue(t, client.TopicSpec{}, func(t *testing.T, q *limitedQueue) {
		q.publish("succeeds", 1, 60<<10)
		q.node.SetPolicy(t, brokertest.Policy+"\nquotas: [{topics: [jobs], storage: 50KiB}]\n")

		q.wantFull("storage quota")
		wantKafkaCode(t, "produce", produceTo(kafkatest.Dial(t, q.node, "admin"), "jobs", "a"), api.NotEnoughReplicas)

		waiting := q.node.Cluster.Native("shop").PublishAsync(t.Context(), "jobs", client.Record{})
		q.work(1)
		q.must(waiting.Wait(t.Context()))
	})
}

func TestWebUINamesNearlyFullQueues(t *testing.T) {
	withLimitedQueue(t, client.TopicSpec{MaxRecords: 10}, func(t *testing.T, q *limitedQueue) {
		web := webtest.Dial(t, q.node, "admin")
		q.publish("waits", 8, 10)
		if strings.Contains(web.Do("GET", "/", "").Want(http.StatusOK).Body, "Nearly full") {
			t.Error("the overview names a queue at 80 %")
		}

		q.publish("waits", 1, 10)
		web.Do("GET", "/", "").Want(http.StatusOK, "Nearly full queues", "90%", "refuses publishes")
		web.Do("GET", "/topics", "").Want(http.StatusOK, "90% full")
		web.Do("GET", "/metrics", "").Want(http.StatusOK, `waxwing_queue_full_ratio{topic="jobs"} 0.9`)
	})
}
