package session

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/quota"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const (
	quotaRecheck   = 250 * time.Millisecond // how often a waiting caller looks for a new quota
	throttledEvery = time.Second            // how often a waiting client gets EventThrottled

	deliveriesPerSecond = 10      // A read quota is spread over this many deliveries per second.
	deliveryBytesMin    = 4 << 10 // No quota limits a delivery to fewer bytes.
)

// rates are the quotas of an identity in one version of the policy.
type rates struct {
	version       uint64
	publish, read policy.Quota
}

// ratesOf returns the current quotas of an account.
func (n *Node) ratesOf(a *Account) *rates {
	p := n.Authority.Policy()
	r := a.rates.Load()
	if r.version != p.Version() {
		r = &rates{p.Version(), p.Rate(protocol.QuotaPublish, string(a.principal)),
			p.Rate(protocol.QuotaRead, string(a.principal))}
		a.rates.Store(r)
	}
	return r
}

func (c *Caller) rates() *rates { return c.Node.ratesOf(c.Account) }

// PacePublish counts bytes that the caller publishes, and waits until the earlier ones of its identity are within the
// quota. The goroutine that reads requests calls it, so TCP slows the client down. An error means that the session has
// ended.
func (c *Caller) PacePublish(bytes int) error {
	meter := &c.Account.published
	rate := func() uint64 { return c.rates().publish.Bytes }
	if err := c.awaitTurn(meter, c.chargePublish(bytes), rate, "publish_quota"); err != nil {
		c.chargePublish(-bytes) // Nothing was published, so refund the bytes.
		return err
	}
	meter.Count(int64(bytes))
	return nil
}

// awaitTurn waits until the meter has reached the ticket of a publish. It waits in short steps, because the rate may
// change meanwhile. limit is the label under which the metrics count the wait.
func (c *Caller) awaitTurn(meter *quota.Meter, ticket quota.Ticket, rateNow func() uint64, limit string) error {
	for first := true; ; first = false {
		rate := rateNow()
		wait := meter.Wait(rate, ticket)
		if wait == 0 {
			return nil
		}
		if first {
			c.Node.Metrics.Limits.WithLabelValues(limit).Inc()
		}
		if now := time.Now(); now.Sub(c.toldThrottled) >= throttledEvery {
			c.toldThrottled = now
			c.Output.Push(&protocol.Event{Type: protocol.EventThrottled, Value: rate}, 0)
		}

		// The client's acks and extensions are stuck behind this publish, so its leases must not run out.
		keepAgain := c.KeepLeases()
		if !tick.Pause(c.ctx, min(wait, quotaRecheck, keepAgain)) {
			return context.Cause(c.ctx)
		}
	}
}

// chargePublish takes bytes from the publish quota, on this node and soon on the others.
func (c *Caller) chargePublish(bytes int) quota.Ticket {
	rate := c.rates().publish.Bytes
	if rate == 0 {
		return 0
	}
	c.Node.Usage.Add(string(c.Peer.Principal), int64(bytes))
	return c.Account.published.Take(rate, int64(bytes))
}

// ChargeUsage charges bytes that were published on another node to the quotas on this one. That includes identities
// which are not connected here, or they could escape their debts by changing the node. It also adopts the leader's
// publish limits for topics with a backlog.
func (n *Node) ChargeUsage(m *protocol.PeerUsage) {
	for _, l := range m.Compacted {
		n.Store.Scheduler().Limit(l.Topic, l.BytesPerSecond)
	}
	for _, u := range m.Identities {
		n.Accounts.mu.Lock()
		a := n.Accounts.accountLocked(identity.Principal(u.Identity), time.Now())
		n.Accounts.mu.Unlock()
		if rate := n.ratesOf(a).publish.Bytes; rate > 0 {
			a.published.Take(rate, u.Bytes)
		}
	}
}

// ChargeQuota counts bytes that are sent to the caller. The caller gets its next delivery once the identity's quota has
// covered these bytes and all earlier ones, so the connections of an identity take turns.
func (r *Reader) ChargeQuota(bytes int64) {
	c := r.caller
	c.Account.read.Count(bytes)
	if rate := c.rates().read.Bytes; rate > 0 && bytes > 0 {
		c.readTicket.Store(c.Account.read.Take(rate, bytes) + bytes)
		if c.readWait() > 0 {
			c.Node.Metrics.Limits.WithLabelValues("read_quota").Inc()
		}
	}
}

// readWait returns how long the read quota delays the caller's next delivery.
func (c *Caller) readWait() time.Duration {
	return c.Account.read.Wait(c.rates().read.Bytes, c.readTicket.Load())
}

