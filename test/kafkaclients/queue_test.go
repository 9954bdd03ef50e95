package clients

import (
	"slices"
	"syscall"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

// queueWithDefaults lets members work on a queue, although their default is to start at the end.
func queueWithDefaults(c *cell) {
	const jobs = 100
	topics := c.native.Topics()
	observer := c.kafkaClient(nativeName)

	// A new client knows the new partition at once.
	fill := func(partition uint32) {
		publisher := c.cluster.Dial(c.T, c.cluster.ClientOptions(nativeName, 0))
		for range jobs {
			_, err := publisher.Publish(c.ctx, c.topic, client.Record{Body: []byte("job")}, client.ToPartition(partition))
			c.must(err)
		}
	}

	// work runs a member until it has committed the ends of the partitions. It must have read the last jobs of each.
	work := func(name string, ends ...int64) {
		partitions := int32(len(ends))
		member := c.start(name, driver.Job{Action: driver.Join, DefaultReset: true}, driver.Record{})
		for next := time.Tick(driver.Interval); !slices.Equal(c.groupOffsets(observer, partitions), ends); <-next {
			c.wantRunning(member)
		}

		c.wantGroupType()
		member.finish()

		for partition, end := range ends {
			for offset := end - jobs; offset < end; offset++ {
				if !member.hasRead(int32(partition), offset) {
					c.Fatalf("%s has committed job %d of partition %d, but never got it", name, offset, partition)
				}
			}
		}
	}

	_, err := topics.Create(c.ctx, c.topic, client.TopicSpec{Queue: true})
	c.must(err)
	fill(0)
	work("first", jobs)

	c.publish(c.topic, 0, plain(0))
	_, err = topics.Purge(c.ctx, c.topic)
	c.must(err)
	_, err = topics.Alter(c.ctx, c.topic, client.TopicSpec{Partitions: 2})
	c.must(err)

	fill(0)
	fill(1)
	work("second", 2*jobs+1, jobs)
}

// assignedToReplacedQueue replaces the queue of a Java consumer that uses assign(). The consumer keeps its position, so
// its commits would delete the first jobs of the new queue unread.
func assignedToReplacedQueue(c *cell) {
	const oldJobs, newJobs = 10, 30
	observer := c.kafkaClient(nativeName)
	job := driver.Job{Action: driver.Consume,
		Java: map[string]string{"group.id": c.topic, "auto.commit.interval.ms": "300"}}

	create := func(jobs int) {
		_, err := c.native.Topics().Create(c.ctx, c.topic, client.TopicSpec{Queue: true})
		c.must(err)

		for i := range jobs {
			c.publish(c.topic, 0, plain(i))
		}
	}
	awaitCommit := func(p *process, offset int64) {
		for next := time.Tick(driver.Interval); c.groupOffsets(observer, 1)[0] != offset; <-next {
			c.wantRunning(p)
		}
	}

	create(oldJobs)
	stale := c.start("stale", job, driver.Record{})
	awaitCommit(stale, oldJobs)

	// A consumer that saw the new queue while it was still short would start again by itself.
	c.must(stale.cmd.Process.Signal(syscall.SIGSTOP))
	c.must(c.native.Topics().Delete(c.ctx, c.topic))
	create(newJobs)
	c.must(stale.cmd.Process.Signal(syscall.SIGCONT))

	c.await(stale, "it read the last job", func() bool { return stale.hasRead(0, newJobs-1) })
	stale.finish()

	restarted := c.start("restarted", job, driver.Record{})
	awaitCommit(restarted, newJobs)
	restarted.finish()

	reads := slices.Concat(stale.all(driver.Read)[oldJobs:], restarted.all(driver.Read))
	for offset := range int64(newJobs) {
		if !slices.ContainsFunc(reads, func(e driver.Event) bool { return e.Offset == offset }) {
			c.Errorf("job %d of the new queue is committed, but nobody got it", offset)
		}
	}
}
