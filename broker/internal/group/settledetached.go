package group

import (
	"context"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// AnswerTimeout is how long a request without a membership waits for the coordinator. It covers an election.
const AnswerTimeout = 15 * time.Second

// Errors of requests that have waited for AnswerTimeout.
var (
	ErrUnreachable = apierror.Rejected(protocol.CodeNoQuorum,
		"the coordinator of the group cannot be reached; try again, or ask another node")
	ErrNoAnswer = apierror.Unknown(protocol.CodeUnknownOutcome,
		"the coordinator of the group has not confirmed the request; it is safe to repeat it")
)

// errNotHeld is the same for every reason, so that a forged lease reveals nothing.
var errNotHeld = apierror.Rejected(protocol.CodeConflict,
	"this identity does not hold the lease, or the record has been delivered again since")

// SettleDetached settles detached leases of a client, here or on the leader, and waits for the result. While the
// coordinator is moving to another node, it tries again for up to AnswerTimeout.
func (c *Coordinators) SettleDetached(ctx context.Context, client *identity.Peer,
	m *protocol.TakeSettle) (*protocol.TakeSettled, *apierror.Error) {
	return askCoordinator(ctx, c, client,
		func(link *leaderLink, revocationVer uint64, done func(*protocol.TakeSettled, *apierror.Error)) {
			forward := &protocol.PeerTakeSettle{RevocationVer: revocationVer, Principal: string(client.Principal),
				SPKI: client.SPKI, Group: m.Group, Items: m.Items}
			if link != nil {
				link.settleDetached(forward, done)
			} else {
				c.settleDetached(forward, done)
			}
		})
}

// askCoordinator sends a request of a client that is no member, and waits for the result. link is nil on the leader.
// While the coordinator is moving to another node, askCoordinator tries again for up to AnswerTimeout.
func askCoordinator[T any](ctx context.Context, c *Coordinators, client *identity.Peer,
	send func(link *leaderLink, revocationVer uint64, done func(T, *apierror.Error))) (none T, _ *apierror.Error) {
	ctx, cancel := context.WithTimeout(ctx, AnswerTimeout)
	defer cancel()

	for range tick.NowAndEvery(ctx, RetryDelay) {
		link, ok := c.awaitLeader(ctx)
		if !ok {
			break
		}

		// The version is read before the client is checked again. So the leader can rely on the client having passed at least
		// the revocations of that version.
		revocationVer := c.options.Authority.Version().Revocations
		if err := c.options.Identity.Recheck(client); err != nil {
			return none, apierror.FromIdentity(err)
		}

		// An unknown outcome is not retried: the loop could end with ErrUnreachable, which says that nothing was settled.
		response, fail := Await(ctx, func(done func(T, *apierror.Error)) { send(link, revocationVer, done) })
		if fail == nil || fail == ErrNoAnswer || !Moved(fail) {
			return response, fail
		}
	}

	return none, ErrUnreachable
}

// Await sends a request to a coordinator and waits for the answer. Every unknown outcome is ErrNoAnswer.
func Await[T any](ctx context.Context, send func(done func(T, *apierror.Error))) (none T, _ *apierror.Error) {
	type result struct {
		answer T
		fail   *apierror.Error
	}

	// The buffer keeps an answer that comes after ctx has ended from blocking its sender.
	answered := make(chan result, 1)
	send(func(answer T, fail *apierror.Error) { answered <- result{answer, fail} })
	select {
	case r := <-answered:
		if r.fail == nil || r.fail.Outcome() != protocol.OutcomeUnknown {
			return r.answer, r.fail
		}
	case <-ctx.Done():
	}
	return none, ErrNoAnswer
}

// settleDetached settles on the leader. If done gets an error, nothing was settled.
func (c *Coordinators) settleDetached(m *protocol.PeerTakeSettle, done func(*protocol.TakeSettled, *apierror.Error)) {
	s, fail := c.newDetachedSettle(m)
	if fail != nil {
		done(nil, fail)
		return
	}

	// A failed proposal may have taken effect in part, so its error is reported for each settlement.
	s.answers = &pendingProposals{open: 1, done: func(fail *apierror.Error, index uint64) {
		s.answer.Applied = index
		if fail != nil {
			s.onFailed(m.Items, fail)
		}
		done(&s.answer, nil)
	}}

	fail = s.check(identity.Principal(m.Principal), m.Items)
	switch {
	case fail != nil:
		done(nil, fail)
	case len(s.items) == 0:
		s.answers.finish(nil, 0)
	default:
		s.coordinator.propose(identity.Principal(m.Principal), m.SPKI, s.items, s.answers.finish)
	}
}

// detachedSettle is one request to settle detached leases.
type detachedSettle struct {
	coordinator *coordinator
	items       []groupstate.Settlement // the settlements to propose
	accepted    []int                   // the indexes of the request's settlements that were not refused
	answer      protocol.TakeSettled
	answers     *pendingProposals
}

func (c *Coordinators) newDetachedSettle(m *protocol.PeerTakeSettle) (*detachedSettle, *apierror.Error) {
	if fail := checkTakeSettlements(m.Items); fail != nil {
		return nil, fail
	}
	if m.RevocationVer < c.options.Authority.Version().Revocations {
		return nil, errRevocationsBehind
	}
	if !c.options.Replica.Leadership().Get().Ready {
		return nil, errNotCoordinator
	}

	g, ok := c.options.Replica.View().Group(topic.Name(m.Group))
	if !ok {
		return nil, NotFound(topic.Name(m.Group))
	}

	coord := c.coordinatorOf(g)
	if coord == nil {
		return nil, errNotCoordinator
	}
	return &detachedSettle{coordinator: coord}, nil
}

func checkTakeSettlements(list []protocol.TakeSettlement) *apierror.Error {
	for i := range list {
		s := &list[i].Settlement
		if s.Count != 1 {
			return apierror.Invalid("settlement %d must name one record", i)
		}
		if fail := checkOperation(i, s); fail != nil {
			return fail
		}
	}
	return nil
}

// check compares settlements with the detached leases of an identity. It collects the settlements to propose, whose
// records are settling from now on, and adds an error to the answer for each refused one.
func (s *detachedSettle) check(by identity.Principal, list []protocol.TakeSettlement) *apierror.Error {
	coord := s.coordinator
	coord.mu.Lock()
	defer coord.mu.Unlock()

	check, fail := coord.newCheckLocked(holderName(by), by)
	if fail != nil {
		return fail
	}

	coord.startLocked(by) // Restored leases expire only while the loop runs.
	coord.noteTakerLocked(by, "")
	for i := range list {
		sameGroup := list[i].GroupID == uint64(coord.id) && list[i].Resets == coord.resets
		if !sameGroup || len(check.addSettlement(&list[i].Settlement)) > 0 {
			s.fail(i, errNotHeld)
		} else {
			s.accepted = append(s.accepted, i)
		}
	}

	s.items = check.items
	check.awaitFirstSettlements(s.answers)
	return nil
}

// onFailed gives the error of a proposal to the settlements that have not taken effect. A limit may refuse only some,
// and dead letters may need several commands.
func (s *detachedSettle) onFailed(list []protocol.TakeSettlement, fail *apierror.Error) {
	if fail.Outcome() == protocol.OutcomeUnknown {
		fail = ErrNoAnswer
	}
	view := s.coordinator.options.Replica.View()
	for _, i := range s.accepted {
		item := &list[i].Settlement
		if cursor, ok := view.Cursor(s.coordinator.id, topic.PartitionID(item.ID)); !ok || !tookEffect(item, cursor) {
			s.fail(i, fail)
		}
	}
}

// tookEffect reports whether the replicated state shows the result that a settlement asked for.
func tookEffect(s *protocol.Settlement, cursor *groupstate.Cursor) bool {
	switch at := topic.Offset(s.Offset); {
	case s.Op == protocol.SettleExtend || cursor.Settled(at):
		return true
	case s.Op == protocol.SettleRelease:
		return !cursor.IsDetached(at)
	case s.Op == protocol.SettlePostpone:
		return cursor.Attempt(at).WasPostponed(s.Attempt)
	default:
		return s.Op == protocol.SettleNack && cursor.Attempt(at).Count >= s.Attempt
	}
}

func (s *detachedSettle) fail(number int, fail *apierror.Error) {
	m := fail.Message()
	m.Part = uint32(number)
	s.answer.Errors = append(s.answer.Errors, *m)
}
