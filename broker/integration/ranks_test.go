package integration

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// rankedSpec creates the topics of a group with two ranks. Partitions take turns even without ranks, so the lower rank
// has many.
func (q queueTest) rankedSpec() client.GroupSpec {
	admin := q.as("admin")
	q.must(admin.Topics().Create(q.Context(), "g.urgent", client.TopicSpec{Queue: true}))
	q.must(admin.Topics().Create(q.Context(), "g.bulk", client.TopicSpec{Queue: true, Partitions: 64}))
	return client.GroupSpec{Topics: []string{"g.urgent", "g.bulk"}, Ranks: []string{"g.urgent"}}
}

// The worker has the default options, and so a buffer. The time is virtual, so only the broker's choices add delay.
func TestAnUrgentJobOvertakesTheBacklog(t *testing.T) {
	suite.Need(t, suite.Check)
	for name, c := range map[string]struct {
		order protocol.Order
		fails bool
	}{
		"that succeeds": {},
		"that fails":    {fails: true},
		"with an order": {order: client.OrderKey},
	} {
		t.Run(name, func(t *testing.T) {
			withQueue(t, 3, func(q queueTest) {
				spec := q.rankedSpec()
				spec.Order = c.order
				admin := q.as("admin")
				q.must(admin.Groups().Create(q.Context(), "g.workers", spec, client.Earliest()))

				backlog := admin.NewPublishSet()
				for i := range 1_000 {
					backlog.Add(q.Context(), "g.bulk", client.Record{Key: []byte(strconv.Itoa(i))})
				}
				q.must(nil, backlog.Wait(q.Context()))

				started := make(chan time.Time, 1)
				handle := func(_ context.Context, job *client.Delivery) error {
					if job.Topic == "g.urgent" {
						started <- time.Now()
						return nil
					}
					time.Sleep(10 * time.Millisecond)
					if c.fails {
						job.Nack()
					}
					return nil
				}

				worker := q.as("worker")
				stop := tick.Start(q.Context(), func(ctx context.Context) {
					_ = worker.Consume(ctx, "g.workers", client.ConsumeOptions{}, handle)
				})
				defer stop()

				// From the second urgent job on, retries of the backlog are due as well.
				for range 4 {
					time.Sleep(777 * time.Millisecond)
					published := time.Now()
					q.must(admin.Publish(q.Context(), "g.urgent", client.Record{}))
					if wait := (<-started).Sub(published); wait > 100*time.Millisecond {
						q.Fatalf("an urgent job has waited for %v", wait)
					}
				}
			})
		})
	}
}

func TestUrgentJobsThatReturnGoBeforeLowerRanks(t *testing.T) {
	const urgentJobs = 20
	for name, c := range map[string]struct {
		rounds int
		settle func(*client.Delivery)
	}{
		"after one failure":    {1, func(job *client.Delivery) { job.Nack() }},
		"after three failures": {3, func(job *client.Delivery) { job.Nack() }},
		"handed back often":    {6, func(job *client.Delivery) { _ = job.Postpone(0) }},
	} {
		t.Run(name, func(t *testing.T) {
			withQueue(t, 3, func(q queueTest) {
				admin := q.as("admin")
				spec := q.rankedSpec()
				spec.Backoff = []time.Duration{0}
				q.must(admin.Groups().Create(q.Context(), "g.workers", spec, client.Earliest()))
				for range urgentJobs {
					q.must(admin.Publish(q.Context(), "g.urgent", client.Record{}))
				}

				for range c.rounds {
					q.settleTogether(urgentJobs, c.settle)
				}

				for range 5 {
					q.must(admin.Publish(q.Context(), "g.bulk", client.Record{}))
				}

				consumer, err := admin.OpenConsumer(q.Context(), "g.workers", client.ConsumeOptions{})
				q.must(nil, err)
				defer consumer.Close()

				for done := range urgentJobs {
					job, err := consumer.Next(q.Context())
					q.must(nil, err)
					if job.Topic != "g.urgent" {
						q.Fatalf("a job of %s overtook %d urgent jobs", job.Topic, urgentJobs-done)
					}

					time.Sleep(500 * time.Millisecond)
					job.Ack()
				}
			})
		})
	}
}

// A Celery worker hands back its prefetched tasks in this way.
func TestHandedBackJobsGoBeforeNewerOnes(t *testing.T) {
	const handedBack = 24
	withQueue(t, 4, func(q queueTest) {
		admin := q.as("admin")
		q.must(admin.Groups().Create(q.Context(), "g.workers", q.rankedSpec(), client.Earliest()))
		for range handedBack {
			q.must(admin.Publish(q.Context(), "g.urgent", client.Record{Body: []byte("old")}))
		}

		q.settleTogether(handedBack, func(job *client.Delivery) { q.must(nil, job.Postpone(0)) })
		for range 5 {
			q.must(admin.Publish(q.Context(), "g.urgent", client.Record{Body: []byte("new")}))
		}

		consumer, err := admin.OpenConsumer(q.Context(), "g.workers", client.ConsumeOptions{})
		q.must(nil, err)
		defer consumer.Close()

		for done := range handedBack {
			job, err := consumer.Next(q.Context())
			q.must(nil, err)
			if string(job.Body) != "old" {
				q.Fatalf("a newer job overtook %d that were handed back", handedBack-done)
			}

			time.Sleep(500 * time.Millisecond)
			job.Ack()
		}
	})
}

