package readbudget

import (
	"context"
	"slices"
	"sync"
)

// A budget has a sixteenth of the node's memory, up to a size that keeps many cores busy.
const (
	memoryDivisor = 16
	bytesMax      = 256 << 20
)

// Budget is the memory that a node has for its own reads. Many goroutines may use it.
type Budget struct {
	// Waits is told when Acquire begins and ends to wait. It may be nil, and must be set before the first use.
	Waits interface {
		Begin()
		End()
	}

	size int

	mu sync.Mutex
	// Guarded by mu.
	used    int
	held    map[string]int            // bytes, by owner
	waiting map[string][]*Reservation // by owner, the oldest first
	turns   []string                  // the owners that wait, the next one first
}

// New returns the budget of a node with the given memory. 0 means that the node has no limit.
func New(memoryBytes int) *Budget {
	size := bytesMax
	if memoryBytes > 0 {
		size = min(memoryBytes/memoryDivisor, bytesMax)
	}
	return &Budget{size: size, held: map[string]int{}, waiting: map[string][]*Reservation{}}
}

// UsedRatio returns how much of the budget is reserved, from 0 to 1.
func (b *Budget) UsedRatio() float64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return float64(b.used) / float64(b.size)
}

// ReadBytes returns the memory to reserve for a read of asked bytes. A read returns whole batches, so it may get the
// largest one on top, and may have to unpack that.
func ReadBytes(asked, largestBatch int) int { return asked + 2*largestBatch }

// Reservation is a claim to some bytes of a budget. It can be acquired and released many times, by one reader.
type Reservation struct {
	budget  *Budget
	owner   string
	bytes   int
	held    int           // Guarded by budget.mu.
	granted chan struct{} // gets one signal when the bytes are granted
}

// For returns a reservation that holds nothing yet. The owner is an identity, or a task of the node. No reservation
// counts for more than half of the budget, so that each can be granted.
func (b *Budget) For(owner string, bytes int) *Reservation {
	return &Reservation{budget: b, owner: owner, bytes: min(max(bytes, 1), b.size/2), granted: make(chan struct{}, 1)}
}

// Acquire waits for the bytes, unless the reservation holds them already. It returns false if ctx ends first.
func (r *Reservation) Acquire(ctx context.Context) bool {
	b := r.budget
	b.mu.Lock()
	if r.held > 0 {
		b.mu.Unlock()
		return true
	}

	// Always go through the queue, so that nobody overtakes an owner whose turn it is.
	if len(b.waiting[r.owner]) == 0 {
		b.turns = append(b.turns, r.owner)
	}
	b.waiting[r.owner] = append(b.waiting[r.owner], r)
	b.grantLocked()
	b.mu.Unlock()

	if len(r.granted) == 0 && b.Waits != nil {
		b.Waits.Begin()
		defer b.Waits.End()
	}

	select {
	case <-r.granted:
		return true
	case <-ctx.Done():
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	select {
	case <-r.granted: // The bytes were granted just as ctx ended.
		return true
	default:
		b.dequeueLocked(r)
		b.grantLocked() // This reservation may have blocked smaller ones.
		return false
	}
}

// Release gives back what the reservation holds, if anything.
func (r *Reservation) Release() { r.Shrink(0) }

// Shrink gives back what the reservation holds beyond some bytes.
func (r *Reservation) Shrink(bytes int) {
	b := r.budget
	b.mu.Lock()
	defer b.mu.Unlock()

	b.setHeldLocked(r, min(r.held, bytes))
	b.grantLocked()
}

// grantLocked serves the waiting owners in turn. It passes over those that would hold more than half of the
// budget, so that one owner alone never keeps another waiting.
func (b *Budget) grantLocked() {
	for {
		turn := slices.IndexFunc(b.turns, func(owner string) bool {
			return b.held[owner]+b.waiting[owner][0].bytes <= b.size/2
		})
		if turn < 0 {
			return
		}

		owner := b.turns[turn]
		next := b.waiting[owner][0]
		if b.used+next.bytes > b.size { // Do not try the next owner, or small reservations could starve a large one.
			return
		}

		b.turns = slices.Delete(b.turns, turn, turn+1)
		b.turns = append(b.turns, owner)
		b.dequeueLocked(next)
		b.setHeldLocked(next, next.bytes)
		next.granted <- struct{}{}
	}
}

func (b *Budget) dequeueLocked(r *Reservation) {
	queue := b.waiting[r.owner]
	if len(queue) > 1 {
		at := slices.Index(queue, r)
		b.waiting[r.owner] = slices.Delete(queue, at, at+1)
		return
	}

	delete(b.waiting, r.owner)
	b.turns = slices.DeleteFunc(b.turns, func(owner string) bool { return owner == r.owner })
}

func (b *Budget) setHeldLocked(r *Reservation, bytes int) {
	b.used += bytes - r.held
	b.held[r.owner] += bytes - r.held
	r.held = bytes
	if b.held[r.owner] == 0 {
		delete(b.held, r.owner)
	}
}
