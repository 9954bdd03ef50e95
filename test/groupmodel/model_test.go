package groupmodel

import (
	"fmt"
	"slices"
	"time"
)

// The times that the model allows the broker.
const (
	deliveryTime = 3 * time.Second  // for a record that is due to reach an idle member
	rejoinTime   = 5 * time.Second  // after which the records of a crashed member go to others
	recoveryTime = 20 * time.Second // from the end of a fault until there is a leader, and all members are back
	cleanupTime  = 15 * time.Second // for a queue to empty, and for the figures of a group to be right
)

// postponeDelay is the delay of every postponement.
const postponeDelay = 4 * time.Second

// behaviour is what a job does to the member that runs it.
type behaviour string

const (
	succeeds  behaviour = "succeeds"
	lingers   behaviour = "lingers"   // it succeeds after about the ack wait, or longer
	publishes behaviour = "publishes" // it succeeds after publishing beyond the member's quota
	releases  behaviour = "releases"
	postpones behaviour = "postpones"
	fails     behaviour = "fails"
	rejects   behaviour = "rejects"
	hangs     behaviour = "hangs"   // the member neither settles it nor extends its lease
	panics    behaviour = "panics"  // the member closes its consumer, and settles nothing more
	crashes   behaviour = "crashes" // the member ends without a word
)

// record is a record that a publisher has sent.
type record struct {
	id        int
	key       string
	marked    bool // it has the header that filters ask for
	size      int
	ttl       time.Duration
	behaviour behaviour
	badRuns   int           // after so many runs in a group, it succeeds
	workTime  time.Duration // if it lingers

	scheduled bool      // the broker appends it later, so its id says nothing about its place
	sent      time.Time // it was not appended before this time
	confirmed bool      // the publisher knows that it is stored
	consumed  bool      // all groups of its queue had settled it before one of them began anew
	purged    bool      // an operator has purged the topic since
	replaced  bool      // its compacted topic may have a later record with the same key
	place
}

// place is where a record is stored. The offset is negative while it is unknown.
type place struct {
	partition uint32
	offset    int64
}

func (r *record) String() string {
	return fmt.Sprintf("#%d (%d@%d, key %q, ttl %v, %s x%d)", r.id, r.partition, r.offset, r.key, r.ttl, r.behaviour,
		r.badRuns)
}

// precedes reports whether r is known to have been appended before other.
func (r *record) precedes(other *record) bool {
	if r.scheduled || other.scheduled {
		return r.partition == other.partition && r.offset >= 0 && r.offset < other.offset
	}
	return r.id < other.id
}

// mayHaveExpired allows for log time being a little ahead.
func (r *record) mayHaveExpired() bool {
	return r.ttl > 0 && time.Since(r.sent) > r.ttl-time.Second
}

// status is what the model knows for certain about a job.
type status string

const (
	open         status = "open"
	acknowledged status = "acknowledged"
	dead         status = "dead"
	dismissed    status = "dismissed" // it was deleted before the group began, or was dead and is purged
	filteredOut  status = "filtered out"
	removed      status = "removed" // it left its topic while it was open
)

// job is one record in one group.
type job struct {
	*record
	status    status
	runs      int
	opened    time.Time // when it was published or replayed
	notBefore time.Time // the end of its backoff or postponement
	postponed uint64    // the attempt that its last run has postponed, or 0
	due       time.Time // from then on, only other jobs can delay it
	current   *run      // nil = no member works on it

	ackSent  bool // an acknowledgement may have reached the broker
	culprit  bool // its last run gave the broker a reason to declare it dead
	retried  bool // a failure, a postponement or a replay is stored, so its time to live does not apply any more
	replayed bool
}

func (j *job) mayHang() bool { return j.behaviour == hangs && j.status == open && j.runs > 0 }

func (j *job) mayHarmOthers() bool {
	return j.behaviour == hangs || j.behaviour == panics || j.behaviour == crashes
}

// run is one delivery that a member's program has got.
type run struct {
	job       *job
	attempt   uint64
	behaviour behaviour
	started   time.Time
}

