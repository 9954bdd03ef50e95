package clients

import (
	"bytes"
	"fmt"
	"strings"

	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

// roundTrip has the Kafka client and the native client write records of one shape. Both read all of them.
func roundTrip(job driver.Job, shape func(number int) driver.Record) func(*cell) {
	const records = 40
	job.Action = driver.Produce
	return func(c *cell) {
		c.create(c.topic, 1)
		producer, consumer := c.start("producer", job, shape(0)), c.consumer()
		for number := range records {
			producer.send(shape(number))
		}
		c.finish(producer, consumer, shape(records))
		if strings.Contains(strings.Join(producer.log, "\n"), "not compressing") {
			c.Error("librdkafka concluded from the API versions that it must not compress")
		}
	}
}

func (c *cell) consumer() *process {
	return c.start("consumer", driver.Job{Action: driver.Consume}, driver.Record{})
}

// finish requires that every record of the producer is acknowledged, and that the consumer reads up to a last record
// of the native client.
func (c *cell) finish(producer, consumer *process, last driver.Record) {
	producer.finish()
	if n := len(producer.acknowledged()); n != len(producer.sent) {
		c.Errorf("%d of %d records were acknowledged", n, len(producer.sent))
	}
	offset := c.publish(c.topic, 0, last)
	c.await(consumer, "it read the last record", func() bool { return consumer.hasRead(0, offset) })
	c.check(0, producer, consumer)
}

// plain records have a key if their number is even.
func plain(number int) driver.Record {
	r := driver.Record{Value: fmt.Appendf(nil, "value \xfe %040d", number), TimeMs: 1_700_000_000_000 + int64(number)}
	if number%2 == 0 {
		r.Key = fmt.Appendf(nil, "key %d", number)
	}
	return r
}

// compressible records fill more than one block of snappy and lz4.
func compressible(number int) driver.Record {
	r := plain(number)
	r.Value = bytes.Repeat(r.Value, 50)
	return r
}

func withHeaders(number int) driver.Record {
	r := plain(number)
	r.Headers = []driver.Header{{Key: "twice", Value: []byte("b")}, {Key: "twice", Value: []byte("a")},
		{Key: "binary", Value: []byte{1, 0xff, 0x80}}}
	return r
}

func withNullHeader(number int) driver.Record {
	r := plain(number)
	r.Headers = []driver.Header{{Key: "null"}}
	return r
}

func tombstone(number int) driver.Record {
	r := plain(2 * number)
	r.Value = nil
	return r
}

func emptyValue(number int) driver.Record {
	r := plain(2 * number)
	r.Value = []byte{}
	return r
}

// outOfOrder records have timestamps that go back and forth by hours.
func outOfOrder(number int) driver.Record {
	r := plain(number)
	r.TimeMs -= int64(number%7) * 3_600_000
	return r
}
