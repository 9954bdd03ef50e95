package kafkagroup

import (
	"context"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
)

// sessionsAfterFailover is how many session timeouts a member has to find a new leader. If the old one has fallen
// silent, librdkafka waits for it for 60 s, which is longer than the default session.
const sessionsAfterFailover = 2

// consumerGroup is a group while it uses the consumer protocol. It changes its members in memory, stores the changes,
// and only then answers. If the write fails, it goes back to the stored members. The group's loop owns it.
type consumerGroup struct {
	*group
	queue   []*heartbeat // the next batch
	creator string       // the first identity that has joined; it creates the group if that is missing
	created func()       // the Created of that join

	// The group as it was last stored or loaded.
	savedMembers []*member
	savedEpoch   int
	revision     uint64

	inDoubt bool      // A write has an unknown outcome. The next one rules it out, or is refused because of it.
	retryAt time.Time // After a failed write, timeouts wait until then.

	searches       map[searchKey]*search // for the members' regular expressions
	partitionBytes map[string]int        // what each identity is charged for the partitions that it subscribes to

	membersChanged bool      // A member has joined, left or changed its subscription since the last targets.
	policyVersion  uint64    // the policy of the last targets
	topicsHash     uint64    // of the members' topics at the last targets
	topicsVersion  uint64    // the View.Generation of the last targets
	assigning      bool      // The targets are preliminary, because a search or an assignment is still to come.
	restUntil      time.Time // see restFactor
}

// loadConsumers gives the group the consumer protocol.
func (g *group) loadConsumers() {
	g.phase = Stable
	g.protocolType = groupstate.ConsumerProtocol
	g.consumers = &consumerGroup{group: g, partitionBytes: map[string]int{}}
	g.consumers.reload()

	for _, m := range g.members {
		m.inherited = true
		if !m.Away {
			m.expires = time.Now().Add(sessionsAfterFailover * millis(m.SessionTimeoutMs))
		}
	}
}

// reload continues with the stored members. Those that it knows already keep their timeouts.
func (g *consumerGroup) reload() {
	known := map[string]*member{}
	for _, m := range g.savedMembers {
		known[m.ID] = m
	}
	g.remove(nil, func(*member) bool { return true })

	view := g.coordinator.replica.View()
	stored, ok := view.KafkaGroup(g.name)
	if !ok || stored.Type != groupstate.KafkaConsumerGroup {
		stored = &groupstate.KafkaGroup{}
	}

	for _, info := range stored.Members {
		m := g.newMember(info, groupstate.ConsumerProtocol)
		m.revokingSince = time.Now()
		if old := known[m.ID]; old != nil {
			m.expires = old.expires
			m.inherited = old.inherited
			m.progress = old.progress
			m.unsaved = false
		}

		// The assignors leave their own result as it is, so nothing moves in a group that was stable.
		m.target = m.assignment()
		g.members = append(g.members, m)
	}

	g.protocol = stored.Protocol
	g.generation = view.KafkaEpoch(g.name)
	g.savedEpoch = g.generation
	g.savedMembers = slices.Clone(g.members)
	g.inDoubt = g.inDoubt && stored.Revision == g.revision
	g.revision = stored.Revision
	g.membersChanged = false
	g.assigning = true
	g.restUntil = time.Time{}
}

// flush stores all changes, and answers the queued heartbeats. If the group is then empty, either protocol can have it.
func (g *consumerGroup) flush(ctx context.Context) error {
	batch := g.queue
	g.queue = nil

	err := g.step(ctx, batch)
	refused := apierror.As(err) != nil
	for i, h := range batch {
		failure := err
		if refused && len(batch) > 1 {
			failure = g.step(ctx, batch[i:i+1]) // One member that exceeds a limit must not end the others.
		}

		if failure != nil {
			h.err = failure
		}
		close(h.done)
	}

	if len(g.members) == 0 && !g.inDoubt {
		g.releasePartitionBytes(nil)
		g.consumers = nil
		g.load()
	}

	return err
}

// step handles a batch of heartbeats with at most one assignment and one write.
func (g *consumerGroup) step(ctx context.Context, batch []*heartbeat) error {
	for _, h := range batch {
		h.member, h.err = g.accept(h)
	}

	g.updateTargets(batch)
	for _, m := range g.members {
		if m.Away {
			g.release(m, m.mustGiveUp) // It uses no partition, and sends no heartbeat.
		}
	}

	for _, h := range batch {
		switch {
		case h.member == nil:
		case h.member.refusal != nil:
			h.err = h.member.refusal
		case h.member.Away || !slices.Contains(g.members, h.member):
			h.err = ErrFencedEpoch // The member has left or joined again, later in this batch.
		default:
			g.reconcile(h)
		}
	}

	if err := g.save(ctx); err != nil {
		g.retryAt = time.Now().Add(retryDelay)
		g.reload()
		return err
	}

	for _, h := range batch {
		if h.err == nil {
			h.answer = g.answerTo(h)
		}
	}

	return nil
}

// save writes what has changed to the log.
func (g *consumerGroup) save(ctx context.Context) error {
	cmd := g.changes()
	if cmd == nil {
		return nil
	}

	// Only a slow write prolongs the sessions. Otherwise a dead member would stay as long as the group is busy.
	began := time.Now()
	r, _, err := g.coordinator.replica.ProposeUnlessRefused(ctx, state.Encode(cmd))
	g.prolong(max(0, time.Since(began)-reconcilingInterval))

	g.inDoubt = err != nil
	if err != nil || r.Status == apply.StatusFenced || r.Status == apply.StatusConflict {
		return ErrNotCoordinator // Clients then repeat their heartbeats with all fields.
	}
	if fail := apierror.FromResult(&r); fail != nil {
		g.creator = ""
		return fail
	}
	if r.Created {
		g.created()
	}

	for i := range cmd.Changed {
		g.coordinator.rewrites.charge(cmd.Changed[i].Principal, cmd.Changed[i].Bytes())
	}

	g.revision++
	g.savedEpoch = g.generation
	g.savedMembers = slices.Clone(g.members)
	for _, m := range g.members {
		m.unsaved = false
	}

	return nil
}

// changes returns the command that stores the group, or nil if it is stored already.
func (g *consumerGroup) changes() *groupstate.ChangeConsumers {
	cmd := &groupstate.ChangeConsumers{Group: g.name, Revision: g.revision, Epoch: g.generation, Assignor: g.protocol,
		By: g.creator}
	for _, m := range g.members {
		if m.unsaved {
			cmd.Changed = append(cmd.Changed, m.KafkaMember)
		}
	}
	for _, m := range g.savedMembers {
		if m.removed {
			cmd.Removed = append(cmd.Removed, m.ID)
		}
	}

	// A write from an earlier term may have been applied after reload. The command is then refused, which reveals that.
	stored, exists := g.stored()
	certain := !g.inDoubt && (!exists || stored.Revision == g.revision)
	if certain && len(cmd.Changed)+len(cmd.Removed) == 0 && g.generation == g.savedEpoch {
		return nil
	}

	return cmd
}
