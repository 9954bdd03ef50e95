package quota

import (
	"strings"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const (
	measureEvery       = 250 * time.Millisecond
	measureTimeDivisor = 20 // measuring one quota takes at most a twentieth of the time, however many partitions it has
)

// Storage knows how full the storage quotas are. Every node stores every topic, so it only looks at this node. It
// measures when it is asked. Many goroutines may use it.
type Storage struct {
	View func() *state.View
	Log  *tier.Log

	mu     sync.Mutex
	policy *policy.Policy                  // Guarded by mu. The policy to which usages belongs.
	usages map[*policy.StorageQuota]*usage // Guarded by mu.
}

// usage is the last measurement of one quota.
type usage struct {
	mu sync.Mutex
	// Guarded by mu.
	bytes     uint64
	admitted  uint64 // the bytes admitted since the measurement
	at        time.Time
	took      time.Duration
	scheduled recentlyScheduled
}

// Admit returns a full quota that covers a topic, or else notes that bytes are about to be stored in the topic.
func (s *Storage) Admit(p *policy.Policy, name topic.Name, bytes int) (_ policy.Quota, full bool) {
	var room [4]*policy.StorageQuota
	for _, q := range p.StorageQuotas(room[:0], name) {
		if used := s.Used(p, q, bytes); used >= q.Bytes {
			limit := q.Quota
			limit.Used = used
			return limit, true
		}
	}
	return policy.Quota{}, false
}

// NoteScheduled notes that bytes for a topic are about to be stored in the schedule.
// Call undo, at most once, if the record is not stored.
func (s *Storage) NoteScheduled(p *policy.Policy, name topic.Name, bytes int) (undo func()) {
	view := s.View()
	schedule, _ := view.Partition(view.SchedulePartition())

	var room [4]*policy.StorageQuota
	var spans []*scheduledSpan
	for _, q := range p.StorageQuotas(room[:0], name) {
		u := s.usageOf(p, q)
		u.mu.Lock()
		spans = append(spans, u.scheduled.add(schedule.Next, bytes))
		u.mu.Unlock()
	}

	return func() {
		for _, span := range spans {
			span.bytes.Add(-int64(bytes))
		}
	}
}

// Used returns the stored bytes of a quota's topics and their scheduled records, and notes that more bytes are about to
// be added. These may be compressed or never be stored, so they do not count as used. They only cause an earlier
// measurement if they could fill the quota.
func (s *Storage) Used(p *policy.Policy, q *policy.StorageQuota, more int) uint64 {
	u := s.usageOf(p, q)
	u.mu.Lock()
	defer u.mu.Unlock()

	now := time.Now()
	filled := u.bytes < q.Bytes && u.bytes+u.admitted >= q.Bytes
	if age := now.Sub(u.at); age >= measureTimeDivisor*u.took && (filled || age >= measureEvery) {
		u.bytes = s.measure(q, &u.scheduled)
		u.admitted = 0
		u.at, u.took = now, time.Since(now)
	}

	u.admitted += uint64(more)
	return u.bytes
}

func (s *Storage) usageOf(p *policy.Policy, q *policy.StorageQuota) *usage {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.policy != p {
		s.policy, s.usages = p, map[*policy.StorageQuota]*usage{}
	}
	if s.usages[q] == nil {
		s.usages[q] = &usage{}
	}
	return s.usages[q]
}

// measure sums up the topics of a quota. It visits only the range of names that have the quota's prefix.
func (s *Storage) measure(q *policy.StorageQuota, recent *recentlyScheduled) (bytes uint64) {
	before := q.Prefix[:max(len(q.Prefix)-1, 0)] // Topics begins after this name
	view := s.View()
	var waiting uint64
	view.Topics(before, func(t *topicstate.Topic) bool {
		if q.Covers(t.Name) {
			local, tiered := s.TopicBytes(t)
			bytes += local + tiered
			for _, id := range t.Partitions {
				waiting += view.ScheduledBytesFor(id)
			}
		}
		return string(t.Name) < q.Prefix || strings.HasPrefix(string(t.Name), q.Prefix)
	})

	// A topic that is being restored counts under the name that it will get.
	for imp := range view.Imports() {
		if q.Covers(imp.Name) {
			local, tiered := s.TopicBytes(view.TopicByIncarnation(imp.ID))
			bytes += local + tiered
		}
	}

	// A record that is both waiting and recent must count once.
	schedule, _ := view.Partition(view.SchedulePartition())
	return bytes + max(waiting, recent.stored(&schedule))
}

// TopicBytes returns the stored bytes of a topic: on this node's disk, and in the bucket.
func (s *Storage) TopicBytes(t *topicstate.Topic) (local, tiered uint64) {
	for _, id := range t.Partitions {
		here, there := s.Log.PartitionBytes(id)
		local += here
		tiered += there
	}
	return local, tiered
}
