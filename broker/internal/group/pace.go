package group

import (
	"math"
	"time"
)

// Bounds of the horizon: for how long the records in a member's buffer should last. It is ten round trips, so that a
// member without a buffer waits for at most a tenth of its time.
const (
	horizonMin   = 50 * time.Millisecond
	horizonMax   = time.Second
	horizonTrips = 10
)

// pace is how fast a member works.
type pace struct {
	demand   int           // records that its program wants to work on at once
	recent   float64       // records that it has settled within about one horizon
	recentAt time.Time     // when that was so
	trip     time.Duration // of the last recall
	recalled time.Time     // when the recall was sent that it has yet to answer; zero = none
}

func (p *pace) horizon() time.Duration { return min(max(horizonTrips*p.trip, horizonMin), horizonMax) }

// settled counts records that the member has settled.
func (p *pace) settled(now time.Time, records int) {
	p.recent = p.recentBy(now) + float64(records)
	p.recentAt = now
}

func (p *pace) recentBy(now time.Time) float64 {
	return p.recent * math.Exp(-float64(now.Sub(p.recentAt))/float64(p.horizon()))
}

// prefetch returns how many more records a member should buffer. It waits for room for several, because each delivery
// costs a read and a frame.
func (p *pace) prefetch(now time.Time, active int) int {
	window := int(p.recentBy(now))
	if room := window - active; room >= window/4 {
		return room
	}
	return 0
}

// answered takes the answer to a recall. One late answer says little about the network.
func (p *pace) answered(now time.Time) {
	trip := now.Sub(p.recalled)
	if p.trip > 0 {
		trip = min(trip, 2*p.trip)
	}
	p.trip = max(trip, time.Microsecond)
	p.recalled = time.Time{}
}
