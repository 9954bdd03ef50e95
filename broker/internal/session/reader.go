package session

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group"
	"github.com/waxwing-mq/waxwing/broker/internal/readbudget"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// Errors of reads.
var (
	ErrTrimmed = apierror.New(protocol.CodeTrimmed, "retention has deleted the records at this offset")
	errGone    = apierror.New(protocol.CodeNotCaughtUp, "the topic was deleted, or the node is stopping; try again")
	ErrBehind  = apierror.New(protocol.CodeNotCaughtUp,
		"this node does not have the offset, and may be behind; try again, or ask the leader")

	// ErrHidden means that a single record is a dead letter from a topic that the caller may not read.
	ErrHidden = errors.New("the record is a dead letter from a topic that the caller may not read")

	errPolicyChanged = apierror.Rejected(protocol.CodeStale, "the policy has changed meanwhile; try again")
)

// Reader is the only source of the record bodies that clients get, in every protocol; test/architecture enforces that.
// It returns nothing of a topic that the ACLs deny, and no dead letter that came from such a topic. It also writes the
// audit log's read lines, and keeps the account of the read quota.
//
// It decides by the policy that was in force when it was made, so records may only be sent if InForce still holds after
// they were read. One goroutine uses it.
type Reader struct {
	caller *Caller
	verb   policy.Verb
	policy *policy.Policy

	Uncommitted bool // the caller also gets the records of open and aborted transactions
	OffsetsOnly bool // the caller gets no records, so the audit log gets no line

	// These fields describe the last read.
	partition topic.PartitionID
	from      topic.Offset
	nowMs     int64 // log time
	scanned   int
	Hidden    []batch.Gap   // the dead letters that were left out, in order
	Pending   *tier.Pending // the download to wait for, if the read has failed with apierror.ErrPending
}

// NewReader returns a reader for a caller that reads with the right subscribe or consume.
func (c *Caller) NewReader(v policy.Verb) Reader {
	return Reader{caller: c, verb: v, policy: c.Node.Authority.Policy()}
}

func (r *Reader) subject() *policy.Subject { return r.policy.For(string(r.caller.Peer.Principal)) }

// May reports whether the caller may read the records of a topic.
func (r *Reader) May(name topic.Name) bool { return r.subject().Decide(r.verb, name).Allow }

// InForce reports whether the records that were read may be sent. If not, the right to them may have ended since.
func (r *Reader) InForce() bool {
	a := r.caller.Node.Authority
	return !a.CatchUp() && a.Policy() == r.policy
}

// Read appends batches to *buf and returns them, with the offset at which to continue; see tier.Log.Read. It leaves out
// the dead letters from topics that the caller may not read, and lists them in Hidden. Unless Uncommitted is set, it
// returns only committed records; see state.View.Committed. Pass what is sent to CountDelivered.
func (r *Reader) Read(id topic.PartitionID, from topic.Offset, maxBytes int, buf *[]byte) (stored []byte,
	next topic.Offset, fail *apierror.Error) {
	start := len(*buf)
	out, next, err := r.read(id, from, maxBytes, *buf)
	r.Pending = tier.AsPending(err)
	switch {
	case errors.Is(err, errPolicyChanged): // InForce tells the caller to read again.
		return nil, from, nil
	case err != nil:
		return nil, from, r.caller.Node.ReadError(id, from, err)
	}

	*buf = out
	return out[start:], next, nil
}

// Records returns a reader of single records that applies the same rules as Read. Its errors are those of the store,
// and ErrHidden. It shares the fields that describe the last read.
func (r *Reader) Records() *group.RecordReader {
	return &group.RecordReader{Load: func(id topic.PartitionID, at topic.Offset, buf []byte) ([]byte, error) {
		stored, _, err := r.read(id, at, group.OneBatch, buf)
		if len(r.Hidden) > 0 {
			return nil, ErrHidden
		}
		return stored, err
	}}
}

