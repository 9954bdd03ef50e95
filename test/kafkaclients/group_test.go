package clients

import (
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

// memberKilled lets two members share two partitions and kills the first one, which leads the group. The second one
// must take over at the committed offset.
func memberKilled(c *cell) {
	c.create(c.topic, 2)
	observer := c.kafkaClient(nativeName)

	first := c.start("first", driver.Job{Action: driver.Join}, driver.Record{})
	last, next := int64(-1), time.Tick(driver.Interval)
	for ; slices.Min(c.groupOffsets(observer, 2)) <= 0; <-next {
		last = c.round(last+1, first, first)
	}
	second := c.start("second", driver.Job{Action: driver.Join}, driver.Record{})
	for ; !first.hasReadOne(last) || !second.hasReadOne(last); <-next {
		last = c.round(last+1, first, second)
	}
	first.kill()
	c.round(last+1, first, second)
	c.wantClassicProtocol()

	for partition := range int32(2) {
		for _, r := range c.check(partition, first, second) {
			if !first.hasRead(partition, r.Offset) && !second.hasRead(partition, r.Offset) {
				c.Errorf("no member read offset %d of partition %d", r.Offset, partition)
			}
		}
		if second.hasRead(partition, 0) {
			c.Errorf("the second member read partition %d from the start, not from the committed offset", partition)
		}
	}
}

// round publishes a record at an offset of both partitions, waits until members have read both, and returns the offset.
func (c *cell) round(offset int64, first, second *process) int64 {
	c.Helper()
	for partition := range int32(2) {
		c.publish(c.topic, partition, plain(2*int(offset)+int(partition)))
		c.await(second, "the group read a new record", func() bool {
			return first.hasRead(partition, offset) || second.hasRead(partition, offset)
		})
	}
	return offset
}

// hasReadOne reports whether a member has read an offset in exactly one of the two partitions.
func (p *process) hasReadOne(offset int64) bool { return p.hasRead(0, offset) != p.hasRead(1, offset) }