// model is what one native group owes its members. Methods return an error if the broker has broken a promise.
type model struct {
	ackWait     time.Duration
	backoff     []time.Duration
	maxDeliver  uint64
	maxInFlight uint64
	byKey       bool
	filtered    bool
	mayRemove   func(*record) bool // whether retention or erasure may take a record at any moment

	jobs        []*job // by the id of the record
	paused      bool
	faulty      bool      // a node is stopped or cut off
	busy        int       // runs whose settlement has no answer yet
	readyAt     time.Time // from then on the members are idle, and nothing keeps the broker from serving them
	unsafeUntil time.Time // until then, faults may take leases from healthy members
	lost        uint64    // jobs that were certainly unsettled when they were removed
	erased      uint64    // those of them that stay open, because the model does not know which ones erasure took
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

func (m *model) newJob(r *record) *job {
	j := &job{record: r, status: open, opened: time.Now(), due: r.sent}
	if m.filtered && !r.marked {
		j.status = filteredOut
	}
	return j
}

// allow notes that the broker need not deliver anything for some time.
func (m *model) allow(delay time.Duration) {
	m.readyAt = later(m.readyAt, time.Now().Add(delay))
}

// allowExpiry allows the time for abandoned leases to end, and for the backoff after that.
func (m *model) allowExpiry(after time.Duration) {
	m.allow(after + max(m.ackWait, rejoinTime) + slices.Max(m.backoff))
}

// disturb notes a fault that can end leases for some time.
func (m *model) disturb(duration time.Duration) {
	m.unsafeUntil = later(m.unsafeUntil, time.Now().Add(duration))
	m.allowExpiry(duration)
}

func (m *model) safeSince(t time.Time) bool { return !m.faulty && t.After(m.unsafeUntil) }

// mayDie also holds after a fault, since the broker cannot tell a lost member from one that the job has killed.
func (m *model) mayDie(j *job) bool {
	return j.culprit || m.maxDeliver > 0 && !m.safeSince(j.opened)
}

// owes reports whether a job must still be delivered, unless it turns out to be dead or removed. An expired or
// replaced job need not be, but the group must then count it; see unhandled.
func (m *model) owes(j *job) bool {
	if j.offset < 0 && m.mayDie(j) { // The model could not find it among the dead records.
		return false
	}
	return j.status == open && j.confirmed && !j.ackSent && !j.replaced && (j.retried || !j.mayHaveExpired())
}

// start notes a delivery.
func (m *model) start(j *job, attempt uint64) (*run, error) {
	err := m.checkDelivery(j, attempt)

	r := &run{job: j, attempt: attempt, behaviour: succeeds, started: time.Now()}
	if j.runs < j.badRuns {
		r.behaviour = j.behaviour
	}
	j.current = r
	j.postponed = 0
	j.retried = j.retried || attempt > 1
	if m.safeSince(j.opened) {
		j.culprit = false
	}
	m.busy++
	return r, err
}

func (m *model) checkDelivery(j *job, attempt uint64) error {
	switch {
	case m.filtered && !j.marked:
		return fmt.Errorf("filter: %v does not match, but is delivered", j)
	case m.maxDeliver > 0 && attempt > m.maxDeliver:
		return fmt.Errorf("max_deliver: %v gets delivery %d of %d", j, attempt, m.maxDeliver)
	case !m.safeSince(time.Now()): // This delivery may have been under way for long.
		return nil
	case j.status != open && j.status != removed:
		return fmt.Errorf("settled for good: %v is %s, but is delivered", j, j.status)
	case j.current != nil && m.safeSince(j.current.started):
		return fmt.Errorf("one member at a time: %v is delivered while a healthy member works on it", j)
	case time.Until(j.notBefore) > time.Second && m.safeSince(j.opened):
		return fmt.Errorf("backoff: %v is delivered %v early", j, time.Until(j.notBefore))
	case j.postponed > 0 && attempt != j.postponed && m.safeSince(j.opened) &&
		!slices.ContainsFunc(m.jobs, (*job).mayHarmOthers):
		return fmt.Errorf("postponing is free: %v has postponed attempt %d, and gets attempt %d", j, j.postponed, attempt)
	}

	for _, earlier := range m.jobs {
		unsettled := earlier.precedes(j.record) && m.owes(earlier) && !m.mayDie(earlier) && !m.mayRemove(earlier.record)
		if unsettled && m.sameKey(earlier, j) && j.confirmed && !earlier.replayed && !j.replayed {
			return fmt.Errorf("order of keys: %v is delivered before %v is settled", j, earlier)
		}
	}
	return nil
}

func (m *model) sameKey(a, b *job) bool { return m.byKey && a.key != "" && a.key == b.key }

// delayAfter returns the delay after a run that has failed or was postponed.
func (m *model) delayAfter(r *run) time.Duration {
	if r.behaviour == postpones {
		return postponeDelay
	}
	return m.backoff[min(int(r.attempt), len(m.backoff))-1]
}

// conclude notes that a member is about to do what the job's behaviour says.
func (m *model) conclude(r *run) {
	j := r.job
	j.runs++
	if j.current == r {
		j.current = nil
	}

	last := m.maxDeliver > 0 && r.attempt >= m.maxDeliver
	switch r.behaviour {
	case succeeds, lingers, publishes:
		j.ackSent = true
	case postpones:
		j.postponed = r.attempt
	case rejects:
		j.culprit = true
	case fails:
		j.culprit = j.culprit || last
	case hangs, panics, crashes:
		j.culprit = j.culprit || last
		m.allowExpiry(0)
	}
}

// finish notes the end of a run. stored says that the broker has confirmed its settlement.
func (m *model) finish(r *run, stored bool) {
	j := r.job
	if j.current == r {
		j.current = nil
	}
	m.busy--
	m.allow(0)
	if r.behaviour == publishes && slices.ContainsFunc(m.jobs, (*job).mayHang) {
		m.allowExpiry(0) // While the member waited for its quota, the broker has extended its abandoned leases, too.
	}

	switch {
	case !stored:
		m.allowExpiry(0)
	case r.behaviour == fails || r.behaviour == postpones:
		j.due = time.Now().Add(m.delayAfter(r))
		if m.safeSince(r.started) && !j.culprit && !r.started.Before(j.opened) {
			j.retried = true
			j.notBefore = r.started.Add(m.delayAfter(r))
		}
	case r.behaviour != rejects && r.behaviour != releases && j.status == open && m.safeSince(r.started):
		j.status = acknowledged
	}
}

// die notes that the broker lists a job as dead.
func (m *model) die(j *job) error {
	if j.status == dead {
		return nil
	}
	if j.status != open && j.status != removed || !m.mayDie(j) {
		return fmt.Errorf("only the culprit dies: %v was %s after %d runs, and is dead", j, j.status, j.runs)
	}
	j.status = dead
	return nil
}

// replay notes that an operator is about to replay a dead job.
func (m *model) replay(j *job) {
	m.jobs[j.id] = &job{record: j.record, status: open, runs: j.runs, opened: time.Now(), retried: true, replayed: true}

	// If the record is removed just now, the replay is skipped, and nothing counts as lost.
	// A member may still hang in the job. If it closes, the broker cannot tell that delivery from the replayed one.
	m.jobs[j.id].culprit = m.mayRemove(j.record) || j.behaviour == hangs
}

// remove notes that a job has left its topic for a documented reason.
func (m *model) remove(j *job) {
	if m.owes(j) && !m.mayDie(j) {
		m.lost++
	}
	if j.status == open || j.status == dead {
		j.status = removed
		j.culprit = true // A member that still holds it may end it in any way.
	}
}

// checkWaiting is for a group that has members and is not paused.
func (m *model) checkWaiting() error {
	if m.busy > 0 || time.Since(m.readyAt) <= deliveryTime {
		return nil
	}

	for _, j := range m.jobs {
		if !m.owes(j) {
			continue
		}

		due := later(j.due, m.readyAt)
		for _, other := range m.jobs {
			if m.sameKey(other, j) || m.maxInFlight == 1 {
				due = later(due, other.due)
			}
		}

		if time.Since(due) > deliveryTime {
			return fmt.Errorf("nothing waits: %v (replayed: %v) has been due for %v, and the members are idle", j,
				j.replayed, time.Since(due))
		}
	}

	return nil
}

// quietAt returns the time after which nothing more is expected to happen in the group.
func (m *model) quietAt() time.Time {
	if m.busy > 0 {
		return later(m.readyAt, time.Now())
	}
	at := m.readyAt
	for _, j := range m.jobs {
		at = later(at, j.due)
	}
	return at
}

// lag returns the bounds of the true lag. Where the broker does not read the records, it counts those that are
// filtered out, too.
func (m *model) lag(exact bool) (least, most uint64) {
	for _, j := range m.jobs {
		if m.owes(j) {
			least++
		}
		if j.status == open || !exact && j.status == filteredOut {
			most++
		}
	}
	return least, most
}

// unhandled returns how many jobs are certainly neither acknowledged nor dead. A group without lag must count them.
func (m *model) unhandled() uint64 {
	count := m.lost - m.erased // An erased job is counted below, as an open one.
	for _, j := range m.jobs {
		expired := j.status == open && !j.ackSent && !m.mayDie(j)
		if j.confirmed && j.offset >= 0 && (expired || j.status == filteredOut) {
			count++
		}
	}
	return count
}
