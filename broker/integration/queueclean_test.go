package integration

import (
	"crypto/rand"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestFullQuotaFreesFinishedJobs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := startLimitedQueue(t, client.TopicSpec{}, "dead")
		q.node.SetPolicy(t, brokertest.Policy+"\nquotas: [{topics: [jobs], storage: 50KiB}]\n")
		probe := func() error { return clienttest.ErrOf(q.Publish(t.Context(), "jobs", client.Record{})) }

		// Another topic has most of the segment, which is so not worth rewriting for its space.
		other := make([]byte, 500<<10)
		rand.Read(other)
		q.must(q.Topics().Create(t.Context(), "other", client.TopicSpec{}))
		q.must(q.Publish(t.Context(), "other", client.Record{Body: other}))

		q.publish("dies", 1, 10)
		q.publish("succeeds", 1, 60<<10)
		time.Sleep(time.Minute)
		if probe() == nil || q.node.Replica.View().Segment() != 1 {
			t.Fatal("unfinished jobs fill the quota, but a publish has succeeded, or the segment was rotated in vain")
		}

		q.work(2)
		time.Sleep(25 * time.Second)
		if err := probe(); err != nil {
			t.Errorf("the queue needs only one small job, but: %v", err)
		}
	})
}

// The quota counts a share of the deleted jobs that are stored together with a dead one.
func TestFullQuotaFreesJobsBeforeADeadOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := startLimitedQueue(t, client.TopicSpec{}, "")
		q.publish("succeeds", 1, 200<<10)
		q.publish("dies", 1, 10)
		q.node.SetPolicy(t, brokertest.Policy+"\nquotas: [{topics: [jobs], storage: 50KiB}]\n")

		q.work(2)
		time.Sleep(25 * time.Second)
		q.must(q.Publish(t.Context(), "jobs", client.Record{}))
	})
}

func TestIdleNodeDoesNoWorkForEachDeadLetter(t *testing.T) {
	suite.Need(t, suite.Check)

	const deadLetters = 2000
	for name, spec := range map[string]client.TopicSpec{"no limit": {}, "max_bytes": {MaxBytes: 100_000}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				q := startLimitedQueue(t, client.TopicSpec{}, "dead")
				without := idleBytes()

				for range deadLetters / 50 {
					q.publish("dies", 50, 10)
					q.publish("succeeds", 1, 10_000)
				}
				q.work(deadLetters + deadLetters/50)
				if spec.MaxBytes > 0 { // Until now, the limit would have refused the jobs.
					q.must(q.Topics().Alter(t.Context(), "jobs", spec))
				}

				with := idleBytes()
				t.Logf("bytes in an idle minute: %d without dead letters, %d with %d", without, with, deadLetters)
				if with > without+100*deadLetters { // Each look at the needed jobs lists them, and a minute has 12.
					t.Error("the node works for each dead letter")
				}
			})
		})
	}
}

// idleBytes counts the bytes that an idle minute allocates. They measure work, but do not depend on the machine.
func idleBytes() uint64 {
	time.Sleep(30 * time.Second)

	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	time.Sleep(time.Minute)
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}
