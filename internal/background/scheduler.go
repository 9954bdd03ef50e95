package background

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
)

const (
	workCoresDivisor = 8  // all tasks together get an eighth of the cores
	readCoresDivisor = 16 // all readers of old records together get a sixteenth

	slice    = time.Millisecond       // how long a task works between two pauses
	sliceMax = 100 * time.Millisecond // the most that a slice counts; a longer one was mostly waiting
	recheck  = 20 * time.Millisecond  // how often a paused task checks whether it must still pause

	readBytesPerCore = 1 << 30                // what one core reads, encrypts and sends in a second
	remoteWeight     = 4                      // a byte from the bucket is also received, hashed and decrypted twice
	readBurst        = 50 * time.Millisecond  // unused time that readers may use later
	readWaitMax      = 100 * time.Millisecond // the longest pause after one read

	idleAfter  = 50 * time.Millisecond  // the foreground counts as idle this long after an append
	rateWindow = 500 * time.Millisecond // time constant of the moving average of the append rate

	// Lease is how long a call of Hurry, Suspend or Limit stays in effect.
	Lease = time.Second
)

// Scheduler paces the background work of one node. Many goroutines may use it.
type Scheduler struct {
	cores   time.Duration // a count; it has this type because it divides durations
	limited chan struct{} // capacity 1; see Limited

	mu sync.Mutex
	// Guarded by mu.
	appendedAt     time.Time
	rate           float64   // moving average of appended bytes per second, as of appendedAt
	workPaidUntil  time.Time // tasks must pause until then to stay within their share
	readsPaidUntil time.Time // the same for readers
	hurryUntil     time.Time
	suspendedUntil time.Time
	limitEnd       time.Time
	limits         map[string]limit // by topic; none lasts beyond limitEnd
}

type limit struct {
	bytesPerSecond uint64
	end            time.Time
}

// New returns a scheduler for a process that may use a number of cores, at least 1.
func New(cores int) *Scheduler {
	return &Scheduler{cores: time.Duration(cores), limited: make(chan struct{}, 1)}
}

// Appended records that the foreground has appended bytes to the log.
func (s *Scheduler) Appended(bytes int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	s.rate = s.rateLocked(now) + float64(bytes)/rateWindow.Seconds()
	s.appendedAt = now
}

// rateLocked returns the append rate, decayed exponentially since the last append.
func (s *Scheduler) rateLocked(now time.Time) float64 {
	return s.rate * math.Exp(-now.Sub(s.appendedAt).Seconds()/rateWindow.Seconds())
}

// Rate returns the bytes per second that were appended lately.
func (s *Scheduler) Rate() float64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.rateLocked(time.Now())
}

// Hurry lets all tasks run at full speed for the time of a Lease.
func (s *Scheduler) Hurry() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hurryUntil = time.Now().Add(Lease)
}

// Suspend pauses the tasks for the time of a Lease, even if nothing is appended. Tasks that are behind go on, and so do
// all tasks after Hurry.
func (s *Scheduler) Suspend() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.suspendedUntil = time.Now().Add(Lease)
}

// Limit is like Hurry, and also sets the PublishLimit of a topic for the time of a Lease.
func (s *Scheduler) Limit(topic string, bytesPerSecond uint64) {
	s.mu.Lock()
	now := time.Now()
	if !now.Before(s.limitEnd) {
		s.limits = map[string]limit{} // all earlier limits have expired
	}
	s.limitEnd = now.Add(Lease)
	s.limits[topic] = limit{bytesPerSecond, s.limitEnd}
	s.hurryUntil = s.limitEnd
	s.mu.Unlock()

	tick.Wake(s.limited)
}

// Limited returns a channel that gets a signal after Limit has set a limit. It is for one receiver.
func (s *Scheduler) Limited() <-chan struct{} { return s.limited }

// PublishLimit returns the bytes per second that an identity may publish to a topic; 0 = no limit.
func (s *Scheduler) PublishLimit(topic string) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if l, ok := s.limits[topic]; ok && time.Now().Before(l.end) {
		return l.bytesPerSecond
	}
	return 0
}

