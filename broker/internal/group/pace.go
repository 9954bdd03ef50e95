package group

import (
	"math"
	"time"
)

// The horizon is how long the records in a member's buffer should keep it busy. It is ten round trips, within these
// bounds. So a member that is too slow to get a buffer waits for the network at most a tenth of its time.
const (
	horizonMin   = 50 * time.Millisecond
	horizonMax   = time.Second
	horizonTrips = 10
)

// pace estimates how fast a member works, and from that how many records it should buffer.
type pace struct {
	demand     int           // how many records its program wants to work on at once
	recent     float64       // how many records it has settled within about one horizon
	recentAt   time.Time     // when recent was computed
	roundTrip  time.Duration // the round-trip time of the last recall
	recalledAt time.Time     // when the unanswered recall was sent; zero if there is none
}

func (p *pace) horizon() time.Duration {
	return min(max(horizonTrips*p.roundTrip, horizonMin), horizonMax)
}

// onSettled counts records that the member has settled.
func (p *pace) onSettled(now time.Time, records int) {
	p.recent = p.recentBy(now) + float64(records)
	p.recentAt = now
}

// recentBy returns recent, decayed exponentially until now.
func (p *pace) recentBy(now time.Time) float64 {
	return p.recent * math.Exp(-float64(now.Sub(p.recentAt))/float64(p.horizon()))
}

// prefetch returns how many more records a member should buffer. It returns 0 until a quarter of the buffer is free,
// because each delivery costs a read and a frame.
func (p *pace) prefetch(now time.Time, active int) int {
	window := int(p.recentBy(now))
	if room := window - active; room >= window/4 {
		return room
	}
	return 0
}

// onRecallAnswered measures the round trip. One late answer says little about the network, so the estimate at most
// doubles.
func (p *pace) onRecallAnswered(now time.Time) {
	trip := now.Sub(p.recalledAt)
	if p.roundTrip > 0 {
		trip = min(trip, 2*p.roundTrip)
	}
	p.roundTrip = max(trip, time.Microsecond)
	p.recalledAt = time.Time{}
}
