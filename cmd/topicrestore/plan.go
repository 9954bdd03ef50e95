package topicrestore

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Result describes a restore, both for the question before it and when it is done.
type Result struct {
	Name       string    `json:"name"`
	Cluster    string    `json:"cluster"` // of the source
	Index      uint64    `json:"index"`   // the entry of the source
	Time       time.Time `json:"time"`    // the log time of that entry
	RemovedBy  string    `json:"removed_by,omitempty"`
	Partitions int       `json:"partitions"`
	Offsets    uint64    `json:"offsets"`              // in all partitions, with those of compacted and aborted records
	ResumedAt  uint64    `json:"resumed_at,omitempty"` // how many of them earlier runs have written

	// AlreadyDone says that an earlier run has finished, and this one changed nothing. The fields below are then empty.
	AlreadyDone bool `json:"already_done"`

	Queue    bool     `json:"queue,omitempty"`
	Groups   []string `json:"groups,omitempty"`   // the groups that resume at their offsets
	Warnings []string `json:"warnings,omitempty"` // what does not return as it was, for people
}

// plan asks the cluster what will become of the groups.
func (r *restore) plan(ctx context.Context) (*protocol.ImportPlanned, error) {
	plan, err := ask[*protocol.ImportPlanned](ctx, r, &protocol.ImportPlan{Name: r.name, ID: r.begun.ID})
	if err != nil {
		return nil, err
	}

	if others := otherGroups(plan); others != "" && r.isCopy() && !r.RepeatForGroups {
		r.declined = true
		return nil, fmt.Errorf("groups match the name %s, and would repeat the records in it: %s; choose another name, or "+
			"accept that with --repeat-for-groups", r.name, others)
	}

	return plan, nil
}

// otherGroups lists the groups that match the name but have no position in the topic. It is "" if there are none.
func otherGroups(plan *protocol.ImportPlanned) string {
	names := slices.Clone(plan.Others)
	if plan.Hidden > 0 {
		names = append(names, fmt.Sprintf("%d that you may not see", plan.Hidden))
	}

	return strings.Join(names, ", ")
}

// confirm shows the operator what the restore will do.
func (r *restore) confirm(ctx context.Context, plan *protocol.ImportPlanned) error {
	r.result.Queue = plan.Queue
	r.result.Warnings = nil
	r.result.Groups = r.resumingGroups(plan.Placed)
	r.warnOfRecords()
	r.warnOfRetention(plan)
	r.warnOfGroups(plan)

	for _, name := range plan.Placed {
		if former, isNative := r.source.View.Group(topic.Name(name)); isNative {
			r.warnOfPlacedGroup(ctx, former)
		}
	}

	if r.Confirm == nil {
		return nil
	}

	err := r.Confirm(&r.result)
	r.declined = err != nil
	return err
}

func (r *restore) warnf(format string, values ...any) {
	r.result.Warnings = append(r.result.Warnings, fmt.Sprintf(format, values...))
}

// warnOfRecords names the records that the source does not give back.
func (r *restore) warnOfRecords() {
	var scheduled uint64
	for _, p := range r.source.Partitions {
		scheduled += r.source.View.ScheduledFor(p.ID)
		if p.Tier == nil {
			continue
		}

		for _, lost := range p.Tier.Lost {
			r.warnf("offsets %d to %d of partition %d were declared lost with 'waxwing tier give-up', and are not restored; "+
				"readers will pass over them without being told of a gap", lost.From, lost.End-1, p.Index)
		}
	}

	if advice := purgeAdvice(r.history.Purges, 0); advice != "" {
		r.warnf("records that were purged from the topic are not restored; %s", advice)
	}
	if unread := r.history.Unread.Err(); unread != nil {
		r.warnf("part of the archive was not read, so the topic may have other removals and purges: %v", unread)
	}
	if scheduled > 0 {
		r.warnf("scheduled records that are not restored: %d; they were not in the topic yet, so publish them again if "+
			"you need them", scheduled)
	}
	if r.source.OpenTransactions > 0 {
		r.warnf("open transactions whose records are not restored: %d; they were not committed yet, so publish "+
			"their records again if you need them", r.source.OpenTransactions)
	}
}

// keepsJobs reports whether the topic returns as a queue whose limits refuse publishes, and so delete nothing.
func keepsJobs(plan *protocol.ImportPlanned) bool { return plan.Queue && plan.QueuesRefuse }

// warnOfRetention names the records that the topic will delete as soon as it is back.
func (r *restore) warnOfRetention(plan *protocol.ImportPlanned) {
	oldest := time.Now().Add(-r.spec.MaxAge).UTC()
	switch age := units.Duration(r.spec.MaxAge); {
	case r.spec.MaxAge == 0:
	case oldest.After(r.result.Time):
		r.warnf("max_age %v deletes ALL records at once; keep them with --max-age 0", age)
	default:
		r.warnf("max_age %v immediately deletes any record from before %s; change it with --max-age",
			age, oldest.Format(time.RFC3339))
	}

	var excess uint64
	for _, p := range r.source.Partitions {
		offsets := uint64(p.Next - p.Low)
		excess += offsets - min(offsets, r.spec.MaxRecords)
	}
	if r.spec.MaxRecords > 0 && excess > 0 && !keepsJobs(plan) {
		r.warnf("max_records deletes %d of the records at once; change it with --max-records", excess)
	}

	if r.sizeWarning != "" {
		r.warnf("%s", r.sizeWarning)
	}
}

// warnOfGroups names the groups that do not resume at their offsets.
func (r *restore) warnOfGroups(plan *protocol.ImportPlanned) {
	for _, loss := range plan.Losses {
		r.warnf("group %s: %s", loss.Group, loss.Reason)
	}
	if others := otherGroups(plan); others != "" {
		r.warnf("groups that start at the first record: %s; to skip records that they have handled, use 'waxwing group "+
			"reset'", others)
	}

	if r.spec.Queue && !plan.Queue {
		r.warnf("%s will not be a queue, so it keeps the records that groups acknowledge; "+
			"use 'waxwing topic alter --queue' only when all its groups consume it", r.name)
	}
	if r.isCopy() {
		r.warnf("the positions of groups are not copied; to read the copy, a client needs a permission only on %s, not on %s",
			r.name, r.Topic)
	} else {
		r.warnOfRemovedGroups()
	}
}