// PublishLimits returns the limits that are in effect, by topic.
func (s *Scheduler) PublishLimits() map[string]uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()

	rates := map[string]uint64{}
	now := time.Now()
	for topic, l := range s.limits {
		if now.Before(l.end) {
			rates[topic] = l.bytesPerSecond
		} else {
			delete(s.limits, topic)
		}
	}
	return rates
}

// ColdRead counts bytes that a client gets from a sealed segment, and returns how long it should wait for more. Each
// reader may be twice as fast as all publishers together, whatever the share, so that it catches up with them.
func (s *Scheduler) ColdRead(bytes int) time.Duration { return s.read(bytes, 1) }

// RemoteRead is ColdRead for bytes that come from the bucket.
func (s *Scheduler) RemoteRead(bytes int) time.Duration { return s.read(bytes, remoteWeight) }

// read charges a read to the readers' share of the cores, and returns the pause after it.
func (s *Scheduler) read(bytes int, weight time.Duration) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()

	now := time.Now()
	if now.Sub(s.appendedAt) > idleAfter {
		return 0
	}

	// The cost is the time in which the readers' share of the cores handles these bytes. Up to readBurst of unused time
	// is credited against it.
	cost := time.Duration(bytes) * time.Second / readBytesPerCore * readCoresDivisor * weight / s.cores
	debt := min(max(s.readsPaidUntil.Sub(now), -readBurst)+cost, readWaitMax)
	s.readsPaidUntil = now.Add(debt)

	// Never slow a reader to less than twice the append rate, so that it catches up.
	pauseMax := time.Duration(min(float64(bytes)/(2*s.rate), readWaitMax.Seconds()) * float64(time.Second))
	return min(max(debt, 0), pauseMax)
}

// worked counts a slice that has just ended, and returns the pause after it.
func (s *Scheduler) worked(d time.Duration) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()

	now := time.Now()
	switch {
	case now.Before(s.hurryUntil):
		return 0
	case now.Before(s.suspendedUntil):
		return s.suspendedUntil.Sub(now)
	case now.Sub(s.appendedAt) > idleAfter:
		return 0
	}

	// The cost is the time in which the tasks' share of the cores does this work. The time that the slice itself took
	// counts towards it, but idle time before the slice does not.
	d = min(d, sliceMax)
	cost := d * workCoresDivisor / s.cores
	debt := max(s.workPaidUntil.Sub(now), -d) + cost
	s.workPaidUntil = now.Add(min(debt, sliceMax*workCoresDivisor))
	return s.workPaidUntil.Sub(now)
}

// Task is the background work of one goroutine.
type Task struct {
	scheduler *Scheduler
	behind    func() bool
	began     time.Time // when the current slice began; zero before the first Yield
}

// Task begins some work. behind reports whether it must run at full speed; it is asked before each pause, and may be
// nil.
func (s *Scheduler) Task(behind func() bool) *Task { return &Task{scheduler: s, behind: behind} }

// Yield pauses if the task has used its slice. Call it often, without a lock that the foreground needs. A nil task
// never pauses.
func (t *Task) Yield() {
	if t == nil {
		return
	}

	worked := time.Since(t.began)
	if worked < slice {
		return
	}

	if !t.began.IsZero() {
		// Pause in steps, and stop early if appending has ended or the task has fallen behind. The work of other tasks
		// never makes the pause longer.
		for left := t.pause(worked); left > 0; left = min(left, t.pause(0)) {
			tick.Pause(context.Background(), min(left, recheck))
			left -= recheck
			if left <= 0 {
				break
			}
		}
	}

	t.began = time.Now()
}

// pause charges the task's work to the scheduler, and returns how long to pause. A task that is behind never pauses.
func (t *Task) pause(worked time.Duration) time.Duration {
	if t.behind != nil && t.behind() {
		return 0
	}
	return t.scheduler.worked(worked)
}
