package readreplica

import (
	"time"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const (
	// A consumer cannot use a replica if it has come back empty-handed this often, and for this long.
	returnsMax   = 2
	returningMax = 5 * time.Second

	// It is then kept away from that replica. The time doubles with each failure, because a try may cost the client's
	// timeout for connecting.
	avoidMin = time.Minute
	avoidMax = 16 * time.Minute

	// A position that has not come back within this time gives way to another one. The short time soon finds a single
	// partition that the replica refuses. The long one exceeds the timeouts of a client whose packets are dropped.
	shortWatch = 2 * time.Second
	longWatch  = 90 * time.Second
)

// Position is where a consumer wants to read.
type Position struct {
	Partition topic.PartitionID
	Offset    topic.Offset
}

// Redirects notices that the consumer on one connection cannot use a healthy replica: a firewall may be in its way, or
// that node may not reach the bucket. Clients return to the leader then, and would be sent off again for ever.
//
// It watches two positions for each replica, so its size does not depend on the client. The zero value is ready to
// use, by one goroutine at a time.
type Redirects struct {
	replicas map[int32]history
}

// history is how the consumer has fared at one replica.
type history struct {
	short, long watch

	avoidFor   time.Duration // after the last failure
	avoidUntil time.Time
}

// watch follows one position with which the consumer was sent off.
type watch struct {
	Position
	first, last time.Time
	returns     int
}

// note counts a redirect, and reports whether the watched position is stuck.
func (w *watch) note(at Position, now time.Time, patience time.Duration) (stuck bool) {
	switch {
	case now.Sub(w.last) >= patience:
		*w = watch{Position: at, first: now, last: now}
	case at == w.Position:
		w.returns++
		w.last = now
	case at.Partition == w.Partition: // It has advanced, so another partition gets its turn.
		*w = watch{}
	}

	return w.returns >= returnsMax && w.last.Sub(w.first) >= returningMax
}

// Note records that the consumer is sent to a replica for records that exist. It reports whether that has failed too
// often, so that the replica is avoided from now on.
func (r *Redirects) Note(replica int32, at Position) (failed bool) {
	now := time.Now()
	h := r.replicas[replica]

	failed = h.short.note(at, now, shortWatch) || h.long.note(at, now, longWatch)
	if failed {
		avoidFor := min(max(2*h.avoidFor, avoidMin), avoidMax)
		h = history{avoidFor: avoidFor, avoidUntil: now.Add(avoidFor)}
	}

	if r.replicas == nil {
		r.replicas = map[int32]history{}
	}
	r.replicas[replica] = h
	return failed
}

// Avoids reports whether the consumer must not be sent to a replica now.
func (r *Redirects) Avoids(replica int32) bool {
	return time.Now().Before(r.replicas[replica].avoidUntil)
}
