package client

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// DialPublish is Dial and PublishAsync for a program that connects to publish one record. The record leaves right after
// the TLS handshake, so it is acknowledged after three round trips in place of five. That holds for a record of up to
// 16 KiB and a topic that exists; any other takes the usual way. The client is an ordinary one, and must be closed.
//
// The future has the record's outcome. The errors of DialPublish itself are those of Dial, and then the record is not
// stored. The exception is an *UnknownOutcomeError: the connection was lost after the record had left and before the
// broker's first response. The client then does not know the record's partition, so it cannot repeat the record safely,
// and tries no other server.
func DialPublish(ctx context.Context, opts Options, topicName string, r Record, options ...PublishOption) (*Client,
	*Future, error) {
	first := newFirstRecord(ctx, topicName, batch.Record(r), optionsOf(options))
	c, err := dial(ctx, opts, first)
	switch {
	case err != nil:
		return nil, nil, err
	case first != nil && first.future != nil:
		return c, first.future, nil
	}
	return c, c.PublishAsync(ctx, topicName, r, options...), nil
}

// firstRecord is a record that is sent with HELLO, before its topic is resolved.
type firstRecord struct {
	dialing   context.Context // the context of DialPublish, which spans all attempts
	topic     string
	record    batch.Record
	partition uint32  // see protocol.ResolvedTopic.Route
	future    *Future // nil if the broker could not route the record, so it must be published again
	withheld  bool    // the latest attempt has not sent the record
}

// firstBytesMax limits a firstRecord. A broker that refuses the client still reads that many bytes before it closes the
// connection. Unread bytes would reset the connection, and the refusal could be lost.
const firstBytesMax = 16 << 10

// newFirstRecord returns nil if the record must wait for WELCOME.
func newFirstRecord(ctx context.Context, name string, r batch.Record, opt PublishOption) *firstRecord {
	const n = firstBytesMax
	limits := batch.Limits{RecordBytes: n, Records: 1, Bytes: n}
	_, err := topic.ParseName(name)
	if err != nil || checkRecord(name, &r, &limits) != nil || opt.atomic() || opt.partition >= protocol.PartitionHashed {
		return nil
	}

	// The number of partitions is not known yet. So send a hash, from which both sides compute the partition later.
	f := &firstRecord{dialing: ctx, topic: name, record: r, partition: protocol.PartitionHashed | rand.Uint32()}
	if opt.hasPartition {
		f.partition = opt.partition
	} else if r.Key != nil {
		f.partition = protocol.PartitionHashed | topic.PartitionFor(r.Key, protocol.PartitionHashed)
	}
	return f
}

// firstID is the request ID of a firstRecord.
const firstID = 1

func (f *firstRecord) frame(producerID [16]byte) []byte {
	return protocol.AppendFrame(nil, &protocol.Publish{Producer: producerID, Batches: []protocol.PublishBatch{{
		Topic: f.topic, Partition: f.partition, Incarnation: protocol.IncarnationWelcomed, Count: 1,
		Records: batch.AppendRecord(nil, &f.record)}}}, firstID)
}

// failed returns the error for a failed attempt that has sent the record. A broker handles the record only after it has
// sent WELCOME. So a refusal or a TLS alert proves that the record is not stored; any other error leaves that open.
func (f *firstRecord) failed(err error) error {
	_, refused := errors.AsType[*RefusedError](err)
	op, ok := errors.AsType[*net.OpError](err)
	tlsAlert := ok && op.Op == "remote error"
	if refused || tlsAlert {
		return err
	}
	return &UnknownOutcomeError{Op: "publish", Resource: f.topic, Err: err}
}

// adopt registers the first record as an ordinary batch in flight over s, which has not started yet. From then on it is
// answered, repeated and timed out like any other.
func (p *producer) adopt(s *session, f *firstRecord) {
	id := s.ids.Add(firstID)
	partition, ok := s.welcome.Topic.Route(f.partition)
	if !ok {
		// The broker finds no partition either, and rejects the record. Ignore that answer: DialPublish publishes the record
		// again in the usual way.
		s.pending[id] = func(protocol.Message, error) {}
		return
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	t, _ := p.topicLocked(f.topic) // the name is valid, and a new producer refuses nothing
	p.describeLocked(t, &s.welcome.Topic)
	p.activateLocked(t)

	b := p.newBatchLocked(t.name, batch.MaxRecordLen(&f.record))
	q := t.parts[partition]
	f.future = b.add(0, &f.record)
	f.future.markAsync()
	q.push(b)
	s.pubs[id] = []*pubBatch{q.pop()}
	p.pendingBytes, p.sentBatches = b.bytes(), 1
}
