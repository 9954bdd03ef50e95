package kafkagroup

import (
	"cmp"
	"context"
	"iter"
	"log/slog"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// retryDelay is the time between two tries to store that members are gone.
const retryDelay = time.Second

// recheckEvery is how often the rights of members are checked between their requests.
const recheckEvery = 5 * time.Second

// group is the live state of a Kafka group. It exists while the group has members, or a request is using it.
type group struct {
	coordinator *Coordinator
	name        topic.Name
	calls       chan call
	ended       chan struct{}

	// Signals for taking turns; see turn.go.
	revoked  chan struct{} // The revocations have changed.
	recheck  chan struct{} // The periodic check is due.
	turnOver chan struct{} // The loop has started, or has finished a check.

	// Owned by loop.
	phase        Phase
	deadline     time.Time // when the current phase of a rebalance ends
	notBefore    time.Time // the first rebalance waits for more members until then
	generation   int
	protocolType string
	protocol     string
	members      []*member // the first one is the group leader
	pending      []*member // members that were given an id, and have not joined with it yet
	heldVersion  uint64    // the View.Generation at which the members' heldTopics were last checked
	checkedMs    int64     // the log time of that check

	lastJoiner    string         // the identity of the last classic join, which pays for the writes that follow
	departedBytes map[string]int // by identity; see chargeDeparted

	createdMs   map[topic.Name]int64 // of the topics that classic members hold, as this leader last saw them
	allHeldSeen bool                 // createdMs has every topic that they hold.

	consumers  *consumerGroup // nil unless the group uses the consumer protocol; phase is then always Stable
	turnedAway time.Time      // when a consumer of the other protocol last tried to join
	warned     time.Time      // when the log last said so
}

// loop serves calls and timeouts until the group is empty or the term ends. Any event can complete a rebalance, so
// settle follows each.
func (g *group) loop(ctx context.Context) {
	defer g.end()
	g.load()
	_ = g.settle(ctx) // A new leader computes the targets. After a failure, a later round tries again.
	tick.Wake(g.turnOver)

	for {
		select {
		case <-ctx.Done():
			return
		case c := <-g.calls:
			g.serve(ctx, c)
		case <-g.revoked:
			g.removeDenied(true)
			tick.Wake(g.turnOver)
		case <-g.recheck:
			g.removeDenied(false)
			tick.Wake(g.turnOver)
		case <-time.After(g.nextTimeout()):
			g.expireMembers()
		}

		_ = g.settle(ctx) // The heartbeats that have waited for a failed write get its error.
		if g.phase == Empty && len(g.pending) == 0 {
			return
		}
	}
}

// serve runs a call. If that queues a heartbeat, it also runs the calls that are waiting, so that many heartbeats share
// one write.
func (g *group) serve(ctx context.Context, c call) {
	g.removeHoldersOfReplacedTopics(ctx)
	c.done <- c.run(ctx, g)

	for range groupstate.KafkaMembersMax {
		if g.consumers == nil || len(g.consumers.queue) == 0 {
			return
		}

		select {
		case next := <-g.calls:
			next.done <- next.run(ctx, g)
		default:
			return
		}
	}
}

// settle acts on the changes of the members. If it fails, they are undone; that happens only in the consumer protocol.
func (g *group) settle(ctx context.Context) error {
	if g.consumers != nil {
		return g.consumers.flush(ctx)
	}

	g.advance(ctx)
	g.chargeDeparted()
	return nil
}

// load continues with the stored generation.
func (g *group) load() {
	g.phase = Empty
	g.allHeldSeen = false
	stored, ok := g.stored()
	if !ok {
		stored = &groupstate.KafkaGroup{}
	}
	if stored.Type == groupstate.KafkaConsumerGroup && len(stored.Members) > 0 {
		g.loadConsumers()
		return
	}

	g.generation = stored.Generation
	g.protocolType = stored.ProtocolType
	g.protocol = stored.Protocol
	for _, info := range stored.Members {
		m := g.newMember(info, stored.ProtocolType)
		m.inherited = true
		if stored.ProtocolType == groupstate.ConsumerProtocol {
			m.held = heldTopics{assignment: info.Assignment, newestMs: stored.ChangedMs}
		}
		g.phase = Stable
		g.members = append(g.members, m)
	}
}

func (g *group) end() {
	g.remove(ErrNotCoordinator, func(*member) bool { return true })
	g.setDepartedBytes(nil)
	if g.consumers != nil {
		g.consumers.releasePartitionBytes(nil)
	}
	g.coordinator.forget(g)
	close(g.ended)
}

func (g *group) stored() (*groupstate.KafkaGroup, bool) {
	return g.coordinator.replica.View().KafkaGroup(g.name)
}

// snapshot returns the current members, which other goroutines may read.
func (g *group) snapshot() groupstate.KafkaGeneration {
	s := groupstate.KafkaGeneration{Generation: g.generation, ProtocolType: g.protocolType, Protocol: g.protocol}
	for _, m := range g.members {
		s.Members = append(s.Members, m.KafkaMember)
	}
	return s
}

// store writes a generation to the log. Heartbeats wait meanwhile, so that time does not count against the members.
func (g *group) store(ctx context.Context, s groupstate.KafkaGeneration, by string) error {
	set := groupstate.SetGeneration{Group: g.name, KafkaGeneration: s, By: by}
	cmd := state.Encode(&groupstate.SetCheckedGeneration{SetGeneration: set, CheckedMs: g.checkedMs})

	began := time.Now()
	r, _, err := g.coordinator.replica.ProposeUnlessRefused(ctx, cmd)
	g.prolong(time.Since(began))
	g.coordinator.rewrites.charge(cmp.Or(g.lastJoiner, by), len(cmd))

	if err != nil {
		return ErrNotCoordinator // clients then look for the coordinator and try again
	}
	if fail := apierror.FromResult(&r); fail != nil {
		return fail
	}
	return nil
}

// prolong postpones the timeouts of all members.
func (g *group) prolong(d time.Duration) {
	for _, m := range g.members {
		m.expires = m.expires.Add(d)
		m.revokingSince = m.revokingSince.Add(d)
	}
}

func (g *group) rebalancing() bool {
	return g.phase == PreparingRebalance || g.phase == CompletingRebalance
}

// nextTimeout is the time until the next member or the phase expires.
func (g *group) nextTimeout() time.Duration {
	if len(g.members) == 0 && g.rebalancing() {
		return retryDelay // advance could not store that the group is empty.
	}

	next := sessionTimeoutMax
	if g.rebalancing() {
		next = time.Until(g.deadline)
	}
	if !g.notBefore.IsZero() {
		next = min(next, time.Until(g.notBefore))
	}

	for _, m := range slices.Concat(g.members, g.pending) {
		if m.waiting == nil {
			next = min(next, time.Until(m.deadline()))
		}
	}

	if g.consumers != nil {
		next = max(next, time.Until(g.consumers.retryAt))
	}
	return next
}

// expireMembers removes the members that are silent, and the dynamic ones that have not taken part in a rebalance in
// time. A static member of a classic group stays until its session ends.
func (g *group) expireMembers() {
	now := time.Now()
	late := g.rebalancing() && !now.Before(g.deadline)
	removed := g.remove(ErrUnknownMember, func(m *member) bool {
		gone := m.waiting == nil && (late && m.InstanceID == "" || !now.Before(m.deadline()))
		if m.waiting == nil && late || gone && m.revoking() {
			g.log(slog.LevelWarn, "a member of a Kafka group has missed a rebalance; the group goes on; if this repeats, "+
				"check whether that consumer hangs, or raise its max.poll.interval.ms", m.Principal,
				"member", m.ID, "timeout", millis(m.RebalanceTimeoutMs), "removed", gone)
		}
		return gone
	})
	if removed || late {
		g.rebalance("a member has timed out")
	}
}

// removeDenied removes the members that have lost their right, so that others get their partitions. Waiting for the
// session timeout could take half an hour. Certificates are checked only once, unless allChains is set.
func (g *group) removeDenied(allChains bool) {
	removed := g.remove(ErrUnknownMember, func(m *member) bool {
		var chain []byte
		if allChains || !m.checked {
			chain, m.checked = m.Chain, true
		}
		return !g.coordinator.allowed(m.Principal, chain, g.name, g.topicsOf(m))
	})
	if removed {
		g.rebalance("a member has lost its permission")
	}
}

// topicsOf yields the topics for which a member needs its right. A forbidden topic that only matches an expression just
// leaves the member's target. It counts here if the member does not give it up soon.
func (g *group) topicsOf(m *member) iter.Seq[topic.Name] {
	if !m.revoking() || time.Since(m.revokingSince) < recheckEvery {
		return m.Topics(m.protocolType)
	}

	view := g.coordinator.replica.View()
	names := slices.Clone(m.Subscribed)
	for _, owned := range m.Owned {
		if p, ok := view.Partition(owned.ID); ok {
			names = append(names, p.Topic)
		}
	}

	return slices.Values(names)
}
