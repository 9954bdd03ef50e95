package divergence

import (
	"sort"
	"sync"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
)

// historyEntries is how far apart two nodes may be to be compared entry by entry.
const historyEntries = 1 << 16

// point is the chain after an entry.
type point struct {
	index uint64
	chain timeline.Chain
}

// History has the chain after each of the last entries. The zero value is empty. Its methods may be used by many
// goroutines.
type History struct {
	mu     sync.Mutex
	points []point // Guarded by mu. A ring buffer.
	oldest int     // Guarded by mu. The position of the oldest point.
}

// Add notes the state after an entry.
func (h *History) Add(v *state.View) {
	h.mu.Lock()
	defer h.mu.Unlock()

	p := point{v.Applied(), v.Chain()}
	if len(h.points) < historyEntries {
		h.points = append(h.points, p)
	} else {
		h.points[h.oldest] = p
		h.oldest = (h.oldest + 1) % historyEntries
	}
}

// Reset begins anew with a state that was restored.
func (h *History) Reset(v *state.View) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.points = []point{{v.Applied(), v.Chain()}}
	h.oldest = 0
}

// at returns the chain after the entry index, or after the last applied entry if index is beyond it. The result is zero
// if the entry is too old to be remembered.
func (h *History) at(index uint64) point {
	h.mu.Lock()
	defer h.mu.Unlock()

	nth := func(i int) point { return h.points[(h.oldest+i)%len(h.points)] }
	switch after := sort.Search(len(h.points), func(i int) bool { return nth(i).index > index }); after {
	case 0:
		return point{}
	case len(h.points):
		return nth(after - 1)
	default:
		return point{index, nth(after - 1).chain}
	}
}
