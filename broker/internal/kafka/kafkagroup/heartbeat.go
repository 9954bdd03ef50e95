package kafkagroup

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Epochs with a special meaning in a ConsumerHeartbeat.
const (
	JoinEpoch        = 0  // The member is new, or has given up all its partitions.
	LeaveEpoch       = -1 // The member leaves for good.
	StaticLeaveEpoch = -2 // A static member leaves, and keeps its partitions until its session ends.
)

// failedWritePause delays the answer after a failed write. A leader can refuse writes for a while, as when its disk
// stalls, and Java's client would find the same coordinator and repeat its heartbeat without a pause.
const failedWritePause = 100 * time.Millisecond

// ConsumerHeartbeat is the request with which a member of the consumer protocol joins, stays and leaves.
type ConsumerHeartbeat struct {
	MemberRef          // Generation is the member's epoch. A member that joins without an ID gets one.
	ClientID, Host     string
	SessionTimeout     time.Duration // from 1 s to 30 min
	RebalanceTimeoutMs int32         // how long the member may take to give partitions up; negative if unchanged

	// In these fields, nil means "unchanged", and an empty value means "none".
	Names    []topic.Name // the subscribed topics
	Regex    *string      // an expression for more topics, which the caller has validated
	Assignor *string
	Rack     *string
	Owned    []topic.PartitionID // the partitions that the member is using

	// OwnsRemoved says that the member also uses partitions of a removed topic, which Owned cannot name.
	OwnsRemoved bool

	// Created is called if the heartbeat creates the group. It must not block.
	Created func()
}

// ConsumerAnswer is what a member learns from a ConsumerHeartbeat.
type ConsumerAnswer struct {
	MemberID   string
	Epoch      int
	Interval   time.Duration       // the time until its next heartbeat; 0 if it has left
	Assignment []topic.PartitionID // the partitions that it may use, sorted and read-only; nil if it knows them
}

// heartbeat is a ConsumerHeartbeat that waits for its answer.
type heartbeat struct {
	ConsumerHeartbeat
	done chan struct{}

	// Owned by the group's loop until done is closed.
	member *member // nil if the heartbeat is refused, or the member leaves
	behind bool    // The member has missed the answer that raised its epoch.
	answer ConsumerAnswer
	err    error
}

// ConsumerHeartbeat answers a heartbeat once its effects are stored. It never waits for other members. After
// ErrUnknownMember or ErrFencedEpoch, the member must give up its partitions and join again. After ErrNotCoordinator or
// ErrOtherProtocol, it repeats the heartbeat.
func (c *Coordinator) ConsumerHeartbeat(name topic.Name, request ConsumerHeartbeat) (ConsumerAnswer, error) {
	if err := request.Check(); err != nil {
		return ConsumerAnswer{}, err
	}

	h := &heartbeat{ConsumerHeartbeat: request, done: make(chan struct{})}
	h.Names = sortedSet(h.Names)
	h.Owned = sortedSet(h.Owned)
	if h.ID == "" && h.Generation == JoinEpoch {
		h.ID = rand.Text()
	}

	var term context.Context
	err := c.do(name, func(ctx context.Context, g *group) error {
		term = ctx
		return g.enqueue(ctx, h)
	})
	if err != nil {
		return ConsumerAnswer{}, err
	}

	<-h.done
	if errors.Is(h.err, ErrNotCoordinator) {
		tick.Pause(term, failedWritePause)
	}

	return h.answer, h.err
}

// sortedSet returns a sorted copy of a list without its repeats. It is nil only if the list is nil.
func sortedSet[T cmp.Ordered](list []T) []T {
	sorted := slices.Clone(list)
	slices.Sort(sorted)

	return slices.Clone(slices.Compact(sorted)) // The second copy frees the room of the repeats.
}

// enqueue adds a heartbeat to the next batch. A join gives an empty group the consumer protocol.
func (g *group) enqueue(ctx context.Context, h *heartbeat) error {
	if g.consumers == nil {
		if h.Generation != JoinEpoch {
			return ErrUnknownMember
		}
		if err := g.changeProtocol(ctx, groupstate.KafkaConsumerGroup, h.MemberRef); err != nil {
			return err
		}

		g.loadConsumers()
	}

	g.consumers.queue = append(g.consumers.queue, h)
	return nil
}

// accept applies what a heartbeat says about its member. It returns the member, or nil if that leaves.
func (g *consumerGroup) accept(h *heartbeat) (*member, error) {
	if h.Generation == JoinEpoch {
		return g.acceptJoin(h)
	}

	m, err := find(g.members, h.MemberRef)
	if err != nil {
		return nil, err
	}

	switch {
	case h.Generation == StaticLeaveEpoch && m.InstanceID != "":
		m.unsaved = m.unsaved || !m.Away
		m.Away = true
		m.renew()
		return nil, nil
	case h.Generation < 0:
		g.remove(nil, func(other *member) bool { return other == m })
		g.rebalance("a member has left")
		return nil, nil
	}

	// A member that has missed an answer may go on, unless it uses a partition that another member could have by now.
	h.behind = h.Generation != m.Epoch
	if m.Away || h.behind && (h.Generation != m.PreviousEpoch || !m.ownsAll(h.Owned)) {
		return nil, ErrFencedEpoch
	}

	expires := m.expires
	if err := g.change(m, h.applyTo(m.KafkaMember)); err != nil {
		return nil, err
	}

	g.noteReport(m, h)

	// A member that is behind is not asked for partitions, so it must catch up before its session ends.
	if h.behind {
		m.expires = expires
		return m, nil
	}

	m.renew()
	if g.hasRevoked(m, h.Owned) {
		g.release(m, isRevoking)
	}

	return m, nil
}

