package kafkagroup

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
)

const (
	// replacedAfter is how long a static member must be silent before its successor with the other protocol removes it.
	// That is several heartbeats. A member that still runs would join again, and be removed again and again.
	replacedAfter = 10 * time.Second

	// waitingFor is how long a consumer of the other protocol counts as waiting after its last try.
	waitingFor = 15 * time.Second

	// warnEvery is how often the log says that such consumers are waiting.
	warnEvery = time.Minute
)

// groupType returns the protocol of the members. An empty group has that of its last members.
func (g *group) groupType() groupstate.KafkaGroupType {
	if g.consumers != nil {
		return groupstate.KafkaConsumerGroup
	}
	if stored, ok := g.stored(); ok && g.phase == Empty {
		return stored.Type
	}

	return groupstate.KafkaClassicGroup
}

// changeProtocol frees the group for a consumer that wants another protocol than the members have. It fails with
// ErrOtherProtocol until they have left. Pending members do not count.
func (g *group) changeProtocol(ctx context.Context, wanted groupstate.KafkaGroupType, ref MemberRef) error {
	// A stopped static member stays for its whole session, but it cannot come back if it has changed its protocol.
	allAway := !slices.ContainsFunc(g.members, func(m *member) bool { return !m.Away })
	removed := g.remove(ErrUnknownMember, func(m *member) bool {
		sameInstance := m.InstanceID != "" && m.InstanceID == ref.InstanceID && m.Principal == ref.Principal
		lastSeen := m.expires.Add(-millis(m.SessionTimeoutMs))
		stopped := m.Away || m.waiting == nil && time.Since(lastSeen) >= replacedAfter

		return allAway || sameInstance && stopped
	})
	if removed {
		g.rebalance("a static member has given way to the other protocol")
		if err := g.settle(ctx); err != nil {
			return err
		}
	}

	if g.phase == Empty {
		g.turnedAway = time.Time{}
		return nil
	}

	g.turnedAway = time.Now()
	if time.Since(g.warned) >= warnEvery {
		g.warned = time.Now()
		g.log(slog.LevelWarn, "a Kafka consumer waits until the members with another group.protocol have left; give all "+
			"consumers of the group the same one",
			ref.Principal, "protocol", wanted.String(), "members", len(g.members))
	}

	return ErrOtherProtocol
}
