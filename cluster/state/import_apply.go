package state

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/importstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// importSkippedMax limits the sum of the first offsets of an import's partitions. One entry covers these offsets with
// empty batches: up to about 7 MiB of them.
const importSkippedMax = 1 << 47

// checkBeginImport returns the settings of the hidden topic. If it returns nil, the Result is the answer.
func (k *checker) checkBeginImport(c *BeginImport) (*protocol.TopicSpec, apply.Result) {
	spec, err := k.hiddenSpec(c)
	if err != nil {
		return nil, apply.Result{Status: apply.StatusInvalid, Text: fmt.Sprintf("restore topic %s: %v", c.Name, err)}
	}

	old := k.Import(c.Name)
	existing, exists := k.Topic(c.Name)
	switch {
	case exists && old != nil && old.Source == c.Source:
		return nil, apply.Result{Status: apply.StatusDuplicate, Incarnation: old.ID, Topic: existing}
	case exists:
		return nil, apply.Result{Status: apply.StatusExists,
			Text: fmt.Sprintf("topic %s exists; restore the old one under a new name, with --as", c.Name)}
	case old != nil && (old.By != c.By || old.Source != c.Source || !slices.Equal(old.Ranges, c.Ranges)):
		return nil, apply.Result{Status: apply.StatusConflict, Text: fmt.Sprintf(
			"%s is already restoring topic %s, from entry %d; let that finish, or give it up with: "+
				"waxwing topic restore %s --abort", old.By, old.Name, old.Source.Index, old.Name)}
	case old != nil:
		return &spec, apply.Result{}
	}

	if r := k.CheckRoomForImport(c.By); !r.Status.Done() {
		return nil, r
	}
	if r, ok := k.checkTopicLimits(c.By, 1, c.TopicsMax, spec.Partitions, c.PartitionsMax, spec.Partitions); !ok {
		return nil, r
	}
	return &spec, apply.Result{}
}

func (m *Machine) onBeginImport(c *BeginImport, e *apply.Effects) apply.Result {
	view := &m.next
	spec, r := m.check.checkBeginImport(c)
	if spec == nil {
		return r
	}
	if old := view.Import(c.Name); old != nil {
		return m.resumeImport(old, spec)
	}

	id := m.topics.NewIncarnation()
	t := &topicstate.Topic{Name: topicstate.HiddenName(id), Incarnation: id, CreatedMs: c.CreatedMs, CreatedBy: c.By,
		Spec:    *spec,
		AddedMs: c.AddedMs}
	if t.CreatedMs == 0 {
		t.CreatedMs = view.TimeMs()
	}
	m.addPartitions(t)
	m.topics.PutTopic(t)

	for i, offsets := range c.Ranges {
		m.skipTo(m.topics.Find(t.Partitions[i]), offsets.From, e)
	}

	m.imports.Begin(importstate.Import{Name: c.Name, ID: id, Source: c.Source, By: c.By, Index: view.Applied(),
		BeganMs: view.TimeMs(), Ranges: c.Ranges})
	return apply.Result{Created: true, Incarnation: id}
}

// hiddenSpec checks a BeginImport, and returns the settings of its hidden topic. None of them deletes a record. The
// topic can be tiered, or one that is larger than the disks could not return.
func (k *checker) hiddenSpec(c *BeginImport) (protocol.TopicSpec, error) {
	if _, err := topic.ParseName(string(c.Name)); err != nil {
		return protocol.TopicSpec{}, err
	}

	spec, err := k.completeSpec(c.Spec, len(c.Ranges))
	if err != nil {
		return protocol.TopicSpec{}, err
	}

	var skipped topic.Offset
	for i, offsets := range c.Ranges {
		if offsets.From > offsets.End || offsets.From > importSkippedMax-skipped {
			return protocol.TopicSpec{}, fmt.Errorf("partition %d cannot begin at offset %d and end at %d", i, offsets.From,
				offsets.End)
		}
		skipped += offsets.From
	}

	if len(c.AddedMs) >= len(c.Ranges) || !slices.IsSorted(c.AddedMs) {
		return protocol.TopicSpec{}, errors.New("the times at which partitions were added do not fit the topic")
	}

	latestMs := slices.Max(append([]int64{c.CreatedMs}, c.AddedMs...))
	if err := k.checkPast(latestMs); err != nil {
		return protocol.TopicSpec{}, err
	}

	return protocol.TopicSpec{Partitions: spec.Partitions, Tiered: spec.Tiered, LocalAge: spec.LocalAge}, nil
}

// completeSpec checks the final settings of an import, and returns them with their defaults.
func (k *checker) completeSpec(spec protocol.TopicSpec, partitions int) (protocol.TopicSpec, error) {
	if err := setting.Topic.Complete(&spec, k.ClusterVersion()); err != nil {
		return protocol.TopicSpec{}, err
	}
	if int(spec.Partitions) != partitions {
		return protocol.TopicSpec{}, fmt.Errorf("it has %d partitions, but the settings say %d", partitions, spec.Partitions)
	}

	return spec, nil
}

