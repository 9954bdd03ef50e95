package e2e

import (
	"encoding/binary"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestScheduleKillNine kills the leader of three nodes repeatedly while records become due and others are scheduled.
// Each is delivered once.
func TestScheduleKillNine(t *testing.T) {
	suite.Need(t, suite.Full, "R-03")
	t.Parallel()
	s := newThreeNodes(t)
	s.Start(threeNames...)
	c := s.dial("orders")
	const records, writers = 900, 3
	kills := suite.Pick(0, 3, 8)
	var work sync.WaitGroup

	for w := range writers {
		work.Go(func() {
			for i := w; i < records; i += writers {
				at := time.Duration(i*5) * time.Millisecond
				if _, err := c.Schedule(t.Context(), "later", client.Record{Body: binary.BigEndian.AppendUint64(nil,
					uint64(i))}, client.Delay(at)); err != nil {
					t.Errorf("record %d: %v", i, err)
					return
				}
			}
		})
	}

	sub, err := s.dial("reader").Subscribe(t.Context(), client.SubscribeOptions{Topics: []string{"later"},
		From: client.Earliest()})
	if err != nil {
		t.Fatal(err)
	}
	defer sub.Close()

	seen := map[uint64]bool{}
	for n := range records {
		m, err := sub.Next(t.Context())
		if err != nil {
			t.Fatal(err)
		}

		if i := binary.BigEndian.Uint64(m.Body); seen[i] || m.Offset != int64(n) {
			t.Fatalf("record %d at %d, delivered before: %t", i, m.Offset, seen[i])
		} else {
			seen[i] = true
		}

		if every := records / (kills + 1); (n+1)%every == 0 && n+1 < records {
			leader := s.Leader()
			s.Kill(leader)
			s.Start(leader)
		}
	}

	work.Wait()
	for waits, err := range c.Schedules(t.Context(), client.SchedulesOptions{}) {
		t.Errorf("still there: %+v, %v", waits, err)
	}

	if info, err := c.Topics().Get(t.Context(), "later"); err != nil || info.Offsets[0].Next != records {
		t.Errorf("%+v, %v", info, err)
	}
}
