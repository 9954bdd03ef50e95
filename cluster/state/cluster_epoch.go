package state

import (
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
)

// epochZero is the time from which epochs count seconds. A plain count would repeat if a backup is restored twice.
var epochZero = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// epochStep is the room for leader changes that an epoch gets if it is ahead of the clock.
const epochStep = 1_000_000

// NextEpoch returns the Epoch with which a cluster continues this one at the time now. It is at least least, and above
// the leader epochs that this cluster or an earlier restore of the same state can have reached, up to RecoverEpochMax.
//
// The clock is normally such a number, because no leader epoch rises faster than it.
func (v *View) NextEpoch(now time.Time, least timeline.Epoch) timeline.Epoch {
	clock := max(int64(now.Sub(epochZero)/time.Second), int64(timeline.FirstEpoch))

	own := int64(v.KafkaLeaderEpoch()) + 1
	if n := len(v.ancestors); int64(v.Epoch()) > clock && n > 0 {
		// All backups of this epoch count from the same time, so a later restore gets more, whichever it takes.
		beganMs := max(v.ancestors[n-1].TimeMs, epochZero.UnixMilli())
		own = max(own, roundUpEpoch(int64(v.Epoch())+1)+max(now.UnixMilli()-beganMs, 0)/1000)
	}

	// least is just above the first leader epoch of another cluster. Nobody knows that cluster's last one.
	other := int64(least)
	if other > clock {
		other = roundUpEpoch(other)
	}

	return timeline.Epoch(min(max(clock, own, other), int64(timeline.RecoverEpochMax)))
}

func roundUpEpoch(e int64) int64 { return (e + epochStep - 1) / epochStep * epochStep }

// KafkaLeaderEpoch returns the leader epoch of all partitions. It starts at the Epoch, and never falls.
func (v *View) KafkaLeaderEpoch() timeline.Epoch { return v.Epoch() + v.KafkaLeaders().Rises() }