// acceptJoin adds a member. If that joins again, or succeeds a static member, it takes the old entry's partitions over.
func (g *consumerGroup) acceptJoin(h *heartbeat) (*member, error) {
	old, err := g.predecessor(h.MemberRef)
	if err != nil {
		return nil, err
	}

	info := h.applyTo(groupstate.KafkaMember{ID: h.ID, InstanceID: h.InstanceID, Principal: h.Principal, Host: h.Host})
	info.ClientID = strings.Clone(codec.CutText(h.ClientID, groupstate.KafkaNameBytesMax))
	if err := g.checkRoom(&info, groupstate.ConsumerProtocol, old); err != nil {
		return nil, err
	}

	m := g.newMember(info, groupstate.ConsumerProtocol)
	m.regexSince = time.Now()
	m.unsaved = true
	g.members = append(g.members, m)
	if g.creator == "" {
		g.creator = h.Principal
		g.created = h.Created
	}

	if old != nil {
		m.Epoch = old.Epoch
		m.Owned = old.Owned
		m.target = old.target
		if m.Regex == old.Regex {
			m.regexSince = old.regexSince
		}
		g.remove(nil, func(other *member) bool { return other == old })
	}
	if old == nil || !sameInput(&old.KafkaMember, &info) {
		g.rebalance("a member has joined")
	}

	return m, nil
}

// predecessor returns the entry that a joining member replaces, or nil.
func (g *consumerGroup) predecessor(ref MemberRef) (old *member, _ error) {
	for _, m := range g.members {
		sameID := m.ID == ref.ID
		sameInstance := m.InstanceID == ref.InstanceID && m.InstanceID != ""

		switch {
		case !sameID && !sameInstance:
		case sameID && m.Principal != ref.Principal:
			return nil, apierror.Rejected(protocol.CodeDenied, "another identity has this member id; choose a new one")
		case m.Principal != ref.Principal || m.InstanceID != ref.InstanceID:
			return nil, ErrFencedInstance
		case !sameID && !m.Away:
			return nil, ErrUnreleasedInstance
		default:
			old = m
		}
	}

	return old, nil
}

// applyTo returns a member with the changes that the heartbeat asks for.
func (h *heartbeat) applyTo(info groupstate.KafkaMember) groupstate.KafkaMember {
	info.Chain = h.Chain // After a renewal, revoking the old certificate must not remove the member.
	info.Regex = *cmp.Or(h.Regex, &info.Regex)
	info.Assignor = *cmp.Or(h.Assignor, &info.Assignor)
	info.Rack = *cmp.Or(h.Rack, &info.Rack)
	if h.Names != nil {
		info.Subscribed = h.Names
	}

	info.SessionTimeoutMs = uint32(h.SessionTimeout.Milliseconds())
	askedMs := uint32(max(h.RebalanceTimeoutMs, 0))
	info.RebalanceTimeoutMs = cmp.Or(askedMs, info.RebalanceTimeoutMs, info.SessionTimeoutMs)

	return info
}

// change updates a member with the result of applyTo. Most heartbeats change nothing, and cause no write.
func (g *consumerGroup) change(m *member, info groupstate.KafkaMember) error {
	keepsTarget := sameInput(&m.KafkaMember, &info)
	sameTimeouts := m.SessionTimeoutMs == info.SessionTimeoutMs && m.RebalanceTimeoutMs == info.RebalanceTimeoutMs
	if keepsTarget && sameTimeouts && m.Rack == info.Rack && slices.Equal(m.Chain, info.Chain) {
		return nil
	}
	if err := g.checkRoom(&info, groupstate.ConsumerProtocol, m); err != nil {
		return err
	}
	if !g.coordinator.rewrites.allows(&info) {
		return limitReached(rewriteBytesPerSecond, "bytes per second for changes of an identity's members")
	}

	if info.Regex != m.Regex {
		m.regexSince = time.Now()
	}
	g.update(m, info)
	m.unsaved = true
	if !keepsTarget {
		g.rebalance("a member has changed its subscription")
	}

	return nil
}

// sameInput reports whether two members ask for the same topics and the same assignor.
func sameInput(a, b *groupstate.KafkaMember) bool {
	return a.Regex == b.Regex && a.Assignor == b.Assignor && slices.Equal(a.Subscribed, b.Subscribed)
}

// checkEpoch checks that a commit comes from a member of the consumer protocol.
func (g *group) checkEpoch(ref MemberRef) error {
	m, err := find(g.members, MemberRef{Principal: ref.Principal, ID: ref.ID})
	if err != nil {
		return err
	}

	return CheckEpoch(&m.KafkaMember, ref.Generation)
}

// CheckEpoch fails with ErrStaleEpoch unless a member may fetch or commit offsets at an epoch. An older epoch passes,
// because the request may have crossed a heartbeat. For a commit, the state machine then checks each partition.
func CheckEpoch(m *groupstate.KafkaMember, epoch int) error {
	if m.Away || epoch < 0 || epoch > m.Epoch {
		return ErrStaleEpoch
	}

	return nil
}
