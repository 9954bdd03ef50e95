package leader

import "time"

// transferTime is how soon a leader must step down after it began a transfer, for that to count as voluntary. A node
// that takes longer may have been frozen meanwhile.
const transferTime = time.Second

// Fence counts how often a node was deposed: it has lost leadership other than by a transfer. Such a node may have been
// frozen or cut off while its clients went on with the next leader, so what they sent to it before is outdated.
type Fence uint64

// Fence returns the current value.
func (s *Source) Fence() Fence {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.fence
}

// Deposed reports whether this node was deposed since Fence returned since, and does not lead again.
func (s *Source) Deposed(since Fence) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.fence != since && !s.current.Self
}

// BeginTransfer announces that this node is about to hand its leadership over.
func (s *Source) BeginTransfer() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.transferred = time.Now()
}
