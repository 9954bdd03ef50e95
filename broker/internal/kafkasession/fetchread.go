package kafkasession

import (
	"math"
	"sync"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/internal/policy"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

var errOutOfRange = apierror.New(protocol.CodeOutOfRange, "the offset is outside the partition")

var unpackBuffers = sync.Pool{New: func() any { return new([]byte) }}

// attempt gives each part an outcome. It reads records only if the budget has room, and reports whether it had.
func (f *fetching) attempt() (hadRoom bool) {
	buf, release := f.c.AcquireBuffer(f.c.Context())
	if buf != nil {
		defer release()
	}

	f.reader = f.c.NewReader(policy.Subscribe)
	f.reader.Uncommitted = f.Uncommitted
	var t *state.Topic
	var fail *apierror.Error
	for i := range f.Parts {
		p := &f.Parts[i]
		if i == 0 || p.Topic != f.Parts[i-1].Topic {
			t, fail = readableTopic(f.c, f.right, p.Topic)
		}

		p.Fetched = (Fetched{Fail: fail})
		if fail == nil {
			p.Fail = f.readPart(t, p, buf)
		}
		if f.behind && p.mayBeStale() {
			p.Fail = session.ErrBehind
		}
	}

	f.batch, f.record = batch.Batch{}, batch.Record{} // they point into the buffer
	return buf != nil
}

// readPart encodes the records of a part, as far as they fit. buf may be nil.
func (f *fetching) readPart(t *state.Topic, p *FetchPart, buf *[]byte) *apierror.Error {
	partition, fail := readable(f.c.Node, t, p.Partition)
	if fail != nil {
		return fail
	}

	p.id = partition.ID
	p.Low = partition.Low
	p.End = partition.Next
	p.next = p.Offset
	p.Stable = min(p.End, f.c.Node.Replica.View().Stable(p.id))
	p.until = p.Stable
	if f.Uncommitted {
		p.until = p.End
	}
	if p.Offset < p.Low || p.Offset > p.End {
		return errOutOfRange
	}

	f.Encoder.BeginPart(t.Spec.KafkaCompression)
	p.From = f.Encoder.Len()
	most := min(p.From+min(p.MaxBytes, fetchBytesMax), f.MaxBytes, fetchBytesMax)
	for fits := buf != nil; fits && fail == nil && p.next < p.until && f.mayRead(most); {
		fits, fail = f.read(p, buf, most)
		f.countUnsent()
	}

	if f.Encoder.Len() == 0 {
		most = math.MaxInt
	}

	f.Encoder.EndPart(p.Offset, p.next, most)
	f.countUnsent()
	p.To = f.Encoder.Len()
	p.End = max(p.End, p.next)
	if !f.Uncommitted && p.next > p.Offset { // a transaction may have ended meanwhile
		p.Stable = max(p.Stable, p.next)
	}
	if p.next > p.Offset { // the next fetch meets the error
		return nil
	}
	return fail
}

// mayRead reports whether the limits allow another read.
func (f *fetching) mayRead(most int) bool {
	return f.scanned < fetchScanBytesMax && (f.cost.records == 0 || f.Encoder.Len() < most && f.c.HasRoom())
}

func (f *fetching) countUnsent() {
	bytes := f.Encoder.Len()
	f.c.Account.Unsent.Add(bytes - f.cost.bytes)
	f.cost.bytes = bytes
}

// read encodes the next stored batches of a part, and reports whether all of them did fit.
func (f *fetching) read(p *FetchPart, buf *[]byte, most int) (fits bool, fail *apierror.Error) {
	*buf = (*buf)[:0]
	stored, next, fail := f.reader.Read(p.id, p.next, min(most-f.Encoder.Len(), session.ReadBytes), buf)
	p.pending = f.reader.Pending
	if p.pending != nil {
		return false, nil
	} else if next <= p.next {
		return false, fail
	}

	f.scanned += f.reader.Scanned()
	if stored, _, fail = f.reader.Deliverable(stored); fail != nil {
		return false, fail
	}

	for len(stored) > 0 {
		if stored, fail = f.reader.Parse(stored, &f.batch); fail != nil {
			return false, fail
		}
		size := len(f.batch.Raw)
		if fits, fail = f.encodeBatch(p, most); !fits || fail != nil {
			return false, fail
		}
		p.passed += size
	}

	p.next = next
	return true, nil
}

// encodeBatch encodes the records of f.batch from p.next on that have not expired.
func (f *fetching) encodeBatch(p *FetchPart, most int) (fits bool, fail *apierror.Error) {
	b, r := &f.batch, &f.record
	size := batch.UnpackedLen(b.Records)
	switch {
	case f.Encoder.Len()+size <= most:
		buf := unpackBuffers.Get().(*[]byte)
		defer unpackBuffers.Put(buf)
		fail = f.reader.Corrupt(b.UnpackInto(buf))
	case p.next > p.Offset: // the next fetch takes it whole
		return false, nil
	default: // the next fetch needs it again
		fail = f.reader.Unpack(b)
	}

	f.scanned += max(size-len(b.Raw), 0)
	if fail != nil {
		return false, fail
	}

	records := f.names.Records(b.Records)
	offsets := b.Offsets()
	for records.Next(r) {
		at, limit := offsets.Next(), most
		if at < p.next || f.reader.Expired(b, r) {
			continue
		}
		if f.cost.records == 0 {
			limit = math.MaxInt
		}
		if !f.Encoder.Add(at, &b.Meta, r, limit) {
			return false, nil
		}

		p.next = at + 1
		f.cost.records++
	}

	return true, f.reader.Corrupt(records.Err())
}
