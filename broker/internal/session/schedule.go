package session

import (
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cluster/state/schedulestate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/idempotency"
)

// Schedule stores a record that is to be delivered later. It is checked like a publish, now and when it is due.
func (c *Caller) Schedule(id uint64, p *protocol.Schedule) error {
	n := recordCount{1, len(p.Records)}
	credential := c.scheduleCredential()
	size := state.ScheduleOverheadBytes + n.bytes + len(credential)
	pub := &publication{caller: c, key: p.Key, isScheduled: true}
	publish := &protocol.Publish{Producer: p.Producer,
		Batches: []protocol.PublishBatch{{Topic: p.Topic, Partition: p.Partition, Incarnation: p.Incarnation,
			Epoch: p.Epoch, Sequence: p.Sequence, Count: 1, Records: p.Records}}}

	// A finished record counts against the storage quota for a while. One that was never stored must not.
	uncount := func() {}
	return pub.propose(id, publish, size, n.bytes, func(auth cluster.AuthVersion) ([]byte, *apierror.Error) {
		cmd, fail := pub.scheduleCommand(auth, p, publish, credential, c.Node.Replica.LogTimeMs())
		if fail == nil {
			uncount() // an earlier attempt
			record := schedulestate.Scheduled{By: string(c.Peer.Principal), Bytes: n.bytes}
			uncount = c.Node.Storage.NoteScheduled(c.Node.Authority.Policy(), pub.targets[0].topic.Name, record.StoredBytes())
		}
		return cmd, fail
	}, func(r *apply.Result, index uint64, fail *apierror.Error) (protocol.Message, *apierror.Error) {
		if fail != nil {
			if fail.Outcome() != protocol.OutcomeUnknown {
				uncount()
			}
			return nil, fail
		}
		n.countPublished(c.Node.Metrics)

		// The record is written a second time at its delivery. If it is canceled, as many bytes of others may be requeued.
		if r.Status == apply.StatusDuplicate {
			uncount()
		} else {
			c.chargePublish(n.bytes)
		}
		return &protocol.Scheduled{ID: uint64(r.Offset), DueMs: r.DueMs,
			Duplicate: r.Status == apply.StatusDuplicate, Applied: index}, nil
	})
}

// scheduleCredential returns the caller's value of state.Schedule.Credential.
func (c *Caller) scheduleCredential() []byte {
	if !c.Node.Replica.View().Has(feature.Credentials) {
		return nil
	}

	c.credentialOnce.Do(func() {
		c.credential = c.Node.Authority.CredentialOf(c.Peer.Principal, c.Peer.Presented()).Encode()
	})
	return c.credential
}

// scheduleCommand checks the due time and the record, and encodes the command. publish is m as an ordinary publish.
func (p *publication) scheduleCommand(auth cluster.AuthVersion, m *protocol.Schedule, publish *protocol.Publish,
	credential []byte, nowMs int64) ([]byte, *apierror.Error) {
	if batch.IsCompressed(m.Records) {
		return nil, apierror.Invalid("a scheduled record cannot be compressed")
	}
	if p.caller.Node.Replica.AwaitsClockAcceptance() {
		return nil, apierror.Invalid("%s", awaitsClockText)
	}
	if m.DueMs < 0 || m.DueMs-nowMs > state.ScheduleAheadMax {
		return nil, apierror.Invalid("the record is due %s, but records can be scheduled at most a year ahead",
			time.UnixMilli(m.DueMs).UTC().Format(time.RFC3339))
	}
	if m.DelayMs > state.ScheduleAheadMax {
		return nil, apierror.Invalid("the delay is %d days, but records can be scheduled at most a year ahead",
			m.DelayMs/86_400_000)
	}

	cmd, fail := p.check(auth, publish)
	if fail != nil {
		return nil, fail
	}

	schedule := &state.Schedule{DueMs: m.DueMs, DelayMs: m.DelayMs, Publish: cmd, Key: m.Key, Digest: m.Digest,
		Credential: credential}
	schedule.UntracedDigest = idempotency.UntracedSchedule(m, cmd.Batches[0].Records)
	return state.AppendSchedule(nil, schedule), nil
}
