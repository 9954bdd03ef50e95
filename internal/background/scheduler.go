package background

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
)

const (
	workPart = 8  // tasks get this part of the cores
	readPart = 16 // and readers this

	slice    = time.Millisecond       // of work between two pauses
	sliceMax = 100 * time.Millisecond // a longer one has mostly waited for something else
	recheck  = 20 * time.Millisecond  // a longer pause is taken in steps, and ends with its reason

	readBytesPerCore = 1 << 30                // per second, with encrypting and sending
	remoteWeight     = 4                      // a byte from the bucket is also received, hashed and decrypted twice
	readBurst        = 50 * time.Millisecond  // unused time that readers may use later
	readWaitMax      = 100 * time.Millisecond // after one read

	idleAfter = 50 * time.Millisecond  // without an append, the foreground needs nothing
	rateOver  = 500 * time.Millisecond // the time constant of its rate

	// Lease is how long Hurry and Limit hold.
	Lease = time.Second
)

// Scheduler paces the background work of one node. Many goroutines may use it.
type Scheduler struct {
	cores   time.Duration
	limited chan struct{} // cap 1

	mu sync.Mutex
	// Guarded by mu.
	appendedAt           time.Time
	rate                 float64   // bytes per second, at appendedAt
	workPaid, readsPaid  time.Time // when each has had no more than its share
	hurryUntil, limitEnd time.Time
	limits               map[string]limit // by topic; none lasts beyond limitEnd
}

type limit struct {
	bytesPerSecond uint64
	end            time.Time
}

// New returns a scheduler for a process that may use a number of cores, at least 1.
func New(cores int) *Scheduler {
	return &Scheduler{cores: time.Duration(cores), limited: make(chan struct{}, 1)}
}

// Appended notes work of the foreground.
func (s *Scheduler) Appended(bytes int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	s.rate = s.rateLocked(now) + float64(bytes)/rateOver.Seconds()
	s.appendedAt = now
}

func (s *Scheduler) rateLocked(now time.Time) float64 {
	return s.rate * math.Exp(-now.Sub(s.appendedAt).Seconds()/rateOver.Seconds())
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

// Limit is Hurry, and also sets what PublishLimit returns for a topic for that time.
func (s *Scheduler) Limit(topic string, bytesPerSecond uint64) {
	s.mu.Lock()
	now := time.Now()
	if !now.Before(s.limitEnd) {
		s.limits = map[string]limit{}
	}
	s.limitEnd = now.Add(Lease)
	s.limits[topic], s.hurryUntil = limit{bytesPerSecond, s.limitEnd}, s.limitEnd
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

// PublishLimits returns all that are not 0, by topic.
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

func (s *Scheduler) read(bytes int, weight time.Duration) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	if now.Sub(s.appendedAt) > idleAfter {
		return 0
	}
	cost := time.Duration(bytes) * time.Second / readBytesPerCore * readPart * weight / s.cores
	most := time.Duration(min(float64(bytes)/(2*s.rate), readWaitMax.Seconds()) * float64(time.Second))
	debt := min(max(s.readsPaid.Sub(now), -readBurst)+cost, readWaitMax)
	s.readsPaid = now.Add(debt)
	return min(max(debt, 0), most)
}

// worked counts a slice that has just ended, and returns the pause after it.
func (s *Scheduler) worked(d time.Duration) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	if now.Sub(s.appendedAt) > idleAfter || now.Before(s.hurryUntil) {
		return 0
	}
	d = min(d, sliceMax)
	s.workPaid = now.Add(min(max(s.workPaid.Sub(now), -d)+d*workPart/s.cores, sliceMax*workPart))
	return s.workPaid.Sub(now)
}

// Task is the background work of one goroutine.
type Task struct {
	scheduler *Scheduler
	behind    func() bool
	began     time.Time // of the slice; zero before the first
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

	if d := time.Since(t.began); d < slice {
		return
	} else if !t.began.IsZero() {
		for left := t.pause(d); left > 0; left = min(left, t.pause(0)) {
			tick.Pause(context.Background(), min(left, recheck)) // none follows once appending has stopped
			left -= recheck
			if left <= 0 {
				break
			}
		}
	}

	t.began = time.Now()
}

// pause is Scheduler.worked for a task that may be behind.
func (t *Task) pause(worked time.Duration) time.Duration {
	if t.behind != nil && t.behind() {
		return 0
	}
	return t.scheduler.worked(worked)
}
