package clients

import (
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

var joining = driver.Job{Action: driver.Join}

// memberKilled lets two members share two partitions and kills the first one, which leads a classic group. The
// second one must take over at the committed offset.
func memberKilled(c *cell) {
	first, second, last := c.startPair(joining, joining)

	first.kill()
	c.round(last+1, first, second)

	c.checkMembers(first, second)
}

// startPair creates two partitions, and starts two members: the second once the first has committed in both. It returns
// when each reads one partition, with the last offset of these.
func (c *cell) startPair(firstJob, secondJob driver.Job) (first, second *process, last int64) {
	c.Helper()
	c.create(c.topic, 2)
	observer := c.kafkaClient(nativeName)

	first = c.start("first", firstJob, driver.Record{})
	last = -1
	for next := time.Tick(driver.Interval); slices.Min(c.groupOffsets(observer, 2)) <= 0; <-next {
		last = c.round(last+1, first, first)
	}

	second = c.start("second", secondJob, driver.Record{})
	return first, second, c.awaitSharing(last, first, second)
}

// awaitSharing publishes records after the offset last, until each member reads one partition. It checks the group's
// type, and returns the new last offset.
func (c *cell) awaitSharing(last int64, first, second *process) int64 {
	c.Helper()
	for next := time.Tick(driver.Interval); !first.hasReadOne(last) || !second.hasReadOne(last); <-next {
		c.wantRunning(first, second)
		last = c.round(last+1, first, second)
	}

	c.wantGroupType()
	return last
}

func (c *cell) wantRunning(processes ...*process) {
	c.Helper()
	for _, p := range processes {
		if p.ended() {
			c.Fatalf("%s has ended", p.name)
		}
	}
}

// checkMembers ends the members of startPair and their successors. Together they must have read every record, and only
// the first may have begun at the start.
func (c *cell) checkMembers(members ...*process) {
	c.Helper()
	for partition := range int32(2) {
		for _, r := range c.check(partition, members...) {
			if !slices.ContainsFunc(members, func(p *process) bool { return p.hasRead(partition, r.Offset) }) {
				c.Errorf("no member read offset %d of partition %d", r.Offset, partition)
			}
		}

		for _, p := range members[1:] {
			if p.hasRead(partition, 0) {
				c.Errorf("%s read partition %d from the start, not from the committed offset", p.name, partition)
			}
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