// withinReadQuota reports whether the quota allows a delivery. If not, the caller's streams are woken later.
func (c *Caller) withinReadQuota() bool { return c.needsNoWait(c.readWait()) }

// needsNoWait reports whether wait is 0. If not, the caller's streams are woken later.
func (c *Caller) needsNoWait(wait time.Duration) bool {
	if wait > 0 && c.readTimer.CompareAndSwap(false, true) {
		time.AfterFunc(min(wait, quotaRecheck), func() {
			c.readTimer.Store(false)
			c.WakeStreams()
		})
	}
	return wait == 0
}

// AwaitRead waits for the read quota, for a request whose answer has records. It returns the size that the answer
// should have, at most maxBytes. Pass the actual size to Reader.ChargeQuota.
func (c *Caller) AwaitRead(maxBytes int) (int, *apierror.Error) {
	for ticket := c.readTicket.Load(); ; {
		wait := c.Account.read.Wait(c.rates().read.Bytes, ticket)
		if wait == 0 {
			return c.LimitDelivery(maxBytes), nil
		}
		if !tick.Pause(c.ctx, min(wait, quotaRecheck)) {
			return 0, apierror.ErrShutdown
		}
	}
}

// LimitDelivery lowers the size of a delivery under a low read quota, so that the client gets small deliveries often
// instead of large ones with long pauses.
func (c *Caller) LimitDelivery(maxBytes int) int {
	if rate := c.rates().read.Bytes; rate > 0 {
		return min(maxBytes, int(min(max(rate/deliveriesPerSecond, deliveryBytesMin), math.MaxInt32)))
	}
	return maxBytes
}

// Throttle returns the caller's quota of a name, "publish" or "read", and how long it would make the caller wait now.
func (a *Access) Throttle(name string) (policy.Quota, time.Duration) {
	c := a.caller
	r := c.rates()
	meter := &c.Account.published
	switch {
	case name == protocol.QuotaRead:
		return r.read, c.readWait()
	case r.publish.Bytes == 0:
		return r.publish, 0
	}
	return r.publish, meter.Wait(r.publish.Bytes, meter.Take(r.publish.Bytes, 0))
}

// CheckQuota fails if a quota would make the caller wait for longer than maxWait. It is for a front end that prefers to
// refuse such a request.
func (a *Access) CheckQuota(name string, maxWait time.Duration) (wait time.Duration, _ *apierror.Error) {
	q, wait := a.Throttle(name)
	if wait <= maxWait {
		return 0, nil
	}
	fail := quotaError(protocol.CodeOverloaded, a.caller.rates().version, q,
		fmt.Sprintf("this identity has used up its quota %v; try again in %v", q, wait))
	a.CountFailure(fail)
	return wait, fail
}

// checkStorage refuses bytes for a topic whose storage quota is full.
func (n *Node) checkStorage(name topic.Name, bytes int) *apierror.Error {
	p := n.Authority.Policy()
	q, full := n.Storage.Admit(p, name, bytes)
	if !full {
		return nil
	}

	text := fmt.Sprintf("the storage quota of topic %s is full: the topics of %s in line %d of the policy have %v of %v; "+
		"shorten their retention, remove one, cancel scheduled records, or ask an admin to raise the quota", name,
		q.Rule, q.Line, units.Bytes(q.Used), units.Bytes(q.Bytes))
	if t, ok := n.Replica.View().Topic(name); ok && t.Spec.Queue {
		text += "; finished records free their space within a minute"
	}
	return quotaError(protocol.CodeLimit, p.Version(), q, text)
}

func quotaError(code protocol.Code, version uint64, q policy.Quota, text string) *apierror.Error {
	return apierror.Rejected(code, text).WithLimit(q.Name + "_quota").
		WithDecision(policy.Decision{Rule: q.Rule, Line: int(q.Line), Version: version})
}

// HasPublishQuota reports whether the policy limits the rate at which the caller's identity publishes.
func (c *Caller) HasPublishQuota() bool { return c.rates().publish.Bytes > 0 }

// ChargeGrowth charges the bytes by which a batch has grown since PaceBacklog and PacePublish counted it. It does not
// wait: the next publish pays the debt.
func (c *Caller) ChargeGrowth(name topic.Name, bytes int) {
	c.chargePublish(bytes)
	c.Account.published.Count(int64(bytes))
	if rate, meter := c.backlogLimit(name); rate > 0 {
		meter.Take(rate, int64(bytes))
	}
}
