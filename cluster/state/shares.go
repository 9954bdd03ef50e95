package state

import (
	"container/heap"
	"fmt"
)

// shares counts how much of one kind of state each identity holds. The counts can be derived from the state, so
// checkpoints do not store them. There are two ways to enforce a limit, and neither affects an identity that is below
// its equal share:
//
//   - State that may be forgotten is evicted from the identity that holds most; see largest.
//   - Other state is refused to an identity above its equal share, or above the limit for one identity; see allows.
type shares struct {
	all         int // the sum over all identities
	byPrincipal map[string]*share
	order       largestFirst
}

// share is what one identity holds.
type share struct {
	principal string
	n         int
	index     int // its index in the heap
}

func newShares() *shares { return &shares{byPrincipal: map[string]*share{}} }

// add changes the count of an identity by n, which may be negative.
func (s *shares) add(who string, n int) {
	if n == 0 {
		return
	}

	s.all += n
	held := s.byPrincipal[who]
	if held == nil {
		held = &share{principal: who}
		s.byPrincipal[who] = held
		heap.Push(&s.order, held)
	}

	held.n += n
	if held.n > 0 {
		heap.Fix(&s.order, held.index)
		return
	}

	heap.Remove(&s.order, held.index)
	delete(s.byPrincipal, who)
}

func (s *shares) of(who string) int {
	if held := s.byPrincipal[who]; held != nil {
		return held.n
	}
	return 0
}

// largest returns the identity that holds most. In a tie it is the first by name, so that all replicas agree.
func (s *shares) largest() (who string, n int) {
	if len(s.order) == 0 {
		return "", 0
	}
	return s.order[0].principal, s.order[0].n
}

// allows reports whether an identity may have n more, given the total limit all and the per-identity limit each. If
// not, limit is the limit that was reached, and own says that it is the per-identity one. An identity gets up to its
// equal share even if others have used up the total, so the sum can exceed all.
func (s *shares) allows(who string, n, all, each int) (limit int, own, ok bool) {
	have := s.of(who)
	holders := len(s.byPrincipal)
	if have == 0 {
		holders++
	}

	switch {
	case n <= 0:
	case have+n > each && each < all:
		return each, true, false
	case s.all+n > all && have+n > all/holders:
		return all, false, false
	}
	return 0, false, true
}

// largestFirst is a heap whose top depends only on its contents, not on the order of changes.
type largestFirst []*share

func (l largestFirst) Len() int { return len(l) }

func (l largestFirst) Less(i, j int) bool {
	return l[i].n > l[j].n || l[i].n == l[j].n && l[i].principal < l[j].principal
}

func (l largestFirst) Swap(i, j int) {
	l[i], l[j] = l[j], l[i]
	l[i].index, l[j].index = i, j
}

func (l *largestFirst) Push(x any) {
	h := x.(*share)
	h.index = len(*l)
	*l = append(*l, h)
}

func (l *largestFirst) Pop() any {
	last := len(*l) - 1
	h := (*l)[last]
	(*l)[last] = nil
	*l = (*l)[:last]
	return h
}

// Names of limits in Result.Limit, as in docs/internals/limits.md.
const (
	LimitTopics         = "topics"
	LimitPartitions     = "partitions"
	LimitGroups         = "groups"
	LimitGroupBytes     = "group_bytes"
	LimitParked         = "parked_records"
	LimitImports        = "imports"
	LimitScheduled      = "scheduled"
	LimitScheduledBytes = "scheduled_bytes"

	LimitKafkaProducers   = "kafka_producers"
	LimitIdempotencyKeys  = "idempotency_keys"
	LimitTransactions     = "transactions"
	LimitTransactionBytes = "transaction_bytes"
)

// limitReached returns the result for a command that a limit refuses.
func limitReached(limit, format string, args ...any) Result {
	return Result{Status: StatusLimit, Limit: limit, Text: "limit reached: " + fmt.Sprintf(format, args...)}
}

// check is allows, with a refusal as a Result. what names the things that are counted.
func (s *shares) check(who string, n, all, each int, limit, what string) (Result, bool) {
	most, own, ok := s.allows(who, n, all, each)
	switch {
	case ok:
		return Result{}, true
	case own:
		return limitReached(limit, "one identity can have %d %s, and %s has %d", most, what, who, s.of(who)), false
	}
	return limitReached(limit, "at most %d %s", most, what), false
}

// identityLimit returns the limit for one identity: half of the total, which leaves room for others. If the total is
// very small, one identity may use all of it.
func identityLimit(all int) int { return max(all/2, min(all, 16)) }
