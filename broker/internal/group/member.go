package group

import (
	"crypto/sha256"
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// WindowMax is how many records a member can hold.
const WindowMax = protocol.HeldMax

// Member is a consumer that wants records of a group.
type Member struct {
	Name      lease.Member // from NameOf
	Principal identity.Principal
	SPKI      [32]byte
	Address   string // from which the client has connected
	Window    int    // maximum number of records it holds
	Receiver  Receiver

	// As in protocol.Consume.
	Epoch   uint64
	Buffers bool
}

// NameOf derives the name of a member from its identity and the name that the client has chosen. Because of the hash,
// no client can take the name of another identity's member, or of a groupstate.Holder.
func NameOf(p identity.Principal, chosen [16]byte) lease.Member {
	sum := sha256.Sum256(append(append([]byte{0}, chosen[:]...), p...))
	return lease.Member(sum[:])
}

// Receiver receives the leases of a member. Its methods must not block: the coordinator calls them with its lock held.
type Receiver interface {
	// Leased adds records that the member holds from now on. They are readable on nodes that have applied index.
	// A call without ranges says that there are no records for the member now.
	Leased(ranges []lease.Range, index uint64)

	// Recall asks the member to give back the records that it has not started. The member gets no more records until its
	// answer arrives through Demand.
	Recall()

	// Ended says that the registration has ended, and why. If Moved(fail), the member should register again.
	Ended(fail *apierror.Error)
}

// Registration is a member's entry at the coordinator of its group.
type Registration interface {
	// Settle settles records, in the order of the calls. done gets the answer once the settlements are in the log. done
	// must not block, and must not keep the answer.
	Settle(items []protocol.Settlement, done func(*protocol.Settled, *apierror.Error))

	// Detach moves leases to the member's identity, in order, and the member gets no more records. Once the move is in the
	// log, done gets the number of leases that were moved. done must not block.
	Detach(held []protocol.HeldRecord, done func(int, *apierror.Error))

	// GiveBack returns records that were never sent. They can be leased again after the given time.
	GiveBack(g lease.Range, after time.Duration)

	// Demand reports how many records a member with Buffers wants. If it answers a Recall, it must answer the latest.
	Demand(*protocol.Demand)

	// Suspend ends the registration of a member that may come back within protocol.RejoinTime. It keeps the records
	// that were sent to it.
	Suspend(sent []protocol.HeldRecord)

	// Leave ends the registration and frees the records that the member holds. Only those in delivered count as
	// deliveries.
	Leave(delivered []protocol.HeldRecord)
}

// Moved reports whether an error means that the coordinator is moving to another node. The member then registers again,
// and its client notices nothing.
func Moved(fail *apierror.Error) bool {
	return fail.Outcome() == protocol.OutcomeUnknown || fail.Code() == protocol.CodeNotLeader ||
		fail.Code() == protocol.CodeShutdown || fail.Code() == protocol.CodeStale
}

// NotFound is the answer when there is no such group.
func NotFound(name topic.Name) *apierror.Error {
	return apierror.Rejected(protocol.CodeNotFound,
		fmt.Sprintf("group %s does not exist; to create it, run: waxwing group create %s --topic TOPIC", name,
			name))
}

// NotNative returns the error for a name that no native group has. It says so if a Kafka group has that name.
func NotNative(view *state.View, name topic.Name) *apierror.Error {
	if _, ok := view.KafkaGroup(name); ok {
		return apierror.FromResult(new(groupstate.NotNative(name)))
	}
	return NotFound(name)
}

// CheckSettlements checks the operations and the number of records.
func CheckSettlements(items []protocol.Settlement) *apierror.Error {
	records := 0
	for i := range items {
		if fail := checkOperation(i, &items[i]); fail != nil {
			return fail
		}
		records += int(items[i].Count)
		if items[i].Count == 0 || records > protocol.SettledMax {
			return apierror.Invalid("settlement %d has %d records; each needs at least 1, and all together at most %d",
				i, items[i].Count, protocol.SettledMax)
		}
	}

	return nil
}

// checkOperation checks the operation of the settlement with the given index in its request.
func checkOperation(index int, s *protocol.Settlement) *apierror.Error {
	switch {
	case s.Op < protocol.SettleAck || s.Op > protocol.SettlePostpone:
		return apierror.Invalid("settlement %d: unknown operation %d", index, s.Op)
	case s.Op == protocol.SettlePostpone && (!s.HasDelay || s.DelayMs > protocol.PostponeMsMax):
		return apierror.Invalid("settlement %d: postpone needs a delay of at most a year", index)
	}
	return nil
}

// member is what the coordinator of a group knows of one member.
type member struct {
	Member
	coordinator *coordinator

	// Guarded by coordinator.mu.
	pace
	node           string    // the node that the member is connected to; empty while it is suspended
	suspendedUntil time.Time // when a suspended member counts as lost; zero while it is connected
	turn           uint64    // coordinator.turns when it joined or last got records; the lowest is served first
	stalled        bool      // as in lease.Taker
	isOpen         bool      // it is in memberLists.open
	isUninformed   bool      // it was not yet told that there are no records
}

// canReceive reports whether the member can get records now.
func (m *member) canReceive() bool { return m.Window > 0 && m.recalledAt.IsZero() }

// hasRoom reports whether the member's program or its buffer wants more records. held and active are those of
// lease.Table.Held.
func (m *member) hasRoom(now time.Time, held, active int) bool {
	return held < m.Window && (active < m.demand || m.prefetch(now, active) > 0)
}
