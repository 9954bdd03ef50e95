package soak

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/test/harness/history"
)

// The topics of a history. Readers follow those that begin with "log.".
const (
	events      = "log.events" // written over all protocols, and consumed by a group and by a pipeline
	debits      = "log.debits" // each transaction of the pipeline writes to both
	credits     = "log.credits"
	deadLetters = "log.dead" // of the group
	prices      = "prices"   // compacted
)

// tombstone begins the value that stands for a tombstone in a history.
const tombstone = "deleted "

// isPoison says which events the members of the group reject.
func isPoison(value string) bool { return strings.HasSuffix(value, "77") }

// partitionName names a partition in a history. In prices, each key counts as a partition.
func partitionName(topic string, partition any) string { return fmt.Sprint(topic, "/", partition) }

func topicOf(partition string) string {
	topic, _, _ := strings.Cut(partition, "/")
	return topic
}

// Logs has records by partition, in the order in which they were read.
type Logs map[string][]history.Record

// Excerpt is what a reader got from a partition in one read without a gap.
type Excerpt struct {
	Reader, Partition string
	Records           []history.Record
}

// History is what all clients saw, until every reader and every group had reached the end.
type History struct {
	// Ops has the appends to events and prices, the linearizable reads of the ends of events, and those of prices. The
	// name of a writer begins with the last part of its identity, and a space.
	Ops          []history.Op
	Follows      map[string]Logs // by reader: everything, from the first offset on
	Excerpts     []Excerpt
	Groups       map[string][]history.GroupEvent // by partition of events
	Transactions []history.Transaction
	Offsets      map[string]int64 // of the pipeline's group at the end
	Joins        int              // how often Then has added a part
}

// agreed returns the logs of one reader. Check compares the others with it.
func (h *History) agreed() Logs {
	if len(h.Follows) == 0 {
		return nil
	}
	return h.Follows[slices.Min(slices.Collect(maps.Keys(h.Follows)))]
}

// Recovery is what is known about a failover, a restore, or the restart between two soaks.
type Recovery struct {
	Durable *History         // what clients had seen before the standby or the archive was known to have caught up
	Kept    Logs             // what the new cluster serves, once it has no open transaction
	Low     map[string]int64 // its first offsets
}

// Recover returns the history as the new cluster must continue it. What was durable stays as it is, and the rest may
// be lost. It reports records of the new cluster that the old one did not have.
func (h *History) Recover(r Recovery) (*History, []history.Violation) {
	var c checker
	logs := Logs{}
	for partition, old := range h.agreed() {
		logs[partition] = slices.Concat(old[:search(old, r.Low[partition])], r.Kept[partition])
	}

	for partition, kept := range r.Kept {
		old := h.agreed()[partition]
		for _, record := range kept {
			if i := search(old, record.Offset); i == len(old) || old[i] != record {
				c.violation(history.Diverged, partition, record.Offset, "only the new cluster has %v", record)
			}
		}
	}

	next := &History{Follows: map[string]Logs{}, Groups: map[string][]history.GroupEvent{},
		Ops: recoverOps(h.Ops, r.Durable.Ops, logs), Transactions: slices.Clone(h.Transactions), Joins: h.Joins}
	for reader := range h.Follows {
		next.Follows[reader] = logs
	}

	for i := len(r.Durable.Transactions); i < len(next.Transactions); i++ {
		if t := &next.Transactions[i]; t.Outcome == history.OK {
			t.Outcome = history.Unknown
		}
	}

	for partition, all := range h.Groups {
		for i, e := range all {
			durable := i < len(r.Durable.Groups[partition])
			kept := e.Offset < int64(len(logs[partition]))
			if durable || kept && e.Kind != history.Floored {
				next.Groups[partition] = append(next.Groups[partition], e)
			}
		}
	}

	return next, c.violations
}

// recoverOps returns the appends. Those that were acknowledged too late to be durable get the outcome that the logs of
// the new cluster show.
func recoverOps(all, durable []history.Op, logs Logs) (ops []history.Op) {
	safe := map[string]bool{}
	for _, o := range durable {
		safe[o.Value] = true
	}

	for _, o := range all {
		switch {
		case o.Kind != history.Append:
			continue
		case o.Outcome != history.OK || safe[o.Value]:
		case topicOf(o.Partition) == prices:
			o.Outcome = history.Unknown
		case o.Offset >= int64(len(logs[o.Partition])):
			o.Outcome = history.Rejected
			o.Error = "it was in the lost tail"
		}
		ops = append(ops, o)
	}

	return ops
}

// Then joins the result of Recover and what the clients of the new cluster saw. Their readers have continued its logs.
func (h *History) Then(next *History) *History {
	all := &History{Ops: slices.Clone(h.Ops), Follows: next.Follows, Excerpts: next.Excerpts, Offsets: next.Offsets,
		Groups: map[string][]history.GroupEvent{}, Transactions: slices.Concat(h.Transactions, next.Transactions),
		Joins: h.Joins + 1}
	for partition, list := range h.Groups {
		all.Groups[partition] = slices.Clip(list)
	}

	// The recorders of each part have new clocks. This step is more than two years.
	later := int64(all.Joins) << 56
	for _, o := range next.Ops {
		o.Call += later
		o.Return += later
		all.Ops = append(all.Ops, o)
	}

	for partition, list := range next.Groups {
		for _, e := range list {
			e.Call += later
			e.Return += later
			all.Groups[partition] = append(all.Groups[partition], e)
		}
	}
	return all
}

// search returns the index of the first record at or after an offset.
func search(log []history.Record, offset int64) int {
	i, _ := slices.BinarySearchFunc(log, offset, func(r history.Record, at int64) int { return int(r.Offset - at) })
	return i
}
