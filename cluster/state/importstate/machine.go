package importstate

import (
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// ImportView is the part of a View that has the imports of topics.
type ImportView struct {
	imports imports
}

// Machine changes an ImportView, and restores it from a checkpoint.
type Machine struct {
	*ImportView
	topics *topicstate.TopicView
}

// New returns a machine that changes v, and nothing else.
func New(v *ImportView, topics *topicstate.TopicView) *Machine {
	return &Machine{v, topics}
}

// Freeze prepares the view for being copied.
func (m *Machine) Freeze() {
	btree.Freeze(&m.imports.unfinished)
	btree.Freeze(&m.imports.done)
}

// CheckRoomForImport checks whether an identity may begin another import.
func (v *ImportView) CheckRoomForImport(by string) apply.Result {
	own := 0
	for imp := range v.Imports() {
		if imp.By == by {
			own++
		}
	}

	switch {
	case btree.Len(&v.imports.unfinished) >= ImportsMax:
		return apply.LimitReached(apply.LimitImports, "at most %d topics can be restored at a time; finish or abort one",
			ImportsMax)
	case own >= IdentityImportsMax:
		return apply.LimitReached(apply.LimitImports,
			"an identity can restore at most %d topics at a time; finish or abort one",
			IdentityImportsMax)
	}
	return apply.Result{}
}

// Begin stores an import that has no batches yet.
func (m *Machine) Begin(imp Import) {
	imp.lastMs = make([]int64, len(imp.Ranges))
	m.NoteProgress(&imp)
}

// NoteProgress stores a copy of an unfinished import, with the current time as that of its last step.
func (m *Machine) NoteProgress(imp *Import) {
	changed := *imp
	changed.ProgressMs = m.topics.TimeMs()
	btree.Set(&m.imports.unfinished, imp.Name, &changed)
}

// NoteAppend is NoteProgress for batches up to the append time lastMs, whose importer vouches for some groups.
func (m *Machine) NoteAppend(imp *Import, partition uint32, lastMs int64, linked []topic.GroupID) {
	changed := *imp
	changed.hasAppended = true
	changed.linked = imp.linkedAfter(linked)
	changed.lastMs = slices.Clone(imp.lastMs)
	changed.lastMs[partition] = lastMs
	m.NoteProgress(&changed)
}

// Finish marks an import as done. Its importer vouches for some groups.
func (m *Machine) Finish(imp *Import, linked []topic.GroupID) {
	done := *imp
	done.Done = true
	done.ProgressMs = m.topics.TimeMs()
	done.Ranges = nil
	done.lastMs = nil
	done.linked = imp.linkedAfter(linked)

	btree.Delete(&m.imports.unfinished, imp.Name)
	btree.Set(&m.imports.done, imp.Name, &done)
}

// Drop forgets an unfinished import.
func (m *Machine) Drop(imp *Import) { btree.Delete(&m.imports.unfinished, imp.Name) }

// ForgetTopic forgets that a removed topic was imported.
func (m *Machine) ForgetTopic(t *topicstate.Topic) { btree.Delete(&m.imports.done, t.Name) }