// checkPast refuses a time after log time. The next publish would get an earlier one, and times must never fall.
func (k *checker) checkPast(ms int64) error {
	if aheadMs := ms - k.TimeMs(); aheadMs > 0 {
		return fmt.Errorf("it has a time that is %d ms ahead of this cluster; check the clocks, or try again then", aheadMs)
	}

	return nil
}

// resumeImport answers a BeginImport for a name that is reserved. The hidden topic gets the new settings, so that an
// importer can turn on tiering without starting again.
func (m *Machine) resumeImport(imp *importstate.Import, spec *protocol.TopicSpec) apply.Result {
	t := *m.next.TopicByIncarnation(imp.ID)
	t.Spec = *spec
	m.topics.PutTopic(&t)

	m.imports.NoteProgress(imp)
	return apply.Result{Incarnation: imp.ID}
}

// skipTo makes a new partition begin at an offset. Storage needs a batch for every offset from 0, so this appends empty
// batches, and deletes them at once.
func (m *Machine) skipTo(part *topicstate.LivePartition, low topic.Offset, e *apply.Effects) {
	if low == 0 {
		return
	}

	for part.Next() < low {
		gap := batch.VoidMeta(uint32(min(low-part.Next(), math.MaxInt32)))
		e.Appends = append(e.Appends, m.topics.StoreWithTime(part, &gap, nil))
	}

	m.trim(part, low, e)

	// Storage estimates sizes by offsets, so records that shared a segment with these batches would seem to take no
	// space. The rotation is refused only if this entry has ended the segment already.
	m.onRotateSegment(&RotateSegment{Segment: m.next.Segment()}, e)
}

// findImport finds the unfinished import that a command of its importer names. If ok is false, r is the answer. That is
// a success if the import is done, because the command is then a late repeat.
func (m *Machine) findImport(id topic.Incarnation, by string) (imp *importstate.Import, r apply.Result, ok bool) {
	imp = m.next.ImportByID(id)
	switch {
	case imp == nil:
		return nil, apply.Result{Status: apply.StatusNotFound,
			Text: "this restore was aborted, or dropped after a day without progress; start it again"}, false
	case imp.By != by:
		return nil, apply.Result{Status: apply.StatusDenied,
			Text: fmt.Sprintf("only %s can go on with its restore of topic %s", imp.By, imp.Name)}, false
	case imp.Done:
		return nil, apply.Result{Status: apply.StatusDuplicate, Incarnation: id, Topic: m.next.TopicByIncarnation(id)}, false
	}

	return imp, apply.Result{Incarnation: id}, true
}

func (m *Machine) onAppendImport(c *AppendImport, e *apply.Effects) apply.Result {
	imp, r, ok := m.findImport(c.ID, c.By)
	if !ok {
		return r
	}
	if c.Partition >= uint32(len(imp.Ranges)) {
		return apply.Result{Status: apply.StatusInvalid,
			Text: fmt.Sprintf("topic %s has no partition %d", imp.Name, c.Partition)}
	}

	part := m.topics.Find(m.next.TopicByIncarnation(c.ID).Partitions[c.Partition])
	batches, err := m.newBatches(imp, part, c.Batches)
	switch {
	case err != nil:
		return apply.Result{Status: apply.StatusInvalid,
			Text: fmt.Sprintf("restore partition %d of topic %s: %v", part.Index(), imp.Name, err)}
	case len(batches) == 0:
		return apply.Result{Status: apply.StatusDuplicate, Incarnation: c.ID, Offset: part.Next()}
	case batches[0].BaseOffset != part.Next():
		return apply.Result{Status: apply.StatusConflict, Incarnation: c.ID, Offset: part.Next(), Text: fmt.Sprintf(
			"partition %d of topic %s continues at offset %d, not at %d", part.Index(), imp.Name, part.Next(),
			batches[0].BaseOffset)}
	}

	for i := range batches {
		b := &batches[i]
		b.Publisher = c.By
		b.SPKI = c.SPKI
		b.PolicyVersion = c.PolicyVersion

		// With its producer, the batch could be taken for a part of a transaction of this cluster.
		b.Producer = [16]byte{}
		b.BaseSequence = 0
		e.Appends = append(e.Appends, m.topics.StoreWithTime(part, &b.Meta, b.Records))

		// Groups look for gaps only below this offset.
		if b.Removed != "" {
			m.topics.NoteRemoved(part, part.Next())
		}
	}

	m.imports.NoteAppend(imp, part.Index(), batches[len(batches)-1].TimeMs, c.Linked)
	r.Offset = part.Next()
	return r
}

