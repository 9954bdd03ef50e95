package clients

import (
	"slices"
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
