package state

import (
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// PruneGroup is a DeleteGroup that the archive shows under another name. The restore of a topic that the same identity
// has removed before it brings the group back (docs/internals/recovery.md).
type PruneGroup struct{ DeleteGroup }

func (im *importMachine) onPruneGroup(c *PruneGroup, e *Effects) Result {
	return im.m.groups.onDeleteGroup(&c.DeleteGroup, e)
}

// prunedGroup is what an import needs to create a group again, beside its formerGroup.
type prunedGroup struct {
	spec    GroupSpec
	paused  bool
	resets  uint64
	queues  []topic.Name // all that it was attached to
	choices []patternChoice
}

func (g *prunedGroup) fields(f *codec.Fields) {
	f.Bool(&g.paused)
	codec.UintMax(f, &g.resets, math.MaxInt64)
	codec.List(f, &g.queues, PositionsMax, topicNameField)
	patternChoices(f, &g.choices)
	setting.Group.Fields(f, &g.spec, nil)
}

// exportPruned describes a group for an import. The importer will be its creator, so the patterns of the former creator
// become the choices of the former users. Otherwise they would gain the rights of the importer.
func (v *View) exportPruned(g *Group) *prunedGroup {
	pruned := &prunedGroup{spec: g.Spec, paused: g.Paused, resets: g.Resets}

	queues := v.CountingQueues(g.Name)
	for _, queue := range queues[:min(len(queues), PositionsMax)] {
		pruned.queues = append(pruned.queues, queue.Name)
	}

	patterns := PatternsOf(&g.Spec)
	for _, pattern := range patterns {
		choosers := v.attachments.history(g.Name).choosersOf(pattern)
		if len(choosers) == 0 {
			choosers = v.GroupUsers(g.Name)
		}

		for _, by := range choosers[:min(len(choosers), GroupUsersMax/len(patterns))] {
			pruned.choices = append(pruned.choices, patternChoice{pattern, by})
		}
	}

	return pruned
}

// RevivedGroups returns the pruned groups that the end of an import would create again, if the importer may. They also
// return to their other queues, so the proposer must check its right on these. Invalid positions have no such groups.
func (v *View) RevivedGroups(imported topic.Incarnation) map[topic.Name]*Group {
	p := new(RestoredOffsets)
	if err := p.readGroups(v.stagedPositions(imported)); err != nil {
		return nil
	}

	revived, _ := v.revivedGroups(p.groups)
	return revived
}

// revivedGroups returns the groups that an import would create again. They get their former IDs, by which their dead
// letters and the positions in their other removed topics know them. ok is false if a checkpoint could not have one.
func (v *View) revivedGroups(groups []*formerGroup) (revived map[topic.Name]*Group, ok bool) {
	taken := map[GroupID]bool{}
	for g := range v.Groups("") {
		taken[g.ID] = true
	}

	revived = map[topic.Name]*Group{}
	for _, former := range groups {
		if _, exists := v.GroupCreator(former.name); exists || former.pruned == nil {
			continue
		}

		g := &Group{Name: former.name, ID: former.id, CreatedMs: former.createdMs, Spec: former.pruned.spec,
			Paused: former.pruned.paused}
		g.Resets = former.pruned.resets + 1 // No delivery from before the removal can be settled.

		_, badName := topic.ParseName(string(g.Name))
		badSpec := setting.Group.Complete(&g.Spec, format.First)
		if badName != nil || badSpec != nil || taken[g.ID] || !validID(g.ID, v.nextGroup) {
			return nil, false
		}

		taken[g.ID] = true
		revived[g.Name] = g
	}

	return revived, true
}

// prepareRevival makes the history of a pruned group, and its attachments to the queues that still exist.
func (rs offsetRestorer) prepareRevival(p *preparedOffsets, g *Group, pruned *prunedGroup) {
	g.CreatedBy = p.by
	g.DeadLetterBy = p.by

	history := &groupHistory{group: g.Name}
	for _, choice := range pruned.choices {
		if !slices.Contains(pruned.choices, patternChoice{choice.pattern, p.by}) {
			history.choices = append(history.choices, choice)
		}
	}

	p.histories = append(p.histories, history)
	p.growth[g.Name] += history.bytes()

	for _, queue := range rs.m.next.QueuesAmong(pruned.queues) {
		if UsesTopic(&g.Spec, queue.Name) {
			a := &Attachment{Queue: queue.Name, Group: g.Name, By: p.by}
			p.attachments = append(p.attachments, a)
			p.growth[g.Name] += a.bytes()
		}
	}
}
