package groupstate

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// RestoredOffsets says what the end of an import will do to groups (docs/internals/recovery.md). Its lists are sorted
// by name.
type RestoredOffsets struct {
	Placed []topic.Name // the groups that resume at their offsets
	Losses []GroupLoss  // the groups whose position or attachment cannot return
	Others []topic.Name // the groups that match the topic but get no position, and so may repeat all its records
	Queue  bool         // The topic was a queue, and all its attachments return.
	Terms  ImportTerms

	revived map[topic.Name]*Group // those of the placed groups that were pruned, and are created again
	linked  []topic.GroupID       // those of the placed groups that list all their dead letters in the topic
	head    positionsHead
	groups  []*formerGroup  // includes those that are not placed
	details positionsReader // what follows the groups
}

// GroupLoss names a group that does not return as it was.
type GroupLoss struct {
	Group  topic.Name
	Reason string // for people, such as "it was removed"
}

// ImportTerms is what the importer has agreed to. The end of an import is refused if it would do anything else.
type ImportTerms struct {
	Digest      [32]byte     // identifies RestoredOffsets.Losses; zero if no positions are staged
	Denied      []topic.Name // the former groups that the importer may not manage
	AllowOthers bool         // A topic without staged positions may appear although groups match it.
}

func (t *ImportTerms) Fields(f *codec.Fields) {
	f.Fixed(t.Digest[:])
	codec.Packed(f, &t.Denied, formerGroupsMax, func(name *topic.Name, f *codec.Fields) {
		codec.Str(f, name, topic.MaxBytes)
	})
	f.Bool(&t.AllowOthers)
}

var errPositions = errors.New("the positions of the groups are incomplete, malformed, or do not fit the records; " +
	"abort the import, and begin again")

// PlanRestoredOffsets returns what would happen to groups if an import ended now, and its topic got this name. may says
// whether the importer may manage a group, and memory is that of the smallest node. It fails
// if the staged positions are incomplete or malformed.
func (v *GroupView) PlanRestoredOffsets(imported topic.Incarnation, name topic.Name, memory uint64,
	may func(group topic.Name) bool) (*RestoredOffsets, error) {
	p := new(RestoredOffsets)
	err := p.readGroups(v.stagedPositions(imported))
	if err != nil {
		return nil, err
	}

	var valid bool
	if p.revived, valid = v.revivedGroups(p.groups); !valid {
		return nil, errPositions
	}

	var revivals *revivalCheck
	if len(p.revived) > 0 {
		revivals = v.newRevivalCheck(v.ImportOf(v.TopicByIncarnation(imported)).By, p.groups, may, memory)
	}

	p.Queue = p.head.queue
	for _, former := range p.groups {
		loss, placed := lossOf(former, p.nativeGroup(v, former.name), name)

		// The importer may have got its right on the group only midway.
		if placed && former.deadLetter == name && !v.ImportOf(v.TopicByIncarnation(imported)).CanLink(former.id) {
			loss = "some of its dead letters may have been restored without it; if you got your permission on it only during " +
				"the restore, use --abort and begin again"
		}

		if !may(former.name) {
			loss, placed = "you lack the permission manage on it", false
			if p.revived[former.name] != nil {
				loss += ", or a permission on its dead-letter topic or on one of its other queues"
			}
			p.Terms.Denied = append(p.Terms.Denied, former.name)
		}

		if g := p.revived[former.name]; g != nil && placed {
			if obstacle := revivals.admit(g); obstacle != "" {
				loss, placed = obstacle, false
			}
		}

		if placed {
			p.Placed = append(p.Placed, former.name)
		} else {
			delete(p.revived, former.name)
		}
		if loss != "" {
			p.Losses = append(p.Losses, GroupLoss{former.name, loss})
			p.Queue = p.Queue && !former.attached
		} else if former.linked && former.deadLetter == name {
			p.linked = append(p.linked, former.id)
		}
	}

	p.SetOthers(v.MatchingGroups(name))
	if p.head.chunks > 0 {
		p.Terms.Digest = p.digest()
	}

	return p, nil
}

