package kafkagroup

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkagroup/assignor"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol"
)

const (
	sessionTimeoutMin = time.Second
	sessionTimeoutMax = 30 * time.Minute

	groupBytesMax      = 10 << 20 // the members of a group
	generationBytesMax = 15 << 20 // the same with their assignments, which must fit into one command
	identityBytesMax   = 32 << 20 // the members of an identity in all groups, without classic assignments

	// Checks of permissions, descriptions and the state machine look at each topic name of a member, however short it
	// is. So a member counts with at least nameBytesMin for each that it subscribes to, and the limits above also
	// bound that work.
	nameBytesMin   = 50
	memberNamesMax = 100_000 // in all protocols of a classic member together
)

// namesHint ends the errors about bytes, which would otherwise puzzle a user whose topics have short names.
var namesHint = fmt.Sprintf("; each subscribed topic counts as %d bytes or more", nameBytesMin)

// memory counts the bytes of each identity's members. The replicated state has a limit of its own, but a member is
// stored there only after a rebalance.
type memory struct {
	size int // the limit for all identities together; 0 means no limit

	mu         sync.Mutex
	all        int            // Guarded by mu.
	byIdentity map[string]int // Guarded by mu.
}

// add changes the count of an identity.
func (m *memory) add(principal string, bytes int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.all += bytes
	m.byIdentity[principal] += bytes
	if m.byIdentity[principal] == 0 {
		delete(m.byIdentity, principal)
	}
}

// smallShareDivisor gives the part of the memory that an identity gets even if others have taken the rest.
const smallShareDivisor = 64

// checkRoom checks that an identity may use this many more bytes. It may hold only as much as it leaves free for
// others, so one identity cannot take all the memory.
//
// running says that the bytes are for a member of a group that has partitions, and whose topics have grown or were
// loaded. A refusal ends its program, so it must not depend on what a neighbour holds. Such members, and small
// identities, may together take the memory a second time.
func (m *memory) checkRoom(principal string, bytes int, running bool) error {
	m.mu.Lock()
	defer m.mu.Unlock()

	size := cmp.Or(m.size, math.MaxInt)
	limit := size - m.all - bytes
	if hasReserve := limit > -size; hasReserve && running {
		limit = size / 2
	} else if hasReserve {
		limit = max(limit, size/smallShareDivisor)
	}

	limit = min(limit, identityBytesMax)
	if m.byIdentity[principal]+bytes > limit {
		return limitReached(max(limit, 0), "bytes for the members of an identity"+namesHint)
	}
	return nil
}

func limitReached(limit int, what string) error {
	return apierror.Rejected(protocol.CodeLimit,
		fmt.Sprintf("limit reached: at most %d %s", limit, what)).WithLimit("kafka_members")
}

// Check refuses a join that no group accepts.
func (j *Join) Check() error {
	subscribed, _ := j.NameCounts(j.ProtocolType)

	switch timeout := millis(j.SessionTimeoutMs); {
	case timeout < sessionTimeoutMin || timeout > sessionTimeoutMax:
		return ErrSessionTimeout
	case j.ProtocolType == "" || len(j.Protocols) == 0:
		return ErrProtocol
	case len(j.Protocols) > groupstate.KafkaProtocolsMax:
		return limitReached(groupstate.KafkaProtocolsMax, "protocols of a member")
	case j.MetadataBytes() > groupstate.KafkaMemberBytesMax:
		return limitReached(groupstate.KafkaMemberBytesMax, "bytes of metadata of a member")
	case subscribed > memberNamesMax:
		return limitReached(memberNamesMax, "subscribed topics of a member, counted once for each of its assignors")
	case len(j.Chain) > groupstate.KafkaChainBytesMax:
		return limitReached(groupstate.KafkaChainBytesMax, "bytes of certificates of a member")
	case invalidName(j.InstanceID) || invalidName(j.ProtocolType) ||
		slices.ContainsFunc(j.Protocols, func(p groupstate.KafkaProtocol) bool { return invalidName(p.Name) }):
		return apierror.Invalid("instance ids and names of protocols must be UTF-8 of at most %d bytes",
			groupstate.KafkaNameBytesMax)
	}

	return nil
}

