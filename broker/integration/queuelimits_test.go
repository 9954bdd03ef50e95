package integration

import (
	"crypto/rand"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// limitedQueue is the queue "jobs" with the group "workers", on one node in a bubble.
type limitedQueue struct {
	*client.Client
	t    *testing.T
	node *brokertest.Node
	dir  string
}

func startLimitedQueue(t *testing.T, spec client.TopicSpec, deadLetter string) *limitedQueue {
	q := &limitedQueue{t: t, dir: t.TempDir()}
	q.node = brokertest.Start(t, brokertest.Options{Memory: true, AllPorts: true, Dir: q.dir})
	return q.create(spec, deadLetter)
}

// startDeletingQueue is startLimitedQueue in cluster version 3, where the limits of a queue delete jobs. The nodes
// announce that they know no later version, as old ones would.
func startDeletingQueue(t *testing.T, spec client.TopicSpec, deadLetter string) *limitedQueue {
	cluster := brokertest.StartCluster(t, brokertest.Options{Nodes: 3, Memory: true, AllPorts: true,
		Change: func(o *node.Options) { *brokertest.Field[format.ClusterVersion](o.Peers, "versionMax") = 3 }})
	q := &limitedQueue{t: t, node: cluster.AwaitLeader()}
	return q.create(spec, deadLetter)
}

func (q *limitedQueue) create(spec client.TopicSpec, deadLetter string) *limitedQueue {
	t := q.t
	q.Client = q.node.Cluster.Native("admin")

	spec.Queue = true
	q.must(q.Topics().Create(t.Context(), "jobs", spec))
	if deadLetter != "" {
		q.must(q.Topics().Create(t.Context(), deadLetter, client.TopicSpec{Queue: true}))
	}

	group := client.GroupSpec{Topics: []string{"jobs"}, DeadLetter: deadLetter, Backoff: []time.Duration{time.Hour}}
	q.must(q.Groups().Create(t.Context(), "workers", group, client.Earliest()))
	return q
}

func (q *limitedQueue) must(_ any, err error) {
	q.t.Helper()
	clienttest.Check(q.t, err)
}

// publish adds jobs whose bodies begin with a word, and cannot be compressed.
func (q *limitedQueue) publish(word string, count, bytes int) {
	set := q.NewPublishSet()
	for range count {
		padding := make([]byte, bytes)
		rand.Read(padding)
		set.Add(q.t.Context(), "jobs", client.Record{Body: append([]byte(word), padding...)})
	}
	clienttest.Check(q.t, set.Wait(q.t.Context()))
}

// work takes some jobs. Those that begin with "dies" or "fails" do so, and the others succeed.
func (q *limitedQueue) work(count int) {
	ctx := q.t.Context()
	consumer, err := q.OpenConsumer(ctx, "workers", client.ConsumeOptions{})
	clienttest.Check(q.t, err)

	for range count {
		d, err := consumer.Next(ctx)
		clienttest.Check(q.t, err)

		switch body := string(d.Body); {
		case strings.HasPrefix(body, "dies"):
			clienttest.Check(q.t, d.Term(ctx, "wrong"))
		case strings.HasPrefix(body, "fails"):
			d.Nack()
		default:
			d.Ack()
		}
	}
	clienttest.Check(q.t, consumer.Close())
}

// lowAfterRetention returns the first offset of the queue, once retention has run.
func (q *limitedQueue) lowAfterRetention() int64 {
	time.Sleep(25 * time.Second)
	info, err := q.Topics().Get(q.t.Context(), "jobs")
	clienttest.Check(q.t, err)
	return info.Offsets[0].Low
}

func TestLimitsOfAQueueSkipFinishedJobs(t *testing.T) {
	for name, c := range map[string]struct {
		spec             client.TopicSpec
		word, deadLetter string
	}{
		"records, retry":       {client.TopicSpec{MaxRecords: 100, Protected: true}, "fails", ""},
		"records, dead letter": {client.TopicSpec{MaxRecords: 100}, "dies", "dead"},
		"bytes, parked":        {client.TopicSpec{MaxBytes: 100 << 10, Protected: true}, "dies", ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				q := startDeletingQueue(t, c.spec, c.deadLetter)

				// Most jobs are small and unfinished, so an estimate from the average size would be far too high.
				for range 10 {
					q.publish(c.word, 9, 10)
					q.publish("succeeds", 3, 40<<10)
					q.work(12)
				}
				if low := q.lowAfterRetention(); low != 0 {
					t.Fatalf("90 small jobs are unfinished, but those below %d are deleted", low)
				}

				q.publish("waits", 200, 4<<10)
				if low := q.lowAfterRetention(); low < 120 || low > 295 {
					t.Errorf("200 more jobs exceed the limit, and the queue begins at %d; want 120 to 295", low)
				}
			})
		})
	}
}

