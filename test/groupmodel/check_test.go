package groupmodel

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/client"
)

const (
	roundTimeMax  = time.Hour // after which members that are still busy go round in circles
	exactLagBytes = 16 << 10  // well within what the broker reads to count the lag
)

// agrees reports whether the scenario is at rest, and the broker shows what the models expect. Members go on while
// it asks, so a difference is a failure only if it lasts.
func (s *scenario) agrees(roundEnded time.Time) bool {
	quietAt := later(roundEnded, s.calmAt)
	if s.kafka != nil && s.kafka.hasCrashed {
		quietAt = quietAt.Add(kafkaSessionTime)
	}

	differences := []error{s.compareKafka(), s.compareBinding(), s.compareKafkaLag()}
	for _, g := range s.groups {
		differences = append(differences, s.compareGroup(g))
		s.locked(func() { quietAt = later(quietAt, g.quietAt()) })
	}

	difference := errors.Join(differences...)
	if difference == nil {
		difference = s.compareQueue(s.showTopic())
	}
	if time.Since(quietAt) > cleanupTime || time.Since(roundEnded) > roundTimeMax {
		s.report(difference)
	}
	return difference == nil
}

func (s *scenario) compareGroup(g *group) error {
	var busy bool
	s.locked(func() { busy = g.busy > 0 })
	if busy {
		return fmt.Errorf("nothing waits: the members of %s never finish", g.name)
	}

	listed := s.showDead(g)
	s.showTopic()
	var info client.GroupInfo
	s.must("show a group", func(ctx context.Context) (err error) {
		info, err = s.admin.Groups().Get(ctx, g.name)
		return err
	})
	var lost, skipped uint64
	for _, position := range info.Positions {
		lost += position.Lost + position.Removed
		skipped += position.Expired + position.Filtered
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.noteErased(g, info.Lag.Records, lost)
	least, most := g.lag(s.lagIsExact())
	figures := fmt.Sprintf("%s shows lag %d, %d dead, %d lost or removed, %d expired or filtered", g.name,
		info.Lag.Records, info.Lag.Dead, lost, skipped)
	if g.active() {
		most = 0
		if err := g.checkWaiting(); err != nil {
			s.report(fmt.Errorf("%w; %s", err, figures))
		}
	} else {
		// An erased job leaves the lag at once, but is counted only when a member would have got it.
		for _, j := range g.jobs {
			if g.owes(j) && s.mayErase(j.record) {
				least--
			}
		}
	}

	switch {
	case info.Lag.Records < least || info.Lag.Records > most:
		return fmt.Errorf("the lag is true: %s; want a lag of at least %d and at most %d", figures, least, most)
	case lost < g.lost:
		return fmt.Errorf("losses are counted: %s; want at least %d lost", figures, g.lost)
	case g.active() && lost+skipped < g.unhandled():
		return fmt.Errorf("every record is counted: %s; but %d were not handled", figures, g.unhandled())
	case lost > 0 && !slices.ContainsFunc(s.records, func(r *record) bool { return g.mayRemove(r) || r.ttl > 0 }):
		return fmt.Errorf("nothing is lost: %s, but the topic has no limit", figures)
	case info.Lag.Dead != uint64(len(listed)):
		return fmt.Errorf("dead records are counted: %s, but lists %d dead", figures, len(listed))
	}
	return nil
}

// noteErased accepts that erasure has taken expired jobs, as far as the group counts them. It leaves no other trace.
func (s *scenario) noteErased(g *group, lag, lost uint64) {
	for _, j := range g.jobs {
		if !s.mayErase(j.record) || !g.owes(j) {
			continue
		}

		least, _ := g.lag(false)
		if lag < least && (lost > g.lost || g.mayDie(j)) {
			before := g.lost
			g.remove(j)
			g.erased += g.lost - before
			j.status = open // It may have been another job, so this one can still be delivered.
			j.retried = false
		}
	}
}

func (s *scenario) lagIsExact() bool {
	const overheadBytes = 200
	bytes := 0
	for _, r := range s.records {
		bytes += r.size + overheadBytes
	}
	return !s.spec.Tiered && bytes < exactLagBytes
}

// compareQueue expects a queue to have deleted its first records, if all its groups have acknowledged them.
func (s *scenario) compareQueue(topic client.TopicInfo) error {
	for _, attached := range topic.Attached {
		if strings.HasPrefix(attached.Name, "stranger.") {
			return fmt.Errorf("a pattern has the rights of its author: %s is attached to the queue", attached.Name)
		}
	}

	if !s.spec.Queue || s.heldBack || len(s.groups) == 0 {
		return nil
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.records {
		if r.offset != topic.Offsets[r.partition].Low || s.kafka.needs(r) {
			continue
		}
		needed := slices.ContainsFunc(s.groups, func(g *group) bool {
			status := g.jobs[r.id].status
			return status != acknowledged && status != dismissed && (status != filteredOut || !g.active())
		})
		// The broker need not know which records its dead letters are copies of.
		if !needed && !s.hasDeadJobs() {
			return fmt.Errorf("a queue empties: all groups have settled %v, but it stays", r)
		}
	}
	return nil
}

// compareBinding expects a queue to keep its records for the Kafka group, whatever protocol that has used since.
func (s *scenario) compareBinding() error {
	if s.kafka == nil || !s.spec.Queue {
		return nil
	}

	for _, attached := range s.showTopic().Attached {
		if attached.Name == s.kafka.name {
			return nil
		}
	}
	return fmt.Errorf("a binding lasts: %s is not attached to the queue", s.kafka.name)
}

func (s *scenario) hasDeadJobs() bool {
	return slices.ContainsFunc(s.groups, func(g *group) bool {
		return slices.ContainsFunc(g.jobs, func(j *job) bool { return j.status == dead })
	})
}

func isDeleted(r *record, topic client.TopicInfo) bool {
	return r.offset >= 0 && r.offset < topic.Offsets[r.partition].Low
}

// mayErase reports whether erasure or compaction may take a record from the middle of its partition.
func (s *scenario) mayErase(r *record) bool {
	return r.replaced || s.erases && (r.mayHaveExpired() || r.consumed)
}

// mayRemove reports whether a record may leave the topic, whatever its groups do.
func (s *scenario) mayRemove(r *record) bool {
	if s.limits != nil {
		return false
	}

	tooOld := s.spec.MaxAge > 0 && time.Since(r.sent) > s.spec.MaxAge-time.Second
	tooMany := s.spec.MaxRecords > 0 && uint64(len(s.records)-r.id) > s.spec.MaxRecords
	return r.purged || tooOld || tooMany || s.mayErase(r)
}

// showTopic asks for the topic, checks that each deletion has a reason, and tells the models.
func (s *scenario) showTopic() (topic client.TopicInfo) {
	s.must("show the topic", func(ctx context.Context) (err error) {
		topic, err = s.admin.Topics().Get(ctx, s.topic)
		return err
	})

	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.records {
		switch {
		case !isDeleted(r, topic):
		case s.mayRemove(r):
			for _, g := range s.groups {
				g.remove(g.jobs[r.id])
			}
		default:
			for _, g := range s.groups {
				if r.id < g.detached {
					g.remove(g.jobs[r.id])
				}
			}
			s.report(s.checkDeletion(r))
		}
	}
	return topic
}

// checkDeletion is for a deleted record that was within the limits of its topic.
func (s *scenario) checkDeletion(r *record) error {
	for _, g := range s.groups {
		j := g.jobs[r.id]
		if g.owes(j) || j.status == dead {
			return fmt.Errorf("nothing is lost: %v is deleted, but is %s in %s", r, j.status, g.name)
		}
	}

	switch {
	case r.mayHaveExpired():
		return nil
	case !s.spec.Queue || len(s.groups) == 0:
		return fmt.Errorf("nothing is lost: %v is deleted, but no group may empty the topic", r)
	case s.kafka.needs(r):
		return fmt.Errorf("nothing is lost: %v is deleted, but the Kafka group has not committed it", r)
	}
	return nil
}

// deadJob is a job with its entry in the broker's list.
type deadJob struct {
	job   *job // nil if the model never learned the offset
	entry *client.DeadRecord
}

// showDead lists the dead records of a group, and tells the model.
func (s *scenario) showDead(g *group) (listed []deadJob) {
	s.must("list dead records", func(ctx context.Context) error {
		listed = nil
		for entry, err := range s.admin.Groups().DeadRecords(ctx, g.name) {
			if err != nil {
				return err
			}
			listed = append(listed, deadJob{entry: entry})
		}
		return nil
	})

	s.mu.Lock()
	defer s.mu.Unlock()
	for _, j := range g.jobs {
		i := slices.IndexFunc(listed, func(d deadJob) bool {
			return j.place == place{d.entry.Partition, d.entry.Offset}
		})
		if i >= 0 {
			listed[i].job = j
			s.reportIn(g, g.die(j))
		}
		if j.status == dead && (i < 0 || listed[i].entry.Gone) && !g.mayRemove(j.record) {
			s.reportIn(g, fmt.Errorf("nothing is lost: %v was dead, and is gone", j))
		}
	}
	return listed
}
