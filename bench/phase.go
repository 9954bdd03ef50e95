package bench

import (
	"context"
	"sync/atomic"
	"time"
)

// phase is the warm-up or the measured part of a run. All publishers share it.
type phase struct {
	epoch    time.Time // start of the run; times in payloads count from it
	begin    time.Time
	duration time.Duration // 0 = until all messages are sent
	messages uint64        // of all publishers; 0 = until the time is over
	every    time.Duration // between two records of one publisher; 0 = closed loop
	stop     <-chan struct{}

	begun  atomic.Uint64 // records that the publishers have claimed, if messages is set
	failed atomic.Bool   // a publisher has failed, so the others stop
}

// pacer tells one publisher when to send. One goroutine uses it.
type pacer struct {
	*phase
	offset time.Duration // spreads the publishers over the interval
	sent   uint64
	timer  *time.Timer
}

func (p *phase) newPacer(publisher, publishers int) *pacer {
	pace := &pacer{phase: p, timer: time.NewTimer(time.Hour)}
	pace.offset = p.every / time.Duration(publishers) * time.Duration(publisher)
	return pace
}

// next waits until the next record is due, and returns that time. It returns false once the phase has ended.
func (p *pacer) next(ctx context.Context) (time.Time, bool) {
	if p.failed.Load() {
		return time.Time{}, false
	}
	if p.messages > 0 {
		begun := p.begun.Add(1)
		if begun > p.messages {
			return time.Time{}, false
		}
	}

	// In an open loop the schedule is fixed. A late record keeps its due time, so a stall counts as latency.
	now := time.Now()
	due := now
	if p.every > 0 {
		due = p.begin.Add(p.offset + time.Duration(p.sent)*p.every)
	}
	if p.duration > 0 && p.messages == 0 && due.Sub(p.begin) >= p.duration { // a number of messages overrides the duration
		return time.Time{}, false
	}

	if wait := due.Sub(now); wait > 0 {
		p.timer.Reset(wait)
		select {
		case <-p.timer.C:
		case <-p.stop:
		case <-ctx.Done():
		}
	}

	// Check for a stop whether or not there was a wait.
	select {
	case <-p.stop:
		return time.Time{}, false
	case <-ctx.Done():
		return time.Time{}, false
	default:
	}

	p.sent++
	return due, true
}