func TestLimitsOfAQueueCountScatteredJobs(t *testing.T) {
	for name, spec := range map[string]client.TopicSpec{"records": {MaxRecords: 10}, "bytes": {MaxBytes: 100_000}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				q := startDeletingQueue(t, spec, "")
				for range 30 {
					q.publish("dies", 1, 10_000)
					q.publish("succeeds", 1, 10_000)
				}
				q.work(60)

				if low := q.lowAfterRetention(); low != 40 {
					t.Errorf("the queue begins at %d, want 40: the limit has room for ten dead jobs", low)
				}
			})
		})
	}
}

// A new group needs every offset, and so does a queue without a group. But the offsets of removed jobs are no jobs.
func TestLimitsOfAQueueSkipRemovedJobs(t *testing.T) {
	for name, change := range map[string]func(*limitedQueue){
		"new group": func(q *limitedQueue) {
			q.must(q.Groups().Create(q.t.Context(), "new", client.GroupSpec{Topics: []string{"jobs"}}, client.Earliest()))
		},
		"no group": func(q *limitedQueue) { clienttest.Check(q.t, q.Groups().Delete(q.t.Context(), "workers")) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				q := startDeletingQueue(t, client.TopicSpec{MaxRecords: 100}, "")

				// The dead jobs are large, so the first reads find no removed one.
				for range 30 {
					q.publish("dies", 1, 20<<10)
				}
				q.publish("succeeds", 250, 2<<10)
				q.work(280)

				clienttest.Check(t, q.node.Replica.Rotate(t.Context()))
				q.lowAfterRetention()

				change(q)
				if low := q.lowAfterRetention(); low != 0 {
					t.Fatalf("the queue has 30 jobs, but begins at %d", low)
				}

				q.publish("waits", 110, 10)
				if low := q.lowAfterRetention(); low != 290 {
					t.Errorf("the queue begins at %d, want 290: the limit has room for 100 waiting jobs", low)
				}
			})
		})
	}
}

// The leader must read all these jobs to count them, and needs several rounds for that.
func TestLimitOfAQueueHoldsForManyBytesBeforeRemovedJobs(t *testing.T) {
	suite.Need(t, suite.Check)

	synctest.Test(t, func(t *testing.T) {
		q := startDeletingQueue(t, client.TopicSpec{}, "")
		q.publish("dies", 50, 500<<10)
		q.publish("succeeds", 1, 10)
		q.work(51)
		eraseNow(t, q.Client)

		q.must(q.Topics().Alter(t.Context(), "jobs", client.TopicSpec{MaxRecords: 40}))
		if low := q.lowAfterRetention(); low != 10 {
			t.Errorf("the queue begins at %d, want 10: the limit has room for 40 dead jobs", low)
		}
	})
}

