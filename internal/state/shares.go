package state

import (
	"container/heap"
	"fmt"
)

// shares counts what identities hold of one kind of state. It follows from the state, so no checkpoint has it. Both
// rules about limits are here, and both leave an identity alone that is below its equal share:
//
//   - State that may be forgotten is taken from the identity that holds most (most).
//   - Other state is refused to an identity above its equal share, or above the limit of one identity (room).
type shares struct {
	all   int
	byWho map[string]*share
	order largestFirst
}

// share is what one identity holds.
type share struct {
	who string
	n   int
	at  int // in the heap
}

func newShares() *shares { return &shares{byWho: map[string]*share{}} }

// add changes the count by n.
func (s *shares) add(who string, n int) {
	if n == 0 {
		return
	}

	s.all += n
	h := s.byWho[who]
	if h == nil {
		h = &share{who: who}
		s.byWho[who] = h
		heap.Push(&s.order, h)
	}

	h.n += n
	if h.n > 0 {
		heap.Fix(&s.order, h.at)
		return
	}

	heap.Remove(&s.order, h.at)
	delete(s.byWho, who)
}

func (s *shares) of(who string) int {
	if h := s.byWho[who]; h != nil {
		return h.n
	}
	return 0
}

// most returns the identity that holds most; of several, the first by name.
func (s *shares) most() (who string, n int) {
	if len(s.order) == 0 {
		return "", 0
	}
	return s.order[0].who, s.order[0].n
}

// room reports whether an identity may have n more, given the total limit all and the per-identity limit each. If not,
// limit is the limit that was reached, and own says that it is the per-identity one. An identity always gets up to its
// equal share, so the total can reach twice all.
func (s *shares) room(who string, n, all, each int) (limit int, own, ok bool) {
	have := s.of(who)
	holders := len(s.byWho)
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
	return l[i].n > l[j].n || l[i].n == l[j].n && l[i].who < l[j].who
}

func (l largestFirst) Swap(i, j int) {
	l[i], l[j] = l[j], l[i]
	l[i].at, l[j].at = i, j
}

func (l *largestFirst) Push(x any) {
	h := x.(*share)
	h.at = len(*l)
	*l = append(*l, h)
}

func (l *largestFirst) Pop() any {
	last := len(*l) - 1
	h := (*l)[last]
	(*l)[last] = nil
	*l = (*l)[:last]
	return h
}

// Names of limits in Result.Limit, as in docs/reference/limits.md.
const (
	LimitTopics         = "topics"
	LimitPartitions     = "partitions"
	LimitGroups         = "groups"
	LimitGroupBytes     = "group_bytes"
	LimitParked         = "parked_records"
	LimitScheduled      = "scheduled"
	LimitScheduledBytes = "scheduled_bytes"

	LimitIdempotencyKeys  = "idempotency_keys"
	LimitTransactions     = "transactions"
	LimitTransactionBytes = "transaction_bytes"
)

// full is the answer when a limit does not allow something.
func full(limit, format string, args ...any) Result {
	return Result{Status: StatusLimit, Limit: limit, Text: "limit reached: " + fmt.Sprintf(format, args...)}
}

// check returns the outcome of room as an answer. what names the things that are counted.
func (s *shares) check(who string, n, all, each int, limit, what string) (Result, bool) {
	most, own, ok := s.room(who, n, all, each)
	switch {
	case ok:
		return Result{}, true
	case own:
		return full(limit, "one identity can have %d %s, and %s has %d", most, what, who, s.of(who)), false
	}
	return full(limit, "at most %d %s", most, what), false
}

// half returns the limit for one identity, which leaves room for others. If the total limit is very small, one identity
// may use all of it.
func half(all int) int { return max(all/2, min(all, 16)) }
