package session

import (
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// runBytes is the approximate size of a run without its strings and records. A run is a sequence of records of one
// batch with consecutive offsets.
const runBytes = 128

// newRun returns a run of a batch, without records.
func newRun(p *topicstate.Partition, b *batch.Batch) protocol.Run {
	r := protocol.Run{Topic: string(p.Topic), Partition: p.Index, Incarnation: uint64(p.Incarnation), ID: uint64(p.ID),
		TimeMs: b.TimeMs, Publisher: b.Publisher, SPKI: b.SPKI, PolicyVer: b.PolicyVersion}
	if o := b.Origin; o != nil {
		r.Origin = []protocol.Origin{{Topic: o.Topic, Partition: o.Partition, Offset: int64(o.Offset), TimeMs: o.TimeMs,
			Publisher: o.Publisher, SPKI: o.SPKI, Reason: o.Reason, Count: o.Count}}
	}
	return r
}

// overheadOf returns the approximate size of a run without its records.
func overheadOf(r *protocol.Run) int {
	size := runBytes + len(r.Topic) + len(r.Publisher)
	for _, o := range r.Origin {
		size += runBytes + len(o.Topic) + len(o.Publisher) + len(o.Reason)
	}
	return size
}

// runs are the records of a RECORDS frame. Gaps can make a run of every record, so their overhead has a limit.
type runs struct {
	list     []protocol.Run
	overhead int
	saved    int // how many bytes the compressed runs are smaller than their records
}

func (r *runs) full() bool { return r.overhead >= protocol.RunsMax*runBytes }

// add adds the records of a part from the cursor on, and lowers part.Next if some do not fit. The batches of the part
// must come from readUnpacked.
func (r *runs) add(reader *Reader, cur *cursor, part *protocol.DeliverPart) (fail *apierror.Error) {
	p := topicstate.Partition{ID: cur.id, Topic: cur.key.name, Index: cur.key.partition, Incarnation: cur.key.incarnation}
	var b batch.Batch
	for stored := part.Batches; len(stored) > 0 && fail == nil; {
		if stored, fail = reader.Parse(stored, &b); fail != nil {
			break
		}
		left, err := r.addBatch(reader, &p, &b, cur.next)
		fail = reader.Corrupt(err)
		if left >= 0 {
			part.Next = int64(left)
			break
		}
	}

	return fail
}

// addBatch adds the unexpired records of a batch, starting at the offset from. It returns the offset of the first
// record that did not fit, or -1 if all did.
func (r *runs) addBatch(reader *Reader, p *topicstate.Partition, b *batch.Batch, from topic.Offset) (topic.Offset,
	error) {
	if batch.IsCompressed(b.Records) {
		return r.addCompressed(p, b), nil
	}

	var record batch.Record
	var last *protocol.Run
	var names batch.Names
	records := names.Records(b.Records)
	offsets := b.Offsets()

	// A run points into b.Records, so nothing is copied. begin is the byte at which the current run starts, and end is the
	// byte at which the previous record ended.
	for begin, end := 0, 0; records.Next(&record); end = len(b.Records) - len(records.Rest()) {
		at := offsets.Next()
		if at < from || reader.Expired(b, &record) {
			continue
		}

		// A run has only its first offset and a count, so each gap in the offsets needs a new run.
		if last == nil || last.Offset+int64(last.Count) != int64(at) {
			if r.full() {
				return at, nil
			}
			r.list = append(r.list, newRun(p, b))
			last = &r.list[len(r.list)-1]
			begin = end
			last.Offset = int64(at)
			r.overhead += overheadOf(last)
		}

		last.Count++
		last.Records = b.Records[begin : len(b.Records)-len(records.Rest())]
	}

	return -1, records.Err()
}

// addCompressed is addBatch for a batch that stays compressed. See Reader.isOneRun.
func (r *runs) addCompressed(p *topicstate.Partition, b *batch.Batch) topic.Offset {
	if r.full() {
		return b.BaseOffset
	}

	run := newRun(p, b)
	run.Offset = int64(b.BaseOffset)
	run.Count = b.Count
	run.Records = b.Records
	r.list = append(r.list, run)
	r.overhead += overheadOf(&run)
	r.saved += batch.UnpackedLen(b.Records) - len(b.Records)
	return -1
}

// frame returns the frame for the parts from which the runs were made.
func (r *runs) frame(sub uint64, parts []protocol.DeliverPart, cost credit) *protocol.Records {
	m := &protocol.Records{Sub: sub, Bytes: uint64(cost.bytes), Records: uint64(cost.records), Runs: r.list}
	for _, p := range parts {
		m.Positions = append(m.Positions,
			protocol.Position{Topic: p.Topic, Partition: p.Partition, Incarnation: p.Incarnation, Next: p.Next, End: p.End})
	}
	return m
}
