package groupmodel

import (
	"context"
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/client"
)

// finishedRecords returns the records that every group of the queue has certainly finished.
func (s *scenario) finishedRecords() (finished []*record) {
	// A restore may bring back purged jobs, and the model does not know what a tenant's group needs.
	if !s.spec.Queue || len(s.groups) == 0 || s.heldBack || s.wasRestored {
		return nil
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.records {
		mayNeed := func(g *group) bool {
			status := g.jobs[r.id].status
			return status != acknowledged && status != dismissed
		}
		if r.offset >= 0 && !s.kafka.needs(r) && !slices.ContainsFunc(s.groups, mayNeed) {
			finished = append(finished, r)
		}
	}
	return finished
}

// keepFinished tells the model of a group that was just reset which jobs it must not get again.
func (s *scenario) keepFinished(g *group, finished []*record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range finished {
		if j := g.jobs[r.id]; j.status == open {
			j.status = acknowledged
		}
	}
}

// tryNewGroup adds a group to the queue for a moment. No finished job may be pending in it.
func (s *scenario) tryNewGroup() {
	finished := s.finishedRecords()
	if len(finished) == 0 {
		return
	}

	name := s.name + "-new"
	before := s.showTopic()
	var info client.GroupInfo
	s.logf("create and remove %s", name)
	s.must("create a group", func(ctx context.Context) (err error) {
		info, err = s.admin.Groups().Create(ctx, name, client.GroupSpec{Topics: []string{s.topic}}, client.Earliest())
		return err
	})
	s.must("remove a group", func(ctx context.Context) error { return s.admin.Groups().Delete(ctx, name) })

	for _, position := range info.Positions {
		unfinished := position.End - before.Offsets[position.Partition].Low
		for _, r := range finished {
			if r.partition == position.Partition && !isDeleted(r, before) {
				unfinished--
			}
		}

		if int64(position.Pending) > unfinished {
			s.report(fmt.Errorf("finished for good: a new group has %d jobs in partition %d, want at most %d",
				position.Pending, position.Partition, unfinished))
		}
	}
}
