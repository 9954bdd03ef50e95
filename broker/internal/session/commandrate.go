package session

import (
	"context"
	"math"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/quota"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// A publish quota also bounds what else an identity writes to the raft log. Much of that finishes work, so it has
// meters of its own, never waits behind publishes, and is never refused.

const (
	// commandRateMin is enough for thousands of commits or failed jobs a second, however low the quota is.
	commandRateMin = 1 << 20

	// A command waits at most a second for this many of its bytes. Heartbeats, leases and the timeouts of transactions
	// run meanwhile, so small commands must not wait for all of a large debt. The limit on connections bounds their sum.
	commandBytesPerSecondMin = 4 << 10

	// metadataBytesPerSecondMin is the same for metadata. A consumer's heartbeats are stuck behind its commit, so one with
	// little metadata would otherwise lose its partitions because of the debt of others.
	metadataBytesPerSecondMin = 1 << 10

	// reasonBytesMax is the most that the log keeps of a reason.
	reasonBytesMax = 512

	// settledRecordBytes is about what the log needs for one record that has failed or was taken, without a reason.
	settledRecordBytes = 16
)

// commands returns the rate for Account.commanded, or 0 if there is no limit.
func (r *rates) commands() uint64 {
	if r.publish.Bytes == 0 {
		return 0
	}
	return max(r.publish.Bytes, commandRateMin)
}

// paceCommand counts a command, and waits until the earlier ones of the identity are within their rate.
func (c *Caller) paceCommand(bytes int) *apierror.Error {
	rate := func() uint64 { return c.rates().commands() }
	latest := time.Now().Add(time.Duration(bytes) * time.Second / commandBytesPerSecondMin)
	patience := func() time.Duration { return time.Until(latest) }

	return c.pace(c.ctx, &c.Account.commanded, rate, bytes, patience)
}

// PaceMetadata counts the metadata of a commit, and waits until the earlier metadata of the identity is within its
// publish quota. It calls meanwhile several times a second while it waits.
func (c *Caller) PaceMetadata(ctx context.Context, bytes int, meanwhile func()) *apierror.Error {
	rate := func() uint64 { return c.rates().publish.Bytes }
	began := time.Now()
	patience := func() time.Duration {
		meanwhile()
		perSecond := max(min(rate(), metadataBytesPerSecondMin), 1)
		return time.Duration(bytes)*time.Second/time.Duration(perSecond) - time.Since(began)
	}

	return c.pace(ctx, &c.Account.metadata, rate, bytes, patience)
}

// pace fails only if ctx ends. It waits in short steps, because the rate may change meanwhile. Before each step,
// patience says how much longer it may wait.
func (c *Caller) pace(ctx context.Context, meter *quota.Meter, rate func() uint64, bytes int,
	patience func() time.Duration) *apierror.Error {
	if bytes == 0 || rate() == 0 {
		return nil
	}

	ticket := meter.Take(rate(), int64(bytes))
	wait := meter.Wait(rate(), ticket)
	if wait > 0 {
		c.Node.Metrics.Limits.WithLabelValues("publish_quota").Inc()
	}

	for ; wait > 0; wait = meter.Wait(rate(), ticket) {
		step := min(wait, quotaRecheck, patience())
		if step <= 0 {
			break
		}

		if !tick.Pause(ctx, step) {
			meter.Take(rate(), int64(-bytes)) // Nothing was written, so refund the bytes.
			return apierror.ErrShutdown.WithOutcome(protocol.OutcomeRejected)
		}
	}

	return nil
}

// chargeSettlement counts a settlement that lets its records come again or copies them, because a member can repeat
// that for ever. The settlement does not wait: the identity's members get their next records later instead.
func (c *Caller) chargeSettlement(s *protocol.Settlement, records uint32) {
	if s.Op != protocol.SettleAck && s.Op != protocol.SettleExtend {
		c.chargeCommand(int64(records) * int64(settledRecordBytes+min(len(s.Reason), reasonBytesMax)))
	}
}

// chargeRedelivery counts records that come again. The leader has written the end of their last lease to the log, even
// if the member has only let it expire.
func (c *Caller) chargeRedelivery(run *protocol.Run) {
	if run.Attempt > 1 {
		c.chargeCommand(int64(run.Count) * settledRecordBytes)
	}
}

// chargeCommand counts bytes without waiting.
func (c *Caller) chargeCommand(bytes int64) {
	if rate := c.rates().commands(); rate > 0 {
		c.Account.commanded.Take(rate, bytes)
	}
}

// commandWait returns how long the identity's members must wait for their next records.
func (c *Caller) commandWait() time.Duration {
	return c.Account.commanded.Wait(c.rates().commands(), math.MaxInt64)
}