// newBatches parses stored batches, and returns those that end after the end of the partition. It checks that they are
// consecutive, that they lie within the import's range, and that their times neither fall nor lie in the future.
func (m *Machine) newBatches(imp *importstate.Import, part *topicstate.LivePartition,
	stored []byte) (list []batch.Batch, err error) {
	lastMs := imp.LastMs(part.Index())
	end := imp.Ranges[part.Index()].End

	var b batch.Batch
	for len(stored) > 0 {
		stored, err = batch.Parse(stored, &b)
		if err != nil {
			return nil, err
		}
		if len(list) == 0 && b.End() <= part.Next() {
			continue
		}

		// The source may not know the time of a gap.
		if b.Len() == 0 {
			b.TimeMs = max(b.TimeMs, lastMs)
		}

		switch {
		case b.Version() > format.Batch.At(m.next.ClusterVersion()):
			return nil, fmt.Errorf("the batch at offset %d has a newer format; finalize the upgrade first", b.BaseOffset)
		case len(list) > 0 && b.BaseOffset != list[len(list)-1].End():
			return nil, fmt.Errorf("the batch at offset %d does not follow the one before it", b.BaseOffset)
		case b.End() > end:
			return nil, fmt.Errorf("the batch at offset %d passes the announced end, offset %d", b.BaseOffset, end)
		case b.TimeMs < lastMs:
			return nil, fmt.Errorf("the batch at offset %d is older than the one before it", b.BaseOffset)
		}

		lastMs = b.TimeMs
		list = append(list, b)
	}

	return list, m.check.checkPast(lastMs)
}

func (m *Machine) onEndImport(c *EndImport, e *apply.Effects) apply.Result {
	imp, r, ok := m.findImport(c.ID, c.By)
	if !ok {
		return r
	}

	t := *m.next.TopicByIncarnation(c.ID)
	t.Name = imp.Name

	spec, err := m.check.completeSpec(c.Spec, len(t.Partitions))
	if err == nil {
		err = m.check.checkTiered(t.Name, t.Partitions, &spec)
	}
	if err != nil {
		return apply.Result{Status: apply.StatusInvalid, Text: fmt.Sprintf("restore topic %s: %v", t.Name, err)}
	}
	t.Spec = spec

	for i, offsets := range imp.Ranges {
		if next := m.topics.Find(t.Partitions[i]).Next(); next != offsets.End {
			return apply.Result{Status: apply.StatusConflict, Text: fmt.Sprintf(
				"partition %d of topic %s lacks offsets %d to %d; resume the restore", i, t.Name, next, offsets.End-1)}
		}
	}

	offsets, refusal := m.groups.PrepareImport(&t, c.By, &c.Terms, m.next.LeastMemory())
	if offsets == nil {
		return refusal
	}
	t.Spec.Queue = t.Spec.Queue && offsets.Queue

	// To watchers it looks like a new topic.
	m.topics.Reveal(topicstate.HiddenName(imp.ID), &t)
	m.groups.FollowTopic(t.Name, t.Spec.Queue)
	m.imports.Finish(imp, offsets.Linked())
	e.Change |= apply.ChangedTopics

	m.groups.Unstage(imp.ID)
	m.groups.PlaceGroups(offsets, &t, e)
	m.inheritEpochs(offsets.FormerPartitions(), &t)

	r.Created = true
	r.Topic = &t
	return r
}

func (m *Machine) onAbortImport(c *AbortImport, e *apply.Effects) apply.Result {
	view := &m.next
	imp := view.ImportByID(c.ID)

	switch {
	case imp == nil:
		return apply.Result{}
	case imp.Name != c.Name: // The proposer has checked the rights on c.Name.
		return apply.Result{Status: apply.StatusInvalid,
			Text: fmt.Sprintf("import %d does not restore topic %s", c.ID, c.Name)}
	case imp.Done:
		return apply.Result{Status: apply.StatusConflict,
			Text: fmt.Sprintf("topic %s is restored already, so there is nothing to abort", imp.Name)}
	case c.By == "" && !view.IsAbandoned(imp, view.TimeMs()):
		return apply.Result{Status: apply.StatusConflict, Text: fmt.Sprintf("the restore of topic %s has gone on", imp.Name)}
	}

	m.dropImport(imp, e)
	return apply.Result{Incarnation: imp.ID}
}

// dropImport removes an unfinished import. Its records leave the disks and the bucket like those of any deleted topic.
func (m *Machine) dropImport(imp *importstate.Import, e *apply.Effects) {
	m.groups.Unstage(imp.ID)
	m.imports.Drop(imp)
	m.removeTopic(m.next.TopicByIncarnation(imp.ID), e)
}

func (m *Machine) onStagePositions(c *groupstate.StagePositions, _ *apply.Effects) apply.Result {
	imp, r, ok := m.findImport(c.Import, c.By)
	if !ok {
		return r
	}
	if imp.Name != imp.Source.Topic {
		return apply.Result{Status: apply.StatusInvalid,
			Text: fmt.Sprintf("%s is a copy of %s, so it takes no positions of groups", imp.Name, imp.Source.Topic)}
	}

	isNew, r := m.groups.Stage(c, imp.Name)
	if isNew {
		m.imports.NoteProgress(imp)
	}
	return r
}
