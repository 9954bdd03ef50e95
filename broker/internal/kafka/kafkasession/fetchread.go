package kafkasession

import (
	"math"
	"sync"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

var errOutOfRange = apierror.New(protocol.CodeOutOfRange, "the offset is outside the partition")

var unpackBuffers = sync.Pool{New: func() any { return new([]byte) }}

// attempt gives each part an outcome. It reads records only if the budget has room, and reports whether it had.
func (f *fetching) attempt() (hadRoom bool) {
	buf := f.caller.Unsent.AcquireBuffer(f.caller.Context())
	if buf != nil {
		defer buf.Release()
	}

	f.reader = f.caller.NewReader(policy.Subscribe)
	f.reader.Uncommitted = f.Uncommitted

	if f.Router != nil {
		f.Router.Refresh()
	}

	// A request lists the partitions of a topic together, so one check of the right covers them.
	var t *topicstate.Topic
	var fail *apierror.Error
	for i := range f.Parts {
		p := &f.Parts[i]
		if i == 0 || p.Topic != f.Parts[i-1].Topic {
			t, fail = readableTopic(f.caller, f.right, p.Topic)
		}

		p.Fetched = Fetched{Fail: fail}
		if fail == nil {
			p.Fail = f.readPart(t, p, buf)
		}
		if f.behind && p.mayBeStale() {
			p.Fail = session.ErrBehind
		}
	}

	f.batch, f.record = batch.Batch{}, batch.Record{} // They point into the buffer, which is released now.
	return buf != nil
}

// readPart sets the offsets of a part, which is one partition of the fetch, and encodes as many of its records as fit.
// If buf is nil, the budget has no room, and no records are read.
func (f *fetching) readPart(t *topicstate.Topic, p *FetchPart, buf *session.ReadBuffer) *apierror.Error {
	partition, fail := readablePartition(f.caller.Node, t, p.Partition)
	if fail != nil {
		return fail
	}

	p.id = partition.ID
	p.Low = partition.Low
	p.End = partition.Next
	p.inQueue = t.Spec.Queue
	p.Stable = min(p.End, f.caller.Node.Replica.View().Stable(p.id))
	p.until = p.Stable
	if f.Uncommitted {
		p.until = p.End
	}

	if f.Router != nil {
		p.Route = f.Router.Route(t, p)
	}
	if p.Route.leaves() {
		return nil
	}

	// After "out of range", most clients go to the end, and a queue would delete all its jobs at their next commit.
	p.first = p.Offset
	if p.inQueue && p.Offset >= 0 {
		p.first = max(p.Offset, p.Low)
	}

	// The first commit of a consumer that is no member may depend on this; see KnownTopics.Check.
	if p.inQueue {
		f.caller.Account.NoteFetch(p.id, p.first == p.Low)
	}

	p.next = p.first
	if p.first < p.Low || p.first > p.End {
		return errOutOfRange
	}

	f.finished = f.finishedJobs(t, p)
	f.passFinished(p)

	f.Encoder.BeginPart(compressionType(&t.Spec))
	p.From = f.Encoder.Len()

	// The limit applies to the whole output, which includes the earlier parts.
	maxBytes := min(p.From+min(p.MaxBytes, fetchBytesMax), f.MaxBytes, fetchBytesMax)
	for fits := buf != nil; fits && fail == nil && p.next < p.until && f.mayRead(p, maxBytes); {
		fits, fail = f.read(p, buf, maxBytes)
		f.passFinished(p)
	}

	// If all records were left out, the encoder must still be able to move the client past them, whatever the limit.
	if f.Encoder.Len() == 0 {
		maxBytes = math.MaxInt
	}

	f.Encoder.EndPart(p.Offset, p.next, maxBytes)
	f.countUnsent()
	p.To = f.Encoder.Len()

	// Records may have arrived, or a transaction may have ended, during the read. The reported ends must not be below the
	// records that are returned.
	p.End = max(p.End, p.next)
	if !f.Uncommitted && p.next > p.first {
		p.Stable = max(p.Stable, p.next)
	}

	// Return the records that were read before an error. The next fetch runs into the error again.
	if p.next > p.first {
		return nil
	}

	// The queue has deleted the records during the read. The next fetch begins after them.
	if p.inQueue && fail != nil && fail.Code() == protocol.CodeTrimmed {
		return session.ErrBehind
	}
	return fail
}

// mayRead reports whether the limits allow another read.
func (f *fetching) mayRead(p *FetchPart, maxBytes int) bool {
	if f.full || f.scanned >= fetchScanBytesMax {
		return false
	}
	if f.cost.records == 0 {
		return true
	}
	return f.Encoder.Len() < maxBytes && !f.isNearlyFull(p, maxBytes) && f.room() > 0 && f.caller.Unsent.HasRoom()
}

// room returns how many more bytes of records fit the connection's share. Records count with their size before
// compression, so the answer also fits once the client has decompressed it.
func (f *fetching) room() int {
	return f.caller.Unsent.Room() + f.cost.bytes - max(f.plainBytes, f.Encoder.Len())
}

// isNearlyFull reports whether a large answer has no room for another batch like the last. The next one would be read
// and checked, mostly in vain, and that for each further partition.
func (f *fetching) isNearlyFull(p *FetchPart, maxBytes int) bool {
	nextBytes := f.lastBatchBytes

	// The last batch may be from another partition. Then it says nothing about the limit of this one, and a very large
	// batch must not keep this one out of an answer that has room for a whole read.
	if p.next == p.first {
		maxBytes = min(f.MaxBytes, fetchBytesMax)
		nextBytes = min(nextBytes, session.DeliverBytes)
	}

	isLarge := f.Encoder.Len() >= max(f.MinBytes, fetchBytesLarge)
	return isLarge && f.Encoder.Len()+nextBytes > maxBytes
}

// countUnsent charges the growth of the output to the connection.
func (f *fetching) countUnsent() {
	bytes := f.Encoder.Len()
	f.caller.Unsent.Add(bytes - f.cost.bytes)
	f.cost.bytes = bytes
}

// outputReleaser returns a function that frees the output. It may be kept while a slow client reads, so it does
// not refer to the parts, whose names no budget counts.
func (f *fetching) outputReleaser() func() {
	encoder := f.Encoder
	unsent := f.caller.Unsent
	bytes := f.cost.bytes

	return func() {
		encoder.Reset()
		unsent.Sent(bytes)
	}
}

// read encodes the next stored batches of a part, and reports whether all of them fit.
func (f *fetching) read(p *FetchPart, buf *session.ReadBuffer, maxBytes int) (fits bool, fail *apierror.Error) {
	buf.Bytes = buf.Bytes[:0]
	readBytes := min(maxBytes-f.Encoder.Len(), f.caller.Unsent.DeliveryBytes())
	stored, next, fail := f.reader.Read(p.id, p.next, readBytes, &buf.Bytes)
	p.pending = f.reader.Pending

	// The leader may reach the bucket although this node does not.
	if p.pending != nil && p.pending.Cause != nil && p.Route.Action == ServeAsFollower {
		return false, fail
	}
	if p.pending != nil { // Not an error: the fetch can wait for the download.
		return false, nil
	}
	if next <= p.next {
		return false, fail
	}

	f.scanned += f.reader.Scanned()

	// The client would commit past a record that is left out, and a queue would then delete it.
	if hidden := f.reader.Hidden; p.inQueue && len(hidden) > 0 {
		stored = stored[:hidden[0].Position]
		next = max(hidden[0].From, p.next)
		p.blocked = true
	}

	if stored, _, fail = f.reader.Deliverable(stored); fail != nil {
		return false, fail
	}

	for len(stored) > 0 {
		if stored, fail = f.reader.Parse(stored, &f.batch); fail != nil {
			return false, fail
		}
		size := len(f.batch.Raw)
		fits, fail = f.addBatch(p, buf, maxBytes)
		f.countUnsent() // Concurrent fetches take their room from what this one leaves.
		if !fits || fail != nil {
			return false, fail
		}
		p.passed += size
	}

	p.next = next // This also skips the records at the end that were left out.
	return !p.blocked, nil
}

// encodeBatch encodes the unexpired records of f.batch from p.next on, and reports whether all of them fit. It advances
// p.next past each record that it encodes.
func (f *fetching) encodeBatch(p *FetchPart, buf *session.ReadBuffer, maxBytes int) (fits bool, fail *apierror.Error) {
	b, r := &f.batch, &f.record
	size := batch.UnpackedLen(b.Records)
	f.lastBatchBytes = size
	room := f.room()

	// Records grow when they are encoded, for example by a header with their publisher.
	maxBytes = min(maxBytes, f.Encoder.Len()+room)

	switch {
	case f.Encoder.Len()+size <= maxBytes:
		// The batch is expected to fit, so this client needs it only once, and a temporary buffer is enough.
		unpacked := unpackBuffers.Get().(*[]byte)
		defer unpackBuffers.Put(unpacked)
		fail = f.reader.Corrupt(b.UnpackInto(unpacked)) // Corrupt returns nil for a nil error.
	case p.next > p.first:
		// The part has advanced already. Leave the whole batch to the next fetch, instead of unpacking it twice.
		f.full = size > room && f.cost.records > 0
		return false, nil
	default:
		// The batch must be split over several fetches, so unpack it through the node's cache.
		fail = f.reader.Unpack(b)
	}

	f.scanned += max(size-len(b.Raw), 0) // Unpacking counts as work, too.
	if fail != nil {
		return false, fail
	}

	records := f.names.Records(b.Records) // f.names is a buffer that saves an allocation for each header name.
	offsets := b.Offsets()
	for rest := len(b.Records); records.Next(r); rest = len(records.Rest()) {
		at, limit := offsets.Next(), maxBytes
		if at < p.next || f.finished.Pass(at) > at || f.reader.Expired(b, r) {
			continue
		}

		// The first record of the whole fetch ignores the limits, or a large record would block the client for ever.
		recordBytes := rest - len(records.Rest())
		if f.cost.records == 0 {
			limit = math.MaxInt
			if !buf.Admit(recordBytes) {
				p.blocked = true
				return false, nil
			}
		} else {
			f.full = recordBytes > room
		}
		if f.full || !f.Encoder.Add(at, &b.Meta, r, limit) {
			return false, nil
		}

		p.next = at + 1
		room -= recordBytes
		f.plainBytes += recordBytes
		f.cost.records++
	}

	return true, f.reader.Corrupt(records.Err())
}
