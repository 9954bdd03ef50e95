package session

import (
	"bytes"
	"context"
	"crypto/rand"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// takenBytesMax limits the records of an answer, unless its first run alone is larger.
const takenBytesMax = 1 << 20

// take is a member of a group for the time of one request. It collects the records that are leased to it, and leaves.
// Before that it detaches their leases: it moves them to the identity, which can settle them on any connection.
type take struct {
	*consumer

	// Owned by run.
	parts []protocol.Run
	bytes int // the size of parts, which is counted in the share
}

// Take leases records of a group to the caller's identity. While it waits for them, it is a stream of the caller.
func (c *Caller) Take(id uint64, m *protocol.Take) error {
	t, fail := newTake(c, m)
	if fail != nil {
		c.Answer(id, nil, fail)
		return nil
	}

	wait := time.Duration(m.WaitMs) * time.Millisecond
	t.start(func() {
		fail := t.run(wait)
		t.release() // the client may use the number again once it has the answer
		c.Answer(id, &protocol.Taken{GroupID: uint64(t.groupID), Resets: t.resets,
			AckWaitMs: uint64(t.ackWait().Milliseconds()), Runs: t.parts}, fail)
		t.share.Sent(t.bytes)
	})
	return nil
}

// SettleTaken settles leases that Take gave to the caller's identity, on any connection.
func (c *Caller) SettleTaken(m *protocol.TakeSettle) (protocol.Message, *apierror.Error) {
	if len(m.Items) > protocol.TakeMax {
		return nil, apierror.Invalid("%d settlements; send at most %d at once", len(m.Items), protocol.TakeMax)
	}
	for i := range m.Items {
		dropSkipReason(&m.Items[i].Settlement)
		c.chargeSettlement(&m.Items[i].Settlement, 1) // The leader refuses any other count.
	}

	return c.Node.Groups.SettleDetached(c.ctx, &c.Peer, m)
}

func newTake(c *Caller, m *protocol.Take) (*take, *apierror.Error) {
	name := topic.Name(m.Group)
	if m.Max == 0 || m.Max > protocol.TakeMax || m.WaitMs > protocol.TakeWaitMsMax {
		return nil, apierror.Invalid("cannot wait %d ms for %d records; take 1 to %d, and wait at most %d ms",
			m.WaitMs, m.Max, protocol.TakeMax, protocol.TakeWaitMsMax)
	}
	t := &take{consumer: newConsumer(name, m.Max)}
	t.emit = t.add
	rand.Read(t.name[:])
	return t, t.open(c, m.Sub, t)
}

// run collects the records for the answer in t.parts. Records that were leased but are not in the answer do not count
// as delivered.
func (t *take) run(wait time.Duration) *apierror.Error {
	defer t.close(false)
	g, fail := findGroup(t.caller, t.group)
	if fail != nil {
		return fail
	}

	t.groupID = g.ID
	t.resets = g.Resets
	if fail := t.collect(wait); fail != nil || len(t.parts) == 0 {
		return fail
	}

	// The client must only get records whose leases it can settle.
	count, fail := t.detach()
	t.caller.chargeCommand(int64(count) * settledRecordBytes)
	t.parts = firstRecords(t.parts, count)
	for i := range t.parts {
		t.countDelivered(&t.parts[i])
	}
	return fail
}

// collect waits for the first records. It returns without any once the wait has passed and the coordinator has said
// that there are none. If it has met a damaged record by then, it returns that error.
func (t *take) collect(wait time.Duration) *apierror.Error {
	waited := time.After(wait)
	timeout := time.After(wait + group.AnswerTimeout)
	for {
		switch fail := t.runOnce(); {
		case len(t.parts) > 0 && (fail == nil || fail.Code() == protocol.CodeCorrupt):
			// Return the intact records. A later take runs into the corrupt ones.
			return nil
		case fail != nil:
			return fail
		}

		// Even a take that does not want to wait needs the coordinator's first answer, or it would never get a record.
		if _, idle := t.current(); idle && waited == nil {
			return t.damage.last
		}
		if waited == nil && t.awaitsBudget() {
			return nil
		}

		select {
		case <-t.wake:
		case <-waited:
			waited = nil
		case <-timeout:
			if t.caller.readWait() > 0 || t.caller.commandWait() > 0 { // A quota has caused the delay, not the coordinator.
				return nil
			}
			return group.ErrUnreachable
		case <-t.ctx.Done():
			return nil
		}
	}
}

// current returns the registration, if there is one, and whether the coordinator had no records for it.
func (t *take) current() (_ group.Registration, idle bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.membership == nil {
		return nil, false
	}
	return t.membership.registration, t.membership.idle
}

// add copies records into the answer until it is full.
func (t *take) add(m *protocol.Run) {
	size := overheadOf(m) + len(m.Records)

	// The coordinator leases more than the window if leases expire meanwhile.
	t.window -= int(m.Count)
	if t.window < 0 || t.bytes > 0 && t.bytes+size > takenBytesMax {
		t.full = true
	}
	if t.full {
		return
	}

	part := *m
	part.Records = bytes.Clone(m.Records)
	t.parts = append(t.parts, part)
	t.bytes += size
	t.share.Add(size)
}

// detach moves the leases of the collected records to the identity, and returns how many it has moved.
func (t *take) detach() (int, *apierror.Error) {
	registration, _ := t.current()
	if registration == nil || t.ctx.Err() != nil {
		return 0, nil
	}

	var held []protocol.HeldRecord
	for _, p := range t.parts {
		for i := range int64(p.Count) {
			held = append(held, protocol.HeldRecord{ID: p.ID, Offset: p.Offset + i, Attempt: p.Attempt})
		}
	}

	ctx, cancel := context.WithTimeout(t.ctx, group.AnswerTimeout)
	defer cancel()
	return group.Await(ctx, func(done func(int, *apierror.Error)) { registration.Detach(held, done) })
}

// firstRecords shortens parts to count records.
func firstRecords(parts []protocol.Run, count int) []protocol.Run {
	for i := range parts {
		if count == 0 {
			return parts[:i]
		}

		p := &parts[i]
		if int(p.Count) > count {
			records := batch.Records(p.Records)
			r := batch.Record{}
			for range count {
				records.Next(&r)
			}
			p.Count, p.Records = uint32(count), p.Records[:len(p.Records)-len(records.Rest())]
		}

		count -= int(p.Count)
	}
	return parts
}
