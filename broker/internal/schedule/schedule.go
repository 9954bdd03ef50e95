package schedule

import (
	"context"
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/authz"
	"github.com/waxwing-mq/waxwing/broker/internal/readbudget"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/schedulestate"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Delivery of records that are due.
const (
	dueEvery    = 100 * time.Millisecond // how often the leader checks
	dueAtOnce   = 256                    // records in flight at once
	postponeFor = 10 * time.Minute       // the delay before a record that was not allowed or not readable is tried again
)

// Deliverer publishes delayed records when they are due.
type Deliverer struct{ node *session.Node }

// New makes the deliverer of a node.
func New(n *session.Node) *Deliverer { return &Deliverer{n} }

// Run delivers due records while this node is the leader. Each record is delivered once, even if it is proposed twice
// or by two leaders: it stays scheduled until one command removes it.
func (d *Deliverer) Run(ctx context.Context) { d.node.Replica.Leadership().Lead(ctx, d.deliverLoop) }

func (d *Deliverer) deliverLoop(ctx context.Context) {
	stale := requeuer{deliverer: d}
	for range tick.Aligned(ctx, dueEvery) {
		// The two take turns, so that neither starves the other.
		for more := true; more && ctx.Err() == nil; {
			moreDue := d.deliverDue(ctx, d.node.Replica.LogTimeMs())
			more = stale.requeue(ctx) || moreDue
		}
	}
}

// deliverDue delivers some of the records due at a log time. It returns true if nothing failed and more may be due.
func (d *Deliverer) deliverDue(ctx context.Context, nowMs int64) (more bool) {
	// A policy that does not compile denies everything, and would postpone every record.
	if d.node.Authority.PolicyError() != nil {
		return false
	}

	d.node.Authority.CatchUp()
	view := d.node.Replica.View()
	list := view.Due(nowMs, dueAtOnce)
	records := newReader(d.node.Store, view, list)

	// Submit all commands before waiting, so that they can share raft entries. The channel has room for every answer, so
	// no callback blocks.
	answers := make(chan bool, dueAtOnce)
	for _, r := range list {
		memory := d.reservationFor(r)
		if !memory.Acquire(ctx) {
			answers <- false
			continue
		}

		authVersion := d.node.Authority.Version()
		cmd := d.dueCommand(view, records, r, nowMs)
		d.node.Replica.Submit(authVersion, cmd, func(r apply.Result, _ uint64, err error) {
			memory.Release()
			answers <- err == nil
		})
	}

	// Wait for all answers, or the next round would propose the same records again.
	more = len(list) == dueAtOnce
	for range list {
		succeeded := <-answers
		more = more && succeeded
	}
	return more
}

// reservationFor returns the memory for a record and the command that carries it. It is held until the command is
// answered. One loop serves all publishers, so it must not queue behind the other reads of any of them.
func (d *Deliverer) reservationFor(r *schedulestate.Scheduled) *readbudget.Reservation {
	return d.node.Reads.For("schedule", readbudget.ReadBytes(0, r.Bytes))
}

// dueCommand returns the command that publishes a due record. If the record cannot be read, or its publisher has lost
// the permission or its access, the command postpones it by postponeFor instead. The record then stays on the
// schedule, where the publisher and admins can see it.
func (d *Deliverer) dueCommand(view *state.View, records *reader, r *schedulestate.Scheduled, nowMs int64) []byte {
	target, _ := view.Partition(r.Target) // deleting a topic takes its records off the schedule
	postpone := func(reason string) []byte {
		d.node.Metrics.Scheduled.WithLabelValues("held").Inc()
		if skipped, ok := d.node.LogLimiter.Allow(r.By, "scheduled "+string(target.Topic)); ok {
			d.node.Logger.Warn("a scheduled record is due, but was not published; the leader tries again later",
				"id", r.ID, "topic", target.Topic, "publisher", r.By, "reason", reason, "suppressed", skipped)
		}
		return state.Encode(&schedulestate.PostponeScheduled{ID: r.ID, NextMs: nowMs + postponeFor.Milliseconds(),
			Reason: reason})
	}

	decision := d.node.Authority.Policy().For(r.By).Decide(policy.Publish, target.Topic)
	if !decision.Allow {
		return postpone("its publisher no longer has the right to publish to the topic: " + decision.Reason)
	}

	b, err := records.at(r.At)
	if err != nil {
		return postpone(fmt.Sprintf("it cannot be read: %v", err))
	}

	credential, err := authz.ScheduledCredential(r, b.SPKI)
	if err == nil {
		err = d.node.Authority.CheckCredential(credential)
	}
	if err != nil {
		return postpone(err.Error())
	}

	cmd := state.PublishScheduled{ID: r.ID, PolicyVersion: decision.Version, SPKI: b.SPKI, Records: b.Records}
	cmd.Info.Flags = b.Flags

	// The batch has a single record. The command needs its time to live and its event time.
	if err := b.Each(func(_ topic.Offset, r *batch.Record, _ []byte) bool {
		cmd.Info.MinTTLMs = uint64(r.TTL.Milliseconds())
		cmd.Info.MaxEventMs = r.EventTime.UnixMilli()
		return false
	}); err != nil {
		return postpone(fmt.Sprintf("it cannot be read: %v", err))
	}

	d.node.Metrics.Scheduled.WithLabelValues("delivered").Inc()
	return state.Encode(&cmd)
}
