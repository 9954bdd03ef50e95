package client

import (
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Header is a name (UTF-8) and a value (any bytes, or nil).
//
// For its fields, see [batch.Header].
type Header = batch.Header

// Headers is an ordered list in which names may repeat. Get and Set work with text, Values and Add with bytes.
//
// For its methods, see [batch.Headers].
type Headers = batch.Headers

// Record is what a client publishes. The client copies it before Publish or
// PublishAsync returns, so the slices may be reused at once.
type Record struct {
	// Key chooses the partition: records of one key keep their order, as long as the number of partitions stays the same.
	// Nil means no key; an empty key is a key.
	Key []byte

	// Headers are sent with the body. A record may have one header for every 64 bytes of Limits.RecordBytes; 1,024 are
	// always allowed.
	Headers Headers

	// Body is the payload, any bytes. Nil makes the record a tombstone, which says that its key was deleted; an empty
	// body is []byte{}. A whole encoded record has at most 8 MiB by default, and less on a node with little memory.
	Body []byte

	// TTL is how long after it was appended the record is still delivered, in steps of a millisecond. 0 means no limit.
	// A dead letter keeps the value, but does not expire.
	TTL time.Duration

	// EventTime is when the event happened, rounded down to a millisecond. The zero time means none. The broker only
	// carries it: retention, TTL and seeking use the append time.
	EventTime time.Time
}

// Ack is the proof that a record is durable: it is in the log of a majority of the
// brokers, each of which has fsynced it.
type Ack struct {
	Topic     string
	Partition uint32
	Offset    int64
	Time      time.Time // when the broker appended it
	// Duplicate says that the broker already had the record, from an attempt whose response was lost or from a call with
	// the same IdempotencyKey. Offset is where that one is. The record is stored once.
	Duplicate bool
}

// PublishOption changes how one record is published. The zero value changes nothing.
type PublishOption struct {
	partition    uint32
	hasPartition bool
	expect       int64
	expects      bool
	incarnation  uint64
	key          string
	untraced     *Headers
	hasKey       bool
}

// ToPartition sends the record to this partition, whatever its key says. A partition that was added less than five
// minutes ago may be refused with ErrNotFound. The client then looks the topic up, so try again.
func ToPartition(n uint32) PublishOption {
	return PublishOption{partition: n, hasPartition: true}
}

// ExpectOffset stores the record only if it gets this offset, that is, if nobody else has written to the partition.
// Otherwise the error is an *OffsetError, which matches ErrConflict. If the topic has several partitions, choose one
// with ToPartition or the key. PublishAsync and Schedule refuse this option.
func ExpectOffset(n int64) PublishOption {
	return PublishOption{expect: n, expects: true}
}

// ExpectIncarnation stores the record only if the topic still has this incarnation, which Message and TopicInfo
// contain. Otherwise the error matches ErrRecreated. PublishAsync refuses this option.
func ExpectIncarnation(n uint64) PublishOption {
	return PublishOption{incarnation: n}
}

// atomic reports whether the record must be sent alone.
func (o *PublishOption) atomic() bool { return o.expects || o.incarnation != 0 || o.hasKey }

// optionsOf joins options; the last one of a kind counts.
func optionsOf(opts []PublishOption) (all PublishOption) {
	for _, o := range opts {
		if o.hasPartition {
			all.partition = o.partition
			all.hasPartition = true
		}
		if o.expects {
			all.expect = o.expect
			all.expects = true
		}
		if o.untraced != nil {
			all.untraced = o.untraced
		}
		if o.hasKey {
			all.key = o.key
			all.hasKey = true
		}
		if o.incarnation != 0 {
			all.incarnation = o.incarnation
		}
	}
	return all
}

// choosePartition returns the partition of a record in a topic with count partitions, if the options or the key
// determine one.
func (o *PublishOption) choosePartition(name string, key []byte, count uint32) (n uint32, chosen bool, err error) {
	switch {
	case o.hasPartition && o.partition >= count:
		return 0, false, &RejectedError{Op: "publish", Resource: name, Code: protocol.CodeNotFound,
			Text: fmt.Sprintf("there is no partition %d, the topic has %d; partitions count from 0", o.partition,
				count)}
	case o.hasPartition:
		return o.partition, true, nil
	case key != nil:
		return topic.PartitionFor(key, count), true, nil
	}
	return 0, false, nil
}
