package readindex

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestLagOfANodeThatIsBehindForADay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const day = 24 * 60 * 60
		var applied uint64
		m := lagMeter{applied: func() uint64 { return applied }}

		for second := uint64(1); second <= day; second += 2 {
			m.note(second)
			time.Sleep(2 * time.Second)
		}
		if got := m.lag(); got != 24*time.Hour || len(m.waiting) > samplesMax {
			t.Errorf("the lag is %v, from %d samples", got, len(m.waiting))
		}

		applied = day - 60
		if got := m.lag(); got != time.Minute {
			t.Errorf("a minute from the end, the lag is %v", got)
		}

		applied = day
		if got := m.lag(); got != 0 {
			t.Errorf("at the end, the lag is %v", got)
		}
	})
}