// read is the one place where records leave the store for a client.
func (r *Reader) read(id topic.PartitionID, from topic.Offset, maxBytes int, dst []byte) ([]byte, topic.Offset, error) {
	n := r.caller.Node
	r.partition = id
	r.from = from
	r.scanned = 0
	r.Hidden = nil

	view := n.Replica.View()
	partition, exists := view.Partition(id)
	if !exists {
		return nil, from, storage.ErrClosed
	}
	if decision := r.subject().Decide(r.verb, partition.Topic); !decision.Allow {
		if !r.InForce() { // A newer policy may have allowed the request.
			return nil, from, errPolicyChanged
		}
		return nil, from, r.caller.Denied(r.verb, string(partition.Topic), decision)
	}

	// The store needs the view to hide open and aborted transactions. Without one it returns everything.
	if r.Uncommitted {
		view = nil
	}
	out, next, scanned, err := n.Store.Read(view, string(r.caller.Peer.Principal), id, from, maxBytes, dst)
	if err != nil {
		return nil, from, err
	}
	r.scanned = scanned
	r.nowMs = n.Replica.LogTimeMs()

	// A subscription passes blobs on unread. A group member gets one only through consumer.send.
	if r.verb == policy.Subscribe && (r.caller.ReadsZstd || r.caller.ReadsZstdRuns) {
		out, next, err = r.transcode(out, len(dst), next, maxBytes)
		if err != nil {
			return nil, from, fmt.Errorf("%w: %w", storage.ErrCorrupt, err)
		}
	}

	mayNotRead := func(origin []byte) bool { return !r.May(topic.Name(origin)) }
	visible, hidden, err := batch.RemoveByOrigin(out[len(dst):], mayNotRead, nil)
	if err != nil {
		return nil, from, fmt.Errorf("%w: %w", storage.ErrCorrupt, err)
	}
	r.Hidden = hidden

	if len(visible) > 0 && !r.OffsetsOnly {
		r.caller.auditRead(id)
	}
	return out[:len(dst)+len(visible)], next, nil
}

// ReadWaiting is like Read, but waits for records in the bucket until the download fails or ctx ends. It acquires
// memory before it reads, and releases it while it waits. The caller must release the memory when it is done with the
// records.
func (r *Reader) ReadWaiting(ctx context.Context, id topic.PartitionID, from topic.Offset, maxBytes int,
	memory *readbudget.Reservation) (stored []byte, next topic.Offset, fail *apierror.Error) {
	for {
		if !memory.Acquire(r.caller.ctx) {
			return nil, from, apierror.ErrShutdown
		}

		stored, next, fail = r.Read(id, from, maxBytes, new([]byte))
		if r.Pending == nil {
			return stored, next, fail
		}

		memory.Release()
		if r.Pending.Cause != nil || !r.Pending.Wait(ctx) {
			return nil, next, fail
		}
	}
}

// BucketContext returns a context that limits how long one request waits for the bucket.
func (c *Caller) BucketContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(c.ctx, tier.ReadTimeout)
}

// Scanned returns how many stored bytes the last Read has looked at. That includes aborted batches, which Read does not
// return.
func (r *Reader) Scanned() int { return r.scanned }

// StableEnd is the offset up to which this node can read committed records of a partition now.
func (n *Node) StableEnd(id topic.PartitionID) topic.Offset {
	return min(n.Store.NextOffset(id), n.Replica.View().Stable(id))
}

// WakeFrom returns the storage.Waiter.From for a reader of committed records that continues at next. If an open
// transaction blocks the reader, the record at next exists already. The reader then waits for the next append instead,
// because the end of a transaction is an append.
func (n *Node) WakeFrom(id topic.PartitionID, next topic.Offset) topic.Offset {
	if view := n.Replica.View(); view.Stable(id) <= next {
		return max(next, view.NextOffset(id))
	}
	return next
}

// Parse is batch.Parse for what Read has returned.
func (r *Reader) Parse(stored []byte, b *batch.Batch) (rest []byte, _ *apierror.Error) {
	rest, err := batch.Parse(stored, b)
	return rest, r.Corrupt(err)
}

// Unpack decompresses a batch through the cache of the node.
func (r *Reader) Unpack(b *batch.Batch) *apierror.Error {
	return r.Corrupt(r.caller.Node.Unpacked.Unpack(b))
}

// Expired reports whether the time to live of a record had ended when it was read.
func (r *Reader) Expired(b *batch.Batch, record *batch.Record) bool {
	return b.Expired(record, r.nowMs)
}

// Deliverable removes, in place, the batches in which every record has expired. It mostly reads only their headers. It
// converts the remaining batches to a format that the client knows.
func (r *Reader) Deliverable(stored []byte) (left []byte, records uint32, _ *apierror.Error) {
	left, records, err := batch.RemoveExpired(stored, r.nowMs)
	if err == nil {
		left, err = batch.Downgrade(left, r.caller.BatchVersion)
	}
	return left, records, r.Corrupt(err)
}

