package clients

import (
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

// memberKilled lets two members share two partitions and kills the first one, which leads the group. The second one
// must take over at the committed offset.
func memberKilled(c *cell) {
	c.create(c.topic, 2)
	observer, err := kgo.NewClient(kgo.SeedBrokers(c.cluster.KafkaAddresses()...),
		kgo.DialTLSConfig(c.cluster.TLS(nativeName)))
	c.must(err)
	defer observer.Close()

	first := c.start("first", driver.Job{Action: driver.Join}, driver.Record{})
	last, next := int64(-1), time.Tick(driver.Interval)
	for ; !c.hasCommitted(observer); <-next {
		last = c.round(last+1, first, first)
	}
	second := c.start("second", driver.Job{Action: driver.Join}, driver.Record{})
	for ; !first.hasReadOne(last) || !second.hasReadOne(last); <-next {
		last = c.round(last+1, first, second)
	}
	first.kill()
	c.round(last+1, first, second)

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

// hasCommitted reports whether the group has committed a record of both partitions.
func (c *cell) hasCommitted(observer *kgo.Client) bool {
	request := kmsg.NewPtrOffsetFetchRequest()
	request.Group = c.topic
	request.Topics = []kmsg.OffsetFetchRequestTopic{{Topic: c.topic, Partitions: []int32{0, 1}}}
	answer, err := request.RequestWith(c.ctx, observer)
	if err != nil || len(answer.Topics) != 1 {
		c.Logf("fetch offsets: %+v, %v", answer, err)
		return false
	}
	p := answer.Topics[0].Partitions
	return len(p) == 2 && p[0].Offset > 0 && p[1].Offset > 0
}