// A group that only looks at a queue holds back finished jobs. These must not push out a dead job of the workers.
func TestLimitsOfAQueueIgnoreOnlookers(t *testing.T) {
	onlookers := map[string]func(*limitedQueue){
		"filters without a worker": func(q *limitedQueue) {
			spec := client.GroupSpec{Topics: []string{"jobs"}, Filters: []client.HeaderFilter{{Name: "a", Value: []byte("b")}}}
			q.must(q.Groups().Create(q.t.Context(), "look", spec, client.Earliest()))
		},
		"Kafka with only subscribe": func(q *limitedQueue) {
			q.node.SetPolicy(q.t, brokertest.PolicyFor("reader", "subscribe", "jobs")+
				"      - {verbs: [consume], topics: [other], groups: [look]}\n")
			queueTest{T: q.t, cluster: q.node.Cluster}.joinAndLeaveTopic("reader", "look", "jobs")
		},
	}

	for name, addOnlooker := range onlookers {
		for limit, spec := range map[string]client.TopicSpec{"records": {MaxRecords: 10}, "bytes": {MaxBytes: 1_000_000}} {
			t.Run(name+", "+limit, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					q := startDeletingQueue(t, spec, "")
					addOnlooker(q)

					// Without an unfinished job, the limit still bounds what the onlooker holds back.
					for range 4 {
						q.publish("succeeds", 5, 100_000)
						q.work(5)
					}
					if low := q.lowAfterRetention(); low < 5 || low > 10 {
						t.Fatalf("the queue begins at %d, want 5 to 10: the limit has room for ten of 20 jobs", low)
					}

					q.publish("dies", 1, 100_000)
					q.work(1)
					for range 4 {
						q.publish("succeeds", 5, 100_000)
						q.work(5)
					}
					if low := q.lowAfterRetention(); low != 20 {
						t.Fatalf("the queue begins at %d, want the only unfinished job, 20", low)
					}

					q.publish("waits", 30, 100_000)
					if low := q.lowAfterRetention(); low < 41 {
						t.Errorf("30 waiting jobs exceed the limit, but the queue begins at %d, before all of them", low)
					}
				})
			})
		}
	}
}

// A group with filters checks no records while it has no worker. These must not push out its own job that has failed.
func TestLimitOfAQueueKeepsTheRetryOfAGroupWithFilters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := startDeletingQueue(t, client.TopicSpec{MaxRecords: 5}, "")
		spec := client.GroupSpec{Topics: []string{"jobs"}, Backoff: []time.Duration{time.Hour},
			Filters: []client.HeaderFilter{{Name: "a", Value: []byte("b")}}}
		q.must(q.Groups().Create(t.Context(), "picky", spec, client.Earliest()))
		q.must(q.Publish(t.Context(), "jobs", client.Record{Headers: []client.Header{{Name: "a", Value: []byte("b")}}}))
		q.work(1)

		consumer, err := q.OpenConsumer(t.Context(), "picky", client.ConsumeOptions{})
		clienttest.Check(t, err)
		d, err := consumer.Next(t.Context())
		clienttest.Check(t, err)
		d.Nack()
		clienttest.Check(t, consumer.Close())

		for range 4 {
			q.publish("succeeds", 2, 10)
			q.work(2)
		}
		if low := q.lowAfterRetention(); low != 0 {
			t.Errorf("the queue begins at %d, want the only unfinished job, 0", low)
		}
	})
}

// A queue can store more than its limits. As a plain topic, it would delete its oldest records at once.
func TestEndingALimitedQueueCountsAsShortening(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := startLimitedQueue(t, client.TopicSpec{MaxRecords: 5, Protected: true}, "")
		q.publish("dies", 1, 10)
		q.work(1)
		for range 5 {
			q.publish("succeeds", 4, 10)
			q.work(4)
		}

		_, err := q.Topics().Alter(t.Context(), "jobs", client.TopicSpec{}, "queue")
		wantError(t, err, client.ErrConflict)

		q.must(q.Topics().Unprotect(t.Context(), "jobs"))
		loss, err := q.Topics().PreviewAlter(t.Context(), "jobs", client.TopicSpec{}, "queue")
		if err != nil || !strings.Contains(strings.Join(loss.Lines, " "), "up to 16 of 21") {
			t.Errorf("the preview says %q, %v; want the 16 records beyond the limit", loss.Lines, err)
		}
		q.must(q.Topics().Alter(t.Context(), "jobs", client.TopicSpec{}, "queue"))
	})
}