// readUnpacked is like Read, but decompresses each batch that the client cannot get as it is. maxBytes counts unpacked
// bytes. If the first batch exceeds the share, a client that needs no whole batches gets a piece of it.
func (r *Reader) readUnpacked(id topic.PartitionID, from topic.Offset, maxBytes int, share *Share, buf *[]byte) (
	_ []byte, next topic.Offset, fail *apierror.Error) {
	start := len(*buf)
	rest, next, fail := r.Read(id, from, maxBytes, buf)

	// out and rest share the buffer. Until the first compressed batch, out only grows over the batches where they are, and
	// nothing is copied.
	var b batch.Batch
	out := (*buf)[:start]
	inPlace := true
	saved := 0 // by the batches that stay compressed

	for len(rest) > 0 {
		if rest, fail = r.Parse(rest, &b); fail != nil {
			break
		}

		size := len(b.Raw) - len(b.Records) + batch.UnpackedLen(b.Records)
		if len(out) == start && r.caller.ReadsPieces && size > share.pieceBytes(size) {
			if fail = r.Unpack(&b); fail != nil {
				break
			}
			r.scanned -= len(rest)
			piece, next, err := pieceOf(&b, from, share.pieceBytes(size))
			*buf = append(out, piece...)
			return (*buf)[start:], next, r.Corrupt(err)
		}

		if inPlace && saved == 0 && !batch.IsCompressed(b.Records) {
			out = out[:len(out)+len(b.Raw)]
			continue
		}

		// Leave a batch that does not fit for the next read. The first one is always taken, so that the reader advances.
		if len(out) > start && len(out)-start+saved+size > maxBytes {
			next = b.BaseOffset
			r.scanned = r.scanned - len(b.Raw) - len(rest)
			break
		}

		if !batch.IsCompressed(b.Records) || r.isOneRun(&b) {
			out = append(out, b.Raw...)
			saved += size - len(b.Raw)
			continue
		}

		if fail = r.Unpack(&b); fail != nil {
			break
		}
		if inPlace { // The unpacked batch is about to overwrite the batches behind it.
			rest = bytes.Clone(rest)
			inPlace = false
		}
		out = batch.AppendVersion(out, b.Version(), &b.Meta, b.Records)
	}

	*buf = out
	return out[start:], next, fail
}

// isOneRun reports whether the client can get a compressed batch of the last read as it is stored, in one run. That
// needs every record of the batch to be deliverable.
func (r *Reader) isOneRun(b *batch.Batch) bool {
	noneExpired := b.MinTTLMs == 0 || r.nowMs-b.TimeMs < int64(b.MinTTLMs)
	return r.caller.ReadsPlain && r.caller.ReadsZstdRuns && b.BaseOffset >= r.from && b.Removed == "" && noneExpired
}

// Corrupt reports an error of package batch as corruption of the records of the last read. It returns nil for nil.
func (r *Reader) Corrupt(err error) *apierror.Error {
	if err == nil {
		return nil
	}
	return r.caller.Node.ReadError(r.partition, r.from, fmt.Errorf("%w: %w", storage.ErrCorrupt, err))
}

// ReadError converts an error of the store for a caller. Damage is logged with its location.
func (n *Node) ReadError(id topic.PartitionID, at topic.Offset, err error) *apierror.Error {
	switch {
	case errors.Is(err, storage.ErrTrimmed):
		return ErrTrimmed
	case errors.Is(err, storage.ErrClosed):
		return errGone
	case errors.Is(err, storage.ErrRange):
		return ErrBehind
	case !errors.Is(err, storage.ErrCorrupt):
		return apierror.From(n.Logger, err)
	}

	p, _ := n.Replica.View().Partition(id)
	if skipped, ok := n.LogLimiter.Allow(string(p.Topic), fmt.Sprint("corrupt ", p.Index)); ok {
		n.Logger.Error("delivery stopped: stored data is corrupt; see: waxwing storage status",
			"topic", p.Topic, "partition", p.Index, "offset", at, "error", err, "suppressed", skipped)
	}
	return apierror.Corrupt(p.Topic)
}

// Recheck checks the rights on a batch again after it has waited in a front end for a slow client. It fails if the
// right to the topic has ended, and reports whether the batch must be left out by now.
func (a *Access) Recheck(name topic.Name, b *batch.Meta) (hidden bool, _ *apierror.Error) {
	r := a.caller.NewReader(a.right.Verb)
	hidden = b.IsDeadLetterIn(name) && !r.May(topic.Name(b.Origin.Topic))
	return hidden, a.caller.Require(Right{Verb: a.right.Verb}, name)
}

// CountDelivered counts records that are sent to the caller, in the read quota and in the metrics.
func (r *Reader) CountDelivered(records, size int64) {
	n := r.caller.Node
	r.ChargeQuota(size)
	n.Metrics.Delivered.Add(float64(records))
	n.Metrics.DeliveredBytes.Add(float64(size))
	n.Activity.Delivered.Add(records)
}
