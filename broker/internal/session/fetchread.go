package session

import (
	"errors"
	"fmt"
	"math"
	"sync"

	"github.com/waxwing-mq/waxwing/broker/internal/request"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/storage"
)

var (
	errOutOfRange = request.New(protocol.CodeOutOfRange, "the offset is outside the partition")
	errBehind     = request.New(protocol.CodeNotCaughtUp,
		"this node does not have the offset, and may be behind; try again, or ask the leader")
)

var unpackBuffers = sync.Pool{New: func() any { return new([]byte) }}

// attempt gives each part an outcome. It reads records only if the budget has room, and reports whether it had.
func (f *fetching) attempt() (hadRoom bool) {
	buf := f.c.acquireBuffer(f.c.ctx)
	if buf != nil {
		defer f.c.releaseBuffer(buf)
	}
	f.policy = f.c.Node.Authority.Policy()
	var t *state.Topic
	var fail *request.Error
	for i := range f.Parts {
		p := &f.Parts[i]
		if i == 0 || p.Topic != f.Parts[i-1].Topic {
			t, fail = f.c.readableTopic(p.Topic)
		}
		if p.Fetched = (Fetched{Fail: fail}); fail == nil {
			p.Fail = f.readPart(t, p, buf)
		}
		if f.behind && p.mayBeStale() {
			p.Fail = errBehind
		}
	}
	f.batch, f.record = batch.Batch{}, batch.Record{} // they point into the buffer
	return buf != nil
}

// readPart encodes the records of a part, as far as they fit. buf may be nil.
func (f *fetching) readPart(t *state.Topic, p *FetchPart, buf *[]byte) *request.Error {
	partition, fail := f.c.Node.readable(t, p.Partition)
	if fail != nil {
		return fail
	}
	p.id, p.Low, p.End, p.next = partition.ID, partition.Low, partition.Next, p.Offset
	if p.Offset < p.Low || p.Offset > p.End {
		return errOutOfRange
	}
	p.From = f.Encoder.Len()
	most := min(p.From+min(p.MaxBytes, fetchBytesMax), f.MaxBytes, fetchBytesMax)
	var err error
	for fits := buf != nil; fits && err == nil && p.next < p.End && f.mayRead(most); {
		fits, err = f.read(p, buf, most)
		f.countUnsent()
	}
	if f.Encoder.Len() == 0 {
		most = math.MaxInt
	}
	f.Encoder.EndPart(p.Offset, p.next, most)
	f.countUnsent()
	p.To, p.End = f.Encoder.Len(), max(p.End, p.next)
	if err != nil && p.next == p.Offset { // else the next fetch meets the error
		return f.readError(t, p, err)
	}
	return nil
}

// mayRead reports whether the limits allow another read.
func (f *fetching) mayRead(most int) bool {
	return f.scanned < fetchScanBytesMax && (f.cost.records == 0 || f.Encoder.Len() < most && f.c.hasRoom())
}

func (f *fetching) countUnsent() {
	bytes := int64(f.Encoder.Len())
	f.c.Account.Unsent.Add(int(bytes - f.cost.bytes))
	f.cost.bytes = bytes
}

// read encodes the next stored batches of a part, and reports whether all of them did fit.
func (f *fetching) read(p *FetchPart, buf *[]byte, most int) (fits bool, err error) {
	stored, next, _, err := f.c.Node.Store.Read(p.id, p.next, min(most-f.Encoder.Len(), deliverBytes), (*buf)[:0])
	if err != nil || next <= p.next {
		return false, err
	}
	*buf = stored
	f.scanned += len(stored)
	if stored, _, err = deliverable(f.c, f.policy, stored); err != nil {
		return false, err
	}
	for nowMs := f.c.Node.Replica.LogTimeMs(); len(stored) > 0; {
		if stored, err = batch.Parse(stored, &f.batch); err == nil {
			fits, err = f.encodeBatch(p, most, nowMs)
		}
		if err != nil {
			return false, fmt.Errorf("%w: %w", storage.ErrCorrupt, err)
		} else if !fits {
			return false, nil
		}
	}
	p.next = next
	return true, nil
}

// encodeBatch encodes the records of f.batch from p.next on that have not expired.
func (f *fetching) encodeBatch(p *FetchPart, most int, nowMs int64) (fits bool, err error) {
	b, r := &f.batch, &f.record
	size := batch.UnpackedLen(b.Records)
	switch {
	case f.Encoder.Len()+size <= most:
		buf := unpackBuffers.Get().(*[]byte)
		defer unpackBuffers.Put(buf)
		err = b.UnpackInto(buf)
	case p.next > p.Offset: // the next fetch takes it whole
		return false, nil
	default: // the next fetch needs it again
		err = f.c.Node.unpacked.Unpack(b)
	}
	if f.scanned += max(size-len(b.Raw), 0); err != nil {
		return false, err
	}
	records, offsets := f.names.Records(b.Records), b.Offsets()
	for records.Next(r) {
		at, limit := offsets.Next(), most
		if at < p.next || b.Expired(r, nowMs) {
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
	return true, records.Err()
}

func (f *fetching) readError(t *state.Topic, p *FetchPart, err error) *request.Error {
	switch {
	case errors.Is(err, storage.ErrTrimmed):
		return errOutOfRange
	case errors.Is(err, storage.ErrClosed), errors.Is(err, storage.ErrRange):
		return errBehind
	case errors.Is(err, storage.ErrCorrupt):
		return f.c.Node.corrupt(t.Name, p.Partition, p.next, err)
	}
	return request.From(f.c.Node.Logger, err)
}
