package logtime

import (
	"sync"
	"time"
)

// Clock is log time on this node, also between entries. It runs on elapsed time, so setting the wall clock of a running
// node changes nothing. The leader's clock stamps entries; the clocks of other nodes follow the entries that they
// apply. The zero value has not begun.
type Clock struct {
	mu   sync.Mutex
	ms   int64     // Guarded by mu. Log time at the moment at, unix ms; 0 = log time has not begun.
	at   time.Time // Guarded by mu.
	pace float64   // Guarded by mu. How much faster than elapsed time it runs, at most paceMax either way.
}

// paceMax bounds how much faster or slower than elapsed time log time may run.
const paceMax = 0.1

// NowMs returns log time, unix ms; 0 while it has not begun.
func (c *Clock) NowMs() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.nowLocked()
}

func (c *Clock) nowLocked() int64 {
	if c.ms == 0 {
		return 0
	}
	passed := time.Since(c.at)
	return c.ms + (passed + time.Duration(c.pace*float64(passed))).Milliseconds()
}

// Set sets the clock.
func (c *Clock) Set(ms int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ms, c.at = ms, time.Now()
}

// Advance sets the clock, unless that would turn it back.
func (c *Clock) Advance(ms int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if ms > c.nowLocked() {
		c.ms, c.at = ms, time.Now()
	}
}

// Applied adjusts the clock to the log time of an applied entry. A follower takes that time. A leader's clock is
// normally ahead of the entries that it applies, and only moves forward.
func (c *Clock) Applied(ms int64, leads bool) {
	if leads {
		c.Advance(ms)
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.ms, c.at, c.pace = ms, time.Now(), 0
}

// slew makes the clock run faster or slower, so that it gains gainMs within d, as far as paceMax allows.
func (c *Clock) slew(gainMs int64, d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ms = c.nowLocked()
	c.at = time.Now()
	c.pace = min(max(float64(gainMs)/float64(d.Milliseconds()), -paceMax), paceMax)
}
