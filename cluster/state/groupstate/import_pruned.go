package groupstate

import (
	"maps"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// prunedGroupBytesMax leaves room in a chunk for the items before a pruned group, and for its formerGroup.
const prunedGroupBytesMax = PositionsChunkBytesMax - checkpoint.ChunkBytes - 64<<10

// restoredByMax limits Group.RestoredBy.
const restoredByMax = 4

// prunedGroup is what an import needs to create a group again, beside its formerGroup.
type prunedGroup struct {
	spec    protocol.GroupSpec
	paused  bool
	resets  uint64
	queues  []topic.Name // all that it was attached to
	choices []patternChoice

	deadLetterBy string
	restoredBy   []string
}

func (g *prunedGroup) Fields(f *codec.Fields) {
	f.Bool(&g.paused)
	codec.Uint(f, &g.resets)
	codec.List(f, &g.queues, field.PositionsMax, field.TopicName)
	patternChoices(f, &g.choices)
	setting.Group.Fields(f, &g.spec, nil)
	field.Principal(f, &g.deadLetterBy)
	codec.List(f, &g.restoredBy, restoredByMax, field.Principal)
}

// exportPruned describes a group for an import. The importer will be its creator, so the patterns of the former creator
// become the choices of the former users. Otherwise they would gain the rights of the importer. It returns nil
// if the description might not fit into a chunk.
func (v *GroupView) exportPruned(g *Group) *prunedGroup {
	pruned := &prunedGroup{spec: g.Spec, paused: g.Paused, resets: g.Resets, deadLetterBy: g.DeadLetterBy,
		restoredBy: g.RestoredBy}

	queues := v.CountingQueues(g.Name)
	for _, queue := range queues[:min(len(queues), field.PositionsMax)] {
		pruned.queues = append(pruned.queues, queue.Name)
	}

	patterns := PatternsOf(&g.Spec)
	for _, pattern := range patterns {
		choosers := v.provenChoosers(g.Name, pattern)
		for _, by := range choosers[:min(len(choosers), GroupUsersMax/len(patterns))] {
			pruned.choices = append(pruned.choices, patternChoice{pattern, by})
		}
	}

	if len(codec.AppendFields(nil, pruned.Fields)) > prunedGroupBytesMax {
		return nil
	}

	return pruned
}

// provenChoosers returns the users of a group who are responsible for one of its patterns. Any other chooser is only
// the word of an earlier importer, who may have named the next importer to get its rights.
func (v *GroupView) provenChoosers(group topic.Name, pattern string) []string {
	users := v.GroupUsers(group)
	choosers := v.attachments.history(group).choosersOf(pattern)
	if len(choosers) == 0 {
		return users
	}

	proven := slices.DeleteFunc(users, func(user string) bool { return !slices.Contains(choosers, user) })
	if len(proven) == 0 {
		return []string{""} // This identity has no rights. Without any chooser, the pattern would be the importer's.
	}

	return proven
}

// RevivedGroups returns the pruned groups that the end of an import would create again, if the importer may. They also
// return to their other queues, so the proposer must check its right on these, and on their dead-letter topics. Invalid
// positions have no such groups.
func (v *GroupView) RevivedGroups(imported topic.Incarnation) map[topic.Name]*Group {
	p := new(RestoredOffsets)
	if err := p.readGroups(v.stagedPositions(imported)); err != nil {
		return nil
	}

	revived, _ := v.revivedGroups(p.groups)
	taken := v.groupNamesByID()
	maps.DeleteFunc(revived, func(_ topic.Name, g *Group) bool { return taken[g.ID] != "" })

	return revived
}

func (v *GroupView) groupNamesByID() map[topic.GroupID]topic.Name {
	names := map[topic.GroupID]topic.Name{}
	for g := range v.Groups("") {
		names[g.ID] = g.Name
	}

	return names
}

// revivedGroups returns the groups that an import asks to create again. They get their former IDs, by which their dead
// letters and the positions in their other removed topics know them. ok is false if this cluster cannot have had them.
func (v *GroupView) revivedGroups(groups []*formerGroup) (revived map[topic.Name]*Group, ok bool) {
	taken := map[topic.GroupID]bool{}
	revived = map[topic.Name]*Group{}
	for _, former := range groups {
		// A node of an older release cannot read a newer setting, so all nodes refuse it until the upgrade is finalized.
		if former.pruned != nil && setting.Group.Since(&former.pruned.spec, nil) > v.ClusterVersion() {
			return nil, false
		}
		if _, exists := v.GroupCreator(former.name); exists || former.pruned == nil {
			continue
		}

		g := &Group{Name: former.name, ID: former.id, CreatedMs: former.createdMs, Spec: former.pruned.spec,
			Paused: former.pruned.paused, DeadLetterBy: former.pruned.deadLetterBy, RestoredBy: former.pruned.restoredBy}
		g.Resets = former.pruned.resets + 1 // No delivery from before the removal can be settled. It may wrap around.

		_, badName := topic.ParseName(string(g.Name))
		badSpec := setting.Group.Complete(&g.Spec, format.First)
		if badName != nil || badSpec != nil || taken[g.ID] || g.ID == 0 || g.ID >= v.nextGroup {
			return nil, false
		}

		taken[g.ID] = true
		revived[g.Name] = g
	}

	return revived, true
}

// revivalCheck finds what keeps pruned groups from returning, apart from rights. Other identities can cause that, so it
// must cost only the group, and not the whole import.
type revivalCheck struct {
	view      *GroupView
	importer  string
	mayManage func(group topic.Name) bool
	names     map[topic.GroupID]topic.Name // of the existing groups
	counts    *apply.Counter               // the groups of each identity, with those that the import creates
	groupsMax int
}

func (v *GroupView) newRevivalCheck(importer string, groups []*formerGroup, mayManage func(topic.Name) bool,
	memory uint64) *revivalCheck {
	c := &revivalCheck{view: v, importer: importer, mayManage: mayManage, names: v.groupNamesByID(),
		counts: apply.NewCounter()}

	// A view has no limits, but only tests give a machine others than the defaults.
	c.groupsMax = apply.Limits{}.WithDefaults().ForMemory(memory).Groups

	for g := range v.Groups("") {
		c.counts.Add(g.CreatedBy, 1)
	}
	for g := range v.KafkaGroups("") {
		c.counts.Add(g.CreatedBy, 1)
	}

	// The import also creates the Kafka groups that are missing.
	for _, former := range groups {
		if _, exists := v.GroupCreator(former.name); !exists && former.id == 0 && mayManage(former.name) {
			c.counts.Add(importer, 1)
		}
	}

	return c
}

// admit returns why a group cannot return. If it can, admit counts it and returns "".
func (c *revivalCheck) admit(g *Group) (loss string) {
	other, isTaken := c.names[g.ID]
	deadLetters, hasDeadLetters := c.view.Topic(g.Spec.DeadLetterTopic())
	_, _, hasRoom := c.counts.Allows(c.importer, 1, c.groupsMax, apply.IdentityLimit(c.groupsMax))

	switch {
	case isTaken && c.mayManage(other):
		return "group " + string(other) + " has its ID, and must be removed first"
	case isTaken:
		return "another group has its ID"
	case hasDeadLetters && deadLetters.Spec.Compact:
		return "its dead-letter topic is compacted"
	case len(restorersWith(g, c.importer)) > restoredByMax:
		return "too many identities have restored it; one of them must do it again"
	case !hasRoom:
		return "you have reached your limit of groups"
	}

	c.counts.Add(c.importer, 1)
	return ""
}

// restorersWith returns Group.RestoredBy as it is after an importer has brought the group back.
func restorersWith(g *Group, importer string) []string {
	if g.Spec.DeadLetter == "" || g.DeadLetterBy == importer || slices.Contains(g.RestoredBy, importer) {
		return g.RestoredBy
	}

	return slices.Concat(g.RestoredBy, []string{importer})
}

// prepareRevival makes the history of a pruned group, and its attachments to the queues that still exist.
func (m *Machine) prepareRevival(p *preparedOffsets, g *Group, pruned *prunedGroup) {
	g.CreatedBy = p.by
	g.RestoredBy = restorersWith(g, p.by)

	chosenByImporter := map[string]bool{}
	for _, choice := range pruned.choices {
		if choice.by == p.by {
			chosenByImporter[choice.pattern] = true
		}
	}

	history := &groupHistory{group: g.Name}
	for _, choice := range pruned.choices {
		if !chosenByImporter[choice.pattern] {
			history.choices = append(history.choices, choice)
		}
	}

	p.histories = append(p.histories, history)
	p.growth[g.Name] += history.bytes()

	for _, queue := range m.QueuesAmong(pruned.queues) {
		if UsesTopic(&g.Spec, queue.Name) {
			a := &Attachment{Queue: queue.Name, Group: g.Name, By: p.by}
			p.attachments = append(p.attachments, a)
			p.growth[g.Name] += a.bytes()
		}
	}
}