// settleTogether lets a worker hold count jobs for a while, settle each of them, and leave.
func (q queueTest) settleTogether(count int, settle func(*client.Delivery)) {
	consumer, err := q.as("admin").OpenConsumer(q.Context(), "g.workers", client.ConsumeOptions{})
	q.must(nil, err)

	ctx, cancel := context.WithTimeout(q.Context(), time.Minute)
	defer cancel()

	jobs := make([]*client.Delivery, count)
	for i := range jobs {
		if jobs[i], err = consumer.Next(ctx); err != nil {
			q.Fatalf("after %d jobs: %v", i, err)
		}
	}

	time.Sleep(time.Second)
	for _, job := range jobs {
		settle(job)
	}
	q.must(nil, consumer.Close())
}

func TestANewTopicGetsItsRank(t *testing.T) {
	withQueue(t, 3, func(q queueTest) {
		admin := q.as("admin")
		q.must(admin.Topics().Create(q.Context(), "g.jobs.bulk", client.TopicSpec{}))
		spec := client.GroupSpec{Topics: []string{"g.jobs.>"}, Ranks: []string{"g.jobs.urgent.*"}, MaxInFlight: 1}
		q.must(admin.Groups().Create(q.Context(), "g.workers", spec, client.Earliest()))
		for range 3 {
			q.must(admin.Publish(q.Context(), "g.jobs.bulk", client.Record{}))
		}

		consumer, err := admin.OpenConsumer(q.Context(), "g.workers", client.ConsumeOptions{})
		q.must(nil, err)
		defer consumer.Close()
		job, err := consumer.Next(q.Context())
		q.must(nil, err)

		q.must(admin.Topics().Create(q.Context(), "g.jobs.urgent.eu", client.TopicSpec{}))
		for range 2 {
			q.must(admin.Publish(q.Context(), "g.jobs.urgent.eu", client.Record{}))
		}

		for _, want := range []string{"g.jobs.urgent.eu", "g.jobs.urgent.eu", "g.jobs.bulk"} {
			job.Ack()
			job, err = consumer.Next(q.Context())
			q.must(nil, err)
			if job.Topic != want {
				q.Fatalf("got a job of %s, want one of %s", job.Topic, want)
			}
		}
	})
}

func TestRanksWaitForTheUpgrade(t *testing.T) {
	const advice = "ranks needs cluster version 3, but the cluster has version 2; upgrade all nodes, then run: " +
		"waxwing cluster finalize-upgrade 3"

	withQueue(t, 2, func(q queueTest) {
		spec := q.rankedSpec()
		groups := q.as("admin").Groups()
		_, err := groups.Create(q.Context(), "g.workers", spec, client.Earliest())
		wantText(t, err, advice)

		q.must(groups.Create(q.Context(), "g.workers", client.GroupSpec{Topics: spec.Topics}, client.Earliest()))
		_, err = groups.Alter(q.Context(), "g.workers", client.GroupSpec{Ranks: spec.Ranks})
		wantText(t, err, advice)

		https := webtest.Dial(q, q.cluster.Followers()[0], "admin")
		https.Do("PUT", "/v1/groups/g.web", `{"topics":["g.urgent"],"ranks":["g.urgent"]}`).Want(400, advice)
		https.Do("PATCH", "/v1/groups/g.workers", `{"ranks":["g.urgent"]}`).Want(400, advice)

		// A client that writes back all settings names the ranks, too.
		q.must(groups.Alter(q.Context(), "g.workers", client.GroupSpec{MaxDeliver: 3}, "ranks"))
	})
}

// The leader must read the records of a group with an order, and it cannot read one of the urgent topic.
func TestADamagedRankHoldsUpNoLowerOne(t *testing.T) {
	suite.Need(t, suite.Check)
	withDamage(t, func(t *testing.T, n *brokertest.Node) {
		const bulkJobs = 3
		publisher := n.Dial(t, "publisher")
		for i := range bulkJobs {
			publisher.Publish("bulk", uint64(i), "job")
		}
		createGroup(t, n, "g", client.GroupSpec{Topics: []string{"t", "bulk"}, Ranks: []string{"t"}, Order: client.OrderKey})

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()

		done := 0
		err := n.Cluster.Native("member").Consume(ctx, "g", client.ConsumeOptions{},
			func(_ context.Context, job *client.Delivery) error {
				time.Sleep(2 * time.Second)
				if job.Topic == "bulk" {
					done++
				}
				return nil
			})
		if done != bulkJobs || !errors.Is(err, client.ErrCorrupt) {
			t.Errorf("got %d jobs of the lower rank and then %v, want %d and then corrupt", done, err, bulkJobs)
		}
	})
}
