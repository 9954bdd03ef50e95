package clients

import (
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

// publishBrief writes records that mostly expire before anybody can read them, and returns the end of the partition.
func (c *cell) publishBrief() (end int64) {
	for range 3 {
		ack, err := c.native.Publish(c.ctx, c.topic, client.Record{Body: []byte("brief"), TTL: time.Millisecond})
		c.must(err)
		end = ack.Offset + 1
	}
	return end
}

// hiddenEnd has a client follow a partition that often ends in expired records. It must report no error, repeat
// nothing, and invent nothing in their place.
func hiddenEnd(c *cell) {
	c.create(c.topic, 1)
	consumer := c.consumer()
	var want, got []int64
	for range 4 {
		c.publishBrief()
		<-time.After(2 * driver.Interval) // the length of the fault: the test holds for any
		for range 2 {
			want = append(want, c.publish(c.topic, 0, plain(0)))
		}
		c.await(consumer, "it read the last record", func() bool { return consumer.hasRead(0, want[len(want)-1]) })
	}

	for _, e := range consumer.all(driver.Read) {
		if string(e.Value) != "brief" {
			got = append(got, e.Offset)
		}
	}

	if !slices.Equal(got, want) {
		c.Errorf("the client read the offsets %v, want %v", got, want)
	}
}

// noLag requires that a group commits the end of a partition whose last records have expired.
func noLag(c *cell) {
	c.create(c.topic, 1)
	observer := c.kafkaClient(nativeName)

	c.publish(c.topic, 0, plain(0))
	member := c.start("member", driver.Job{Action: driver.Join}, driver.Record{})
	for range 2 { // after a record in the same answer, and alone
		end := c.publishBrief()
		for next := time.Tick(driver.Interval); c.groupOffsets(observer, 1)[0] != end; <-next {
			if member.ended() {
				c.Fatalf("the member ended before it committed offset %d", end)
			}
		}
	}

	c.wantGroupType()
}