// Check refuses a heartbeat that no group accepts.
func (h *ConsumerHeartbeat) Check() error {
	switch {
	case h.SessionTimeout < sessionTimeoutMin || h.SessionTimeout > sessionTimeoutMax:
		return ErrSessionTimeout
	case h.Assignor != nil && !assignor.Known(*h.Assignor):
		return ErrAssignor
	case len(h.Names) > groupstate.KafkaSubscribedMax:
		return limitReached(groupstate.KafkaSubscribedMax, "subscribed topics of a member")
	case len(h.Chain) > groupstate.KafkaChainBytesMax:
		return limitReached(groupstate.KafkaChainBytesMax, "bytes of certificates of a member")
	case invalidName(h.ID) || invalidName(h.InstanceID) || h.Rack != nil && invalidName(*h.Rack):
		return apierror.Invalid("member ids, instance ids and racks must be UTF-8 of at most %d bytes",
			groupstate.KafkaNameBytesMax)
	}

	return nil
}

func invalidName(name string) bool {
	return len(name) > groupstate.KafkaNameBytesMax || !utf8.ValidString(name)
}

// countedBytes is the memory that counts against a member's identity. For its partitions, see chargePartitions.
func countedBytes(info groupstate.KafkaMember, protocolType string) int {
	subscribed, _ := info.NameCounts(protocolType)

	info.Assignment = nil
	info.Owned = nil

	return max(info.Bytes(), subscribed*nameBytesMin)
}

// checkRoom checks that a member fits in place of old, which is nil for a new member.
func (g *group) checkRoom(info *groupstate.KafkaMember, protocolType string, old *member) error {
	growth := countedBytes(*info, protocolType)
	if old != nil {
		growth -= old.bytes
	} else if len(g.members)+len(g.pending) >= groupstate.KafkaMembersMax {
		return limitReached(groupstate.KafkaMembersMax, "members of a group")
	}

	return g.checkGrowth(info.Principal, growth, false)
}

// checkAssignedNames checks that the assignments of a generation have no more names than its members have paid for.
// That always holds if they get only topics that they subscribe to, so a group that has room for its members can work.
func checkAssignedNames(next *groupstate.KafkaGeneration) error {
	paid, used := 0, 0
	for _, m := range next.Members {
		_, assigned := m.NameCounts(next.ProtocolType)
		paid += countedBytes(m, next.ProtocolType) / nameBytesMin
		used += assigned
	}

	if used > paid {
		return limitReached(paid, "topics in the assignments of this group; assign only subscribed topics")
	}
	return nil
}

// checkGrowth checks that a member of an identity may use this many more bytes. One that does not grow always fits.
// running is as in memory.checkRoom.
func (g *group) checkGrowth(principal string, bytes int, running bool) error {
	if bytes <= 0 {
		return nil
	}

	used := 0
	for _, m := range slices.Concat(g.members, g.pending) {
		used += m.bytes + m.matchedBytes
	}
	if used+bytes > groupBytesMax {
		return limitReached(groupBytesMax, "bytes for the members of a group"+namesHint)
	}

	// A member that takes the place of a departed one costs its identity nothing new.
	bytes -= g.departedBytes[principal]
	if bytes <= 0 {
		return nil
	}
	return g.coordinator.memory.checkRoom(principal, bytes, running)
}

// chargeDeparted makes each identity pay for what it has in the stored generation, beyond its present members. Classic
// members that have left or shrunk stay there until the rebalance ends, which one slow member can delay for long.
func (g *group) chargeDeparted() {
	var departed map[string]int
	if stored, exists := g.stored(); exists && g.rebalancing() {
		departed = map[string]int{}
		for _, info := range stored.Members {
			departed[info.Principal] += countedBytes(info, stored.ProtocolType)
		}
		for _, m := range slices.Concat(g.members, g.pending) {
			departed[m.Principal] = max(departed[m.Principal]-m.bytes, 0)
		}
	}

	g.setDepartedBytes(departed)
}

func (g *group) setDepartedBytes(next map[string]int) {
	for principal, bytes := range next {
		g.coordinator.memory.add(principal, bytes-g.departedBytes[principal])
	}
	for principal, bytes := range g.departedBytes {
		if _, stays := next[principal]; !stays {
			g.coordinator.memory.add(principal, -bytes)
		}
	}

	g.departedBytes = next
}
