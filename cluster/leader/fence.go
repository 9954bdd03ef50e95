package leader

import "time"

const (
	// transferTime is how soon a leader must step down after it began a transfer, for that to count as voluntary. A node
	// that takes longer may have been frozen meanwhile.
	transferTime = time.Second

	// silenceMax is how long a follower may go without a heartbeat. It is more than an election takes, and less than the
	// 10 s after which the most impatient of Kafka's clients give a request up.
	silenceMax = 5 * time.Second
)

// Fence counts how often a node may have been frozen or cut off: it has lost its leadership other than by a transfer,
// or has missed the leader's heartbeats for 5 s. Its clients may have gone on with another node meanwhile, so what they
// sent to it before is outdated.
type Fence uint64

// Fence returns the current value.
func (s *Source) Fence() Fence {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.fence
}

// IsFenced reports whether this node is a follower that may have been frozen or cut off since Fence returned since.
func (s *Source) IsFenced(since Fence) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	// A process that has just thawed still knows a leader, and may read its clients' requests before any heartbeat.
	thawed := s.current.ID != "" && s.missedHeartbeatsLocked()
	return !s.current.Self && (s.fence != since || thawed)
}

// OnHeartbeat notes that a leader's heartbeat has arrived.
func (s *Source) OnHeartbeat() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.missedHeartbeatsLocked() {
		s.fence++
	}
	s.heartbeat = time.Now()
}

func (s *Source) missedHeartbeatsLocked() bool {
	return !s.current.Self && !s.heartbeat.IsZero() && time.Since(s.heartbeat) > silenceMax
}

// BeginTransfer announces that this node is about to hand its leadership over.
func (s *Source) BeginTransfer() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.transferred = time.Now()
}

// stepDownLocked notes that this node has stopped leading.
func (s *Source) stepDownLocked() {
	s.heartbeat = time.Now()
	if time.Since(s.transferred) >= transferTime {
		s.fence++
	}
}
