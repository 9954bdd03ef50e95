package importstate

import (
	"slices"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// A group is linked to an imported topic if it is known to list all its dead letters there. An importer can leave out
// or replace any record, so only one who may manage the group at every step can vouch for that. A queue that returns
// parks the dead jobs of all other groups: they may then be listed twice, but are never hidden.

// LinkedGroupsMax is the most groups that one import links; the oldest come first. It bounds the memory of an import,
// which is remembered as long as its topic exists.
const LinkedGroupsMax = 1000

// LinkedGroupsField visits a list of linked groups.
func LinkedGroupsField(f *codec.Fields, groups *[]topic.GroupID) {
	codec.Packed(f, groups, LinkedGroupsMax, func(id *topic.GroupID, f *codec.Fields) { codec.Uint(f, id) })
}

// CanLink reports whether all appends of an unfinished import have vouched for a group.
func (imp *Import) CanLink(group topic.GroupID) bool {
	_, found := slices.BinarySearch(imp.linked, group)
	return found || !imp.hasAppended
}

// linkedAfter returns the groups that are linked after one more step, which vouches for the given ones.
func (imp *Import) linkedAfter(vouched []topic.GroupID) []topic.GroupID {
	linked := slices.Sorted(slices.Values(vouched))
	linked = slices.DeleteFunc(linked, func(group topic.GroupID) bool { return !imp.CanLink(group) })

	return slices.Clone(linked[:min(len(linked), LinkedGroupsMax)])
}

// IsLinked reports whether no restore can have taken dead letters in an existing topic from a group, which was created
// at the log time createdMs.
func (v *ImportView) IsLinked(group topic.GroupID, createdMs int64, deadLetters topic.Name) bool {
	imp := v.Import(deadLetters)
	return imp == nil || createdMs > imp.ProgressMs || slices.Contains(imp.linked, group)
}