// Linked returns those of the placed groups that list all their dead letters in the topic.
func (p *RestoredOffsets) Linked() []topic.GroupID { return p.linked }

// FormerPartitions returns the ids that the partitions had before the topic was removed, if positions are staged.
func (p *RestoredOffsets) FormerPartitions() []topic.PartitionID { return p.head.partitions }

// nativeGroup returns a native group as it will be at the end of the import, or nil.
func (p *RestoredOffsets) nativeGroup(v *GroupView, name topic.Name) *Group {
	if g, exists := v.Group(name); exists {
		return g
	}

	return p.revived[name]
}

// SetOthers sets Others from a list of all groups that match the topic, and takes that list over.
func (p *RestoredOffsets) SetOthers(matching []topic.Name) {
	p.Others = slices.DeleteFunc(matching, p.places)
	slices.Sort(p.Others)
}

// CheckOthers fails if groups match a topic without staged positions, unless the terms allow that. The proposer of
// EndImport must call it too, because Apply does not see the groups that match by a regular expression.
func (p *RestoredOffsets) CheckOthers(name topic.Name, terms *ImportTerms) error {
	if p.head.chunks > 0 || len(p.Others) == 0 || terms.AllowOthers {
		return nil
	}

	return fmt.Errorf("existing groups match %s, and would repeat its records; choose another name, or allow it with "+
		"--repeat-for-groups", name)
}

// digest identifies the losses and the revived groups. It leaves out the reasons, whose wording may differ between
// releases.
func (p *RestoredOffsets) digest() [32]byte {
	return sha256.Sum256(codec.AppendFields(nil, func(f *codec.Fields) {
		for _, loss := range p.Losses {
			codec.Str(f, &loss.Group, topic.MaxBytes)
			f.Bool(new(p.places(loss.Group)))
		}
		for _, name := range slices.Sorted(maps.Keys(p.revived)) {
			codec.Str(f, &name, topic.MaxBytes)
		}
	}))
}

func (p *RestoredOffsets) places(group topic.Name) bool {
	_, found := slices.BinarySearch(p.Placed, group)
	return found
}

// readGroups reads the head and the groups, if there are any chunks.
func (p *RestoredOffsets) readGroups(chunks []*StagePositions) error {
	if len(chunks) == 0 {
		return nil
	}

	p.details.rest = chunks
	valid := p.details.next(p.head.item)
	if !valid || p.head.chunks != len(chunks) {
		return errPositions
	}

	var last topic.Name
	for range p.head.groups {
		former := new(formerGroup)
		valid := p.details.next(former.item)
		_, err := topic.ParseID(string(former.name))
		if !valid || err != nil || former.name <= last {
			return errPositions
		}

		last = former.name
		p.groups = append(p.groups, former)
	}

	return nil
}

// lossOf returns why a group cannot return to a topic as it was, or "". placed says that at least its position returns.
// A reset since the removal is no obstacle, because it cannot have been meant for this topic. g is the native
// group with its name, or nil.
func lossOf(former *formerGroup, g *Group, name topic.Name) (loss string, placed bool) {
	isNative := g != nil
	switch {
	case former.id == 0 && isNative:
		return "a native group has taken its name", false
	case former.id == 0: // A Kafka group is only a name, and expires soon after it has lost its offsets.
		return "", true
	case !isNative:
		return "it was removed", false
	case former.pruned == nil && (g.ID != former.id || g.CreatedMs != former.createdMs):
		return "it was removed and created again", false
	case (former.deadLetter == name) != (g.Spec.DeadLetterTopic() == name):
		// A cursor in a dead-letter topic has another meaning than one in a consumed topic.
		return "its dead-letter topic has changed", false
	case former.attached && !UsesTopic(&g.Spec, name):
		return "it no longer consumes the topic", true
	}

	return "", true
}
