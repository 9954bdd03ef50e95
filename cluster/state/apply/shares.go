package apply

import "container/heap"

// Shares says how much of one kind of state each identity holds. The counts can be derived from the state, so
// checkpoints do not store them. There are two ways to enforce a limit, and neither affects an identity that is below
// its equal share:
//
//   - State that may be forgotten is evicted from the identity that holds most; see Largest.
//   - Other state is refused to an identity above its equal share, or above the limit for one identity; see Allows.
type Shares struct {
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

// Counter changes Shares. A check gets only the latter.
type Counter struct{ Shares }

// NewCounter returns a counter at which no identity holds anything.
func NewCounter() *Counter { return &Counter{Shares{byPrincipal: map[string]*share{}}} }

// Total returns the sum over all identities.
func (s *Shares) Total() int { return s.all }

// Add changes the count of an identity by n, which may be negative.
func (s *Counter) Add(who string, n int) {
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

// Of returns what an identity holds.
func (s *Shares) Of(who string) int {
	if held := s.byPrincipal[who]; held != nil {
		return held.n
	}
	return 0
}

// Largest returns the identity that holds most. In a tie it is the first by name, so that all replicas agree.
func (s *Shares) Largest() (who string, n int) {
	if len(s.order) == 0 {
		return "", 0
	}
	return s.order[0].principal, s.order[0].n
}

// Allows reports whether an identity may have n more, given the total limit all and the per-identity limit each. If
// not, limit is the limit that was reached, and own says that it is the per-identity one. An identity gets up to its
// equal share even if others have used up the total, so the sum can exceed all.
func (s *Shares) Allows(who string, n, all, each int) (limit int, own, ok bool) {
	have := s.Of(who)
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

// Check is Allows, with a refusal as a Result. what names the things that are counted.
func (s *Shares) Check(who string, n, all, each int, limit, what string) (Result, bool) {
	most, own, ok := s.Allows(who, n, all, each)
	switch {
	case ok:
		return Result{}, true
	case own:
		return LimitReached(limit, "one identity can have %d %s, and %s has %d", most, what, who, s.Of(who)), false
	}
	return LimitReached(limit, "at most %d %s", most, what), false
}

// Use returns the Use of a limit, which is all in total and each for one identity.
func (s *Shares) Use(limit string, all, each int) Use {
	_, most := s.Largest()
	return Use{limit, all, min(each, all), s.all, most}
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
