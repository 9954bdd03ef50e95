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

	// After watchFor without a return, the consumer has evidently read there. It exceeds those timeouts.
	watchFor = 90 * time.Second
)

// Position is where a consumer wants to read.
type Position struct {
	Partition topic.PartitionID
	Offset    topic.Offset
}

// Redirects notices that the consumer on one connection cannot use a healthy replica: a firewall may be in its way, or
// that node may not reach the bucket. Clients return to the leader then, and would be sent off again for ever.
//
// It watches one position for each replica, so its size does not depend on the client. The zero value is ready to use,
// by one goroutine at a time.
type Redirects struct {
	replicas map[int32]watched
}

// watched is a position with which the consumer was sent to a replica.
type watched struct {
	Position
	first, last time.Time
	returns     int

	avoidFor   time.Duration // after the last failure
	avoidUntil time.Time
}

// Note records that the consumer is sent to a replica for records that exist. It reports whether that has failed too
// often, so that the replica is avoided from now on.
func (r *Redirects) Note(replica int32, at Position) (failed bool) {
	now := time.Now()
	w := r.replicas[replica]
	isRecent := now.Sub(w.last) < watchFor

	switch {
	case isRecent && w.Partition != at.Partition:
		return false
	case isRecent && w.Offset == at.Offset:
		w.returns++
		w.last = now
	default:
		w = watched{Position: at, first: now, last: now, avoidFor: w.avoidFor}
	}

	failed = w.returns >= returnsMax && now.Sub(w.first) >= returningMax
	if failed {
		avoidFor := min(max(2*w.avoidFor, avoidMin), avoidMax)
		w = watched{avoidFor: avoidFor, avoidUntil: now.Add(avoidFor)}
	}

	if r.replicas == nil {
		r.replicas = map[int32]watched{}
	}
	r.replicas[replica] = w
	return failed
}

// Avoids reports whether the consumer must not be sent to a replica now.
func (r *Redirects) Avoids(replica int32) bool {
	return time.Now().Before(r.replicas[replica].avoidUntil)
}
