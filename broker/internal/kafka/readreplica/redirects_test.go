package readreplica

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

func TestStuckPartitionIsNoticedBesideAHealthyOne(t *testing.T) {
	for _, healthyReturns := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			var r Redirects
			for round := range topic.Offset(20) {
				if round == 0 || healthyReturns {
					r.Note(1, Position{Partition: 1, Offset: round})
				}
				if r.Note(1, Position{Partition: 2}) {
					return
				}
				time.Sleep(500 * time.Millisecond)
			}

			t.Errorf("nothing is noticed in 10 s; the healthy partition returns: %v", healthyReturns)
		})
	}
}

func TestSlowReturnsAreNoticedInAnyOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r Redirects
		for round := range topic.PartitionID(3) {
			time.Sleep(time.Minute)
			for i := range topic.PartitionID(5) {
				if !r.Avoids(1) {
					r.Note(1, Position{Partition: (round + i) % 5})
				}
			}
		}

		if !r.Avoids(1) || r.Avoids(2) {
			t.Error("only the first replica must be avoided")
		}
	})
}
