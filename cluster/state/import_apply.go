package state

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// importSkippedMax limits the sum of the first offsets of an import's partitions. One entry covers these offsets with
// empty batches: up to about 7 MiB of them.
const importSkippedMax = 1 << 47

// begin applies a BeginImport.
func (im *importMachine) begin(c *BeginImport, e *Effects) Result {
	m := im.m
	view := &m.next

	spec, err := im.hiddenSpec(c)
	if err != nil {
		return Result{Status: StatusInvalid, Text: fmt.Sprintf("restore topic %s: %v", c.Name, err)}
	}

	old := im.Import(c.Name)
	existing, exists := view.Topic(c.Name)
	switch {
	case exists && old != nil && old.Source == c.Source:
		return Result{Status: StatusDuplicate, Incarnation: old.ID, Topic: existing}
	case exists:
		return Result{Status: StatusExists,
			Text: fmt.Sprintf("topic %s exists; restore the old one under a new name, with --as", c.Name)}
	case old != nil:
		return im.resume(old, c, spec)
	case btree.Len(&im.imports.unfinished) >= ImportsMax:
		return limitReached(LimitImports, "at most %d topics can be restored at a time; finish or abort one", ImportsMax)
	case im.unfinishedOf(c.By) >= IdentityImportsMax:
		return limitReached(LimitImports, "an identity can restore at most %d topics at a time; finish or abort one",
			IdentityImportsMax)
	}

	r, ok := m.topics.checkTopicLimits(c.By, 1, c.TopicsMax, spec.Partitions, c.PartitionsMax, spec.Partitions)
	if !ok || m.dryRun {
		return r
	}

	id := m.topics.newIncarnation()
	t := &Topic{Name: hiddenName(id), Incarnation: id, CreatedMs: c.CreatedMs, CreatedBy: c.By, Spec: spec,
		AddedMs: c.AddedMs}
	if t.CreatedMs == 0 {
		t.CreatedMs = view.timeMs
	}
	m.topics.addPartitions(t)
	m.topics.putTopic(t)

	for i, offsets := range c.Ranges {
		im.skipTo(m.parts[t.Partitions[i]], offsets.From, e)
	}

	im.noteProgress(&Import{Name: c.Name, ID: id, Source: c.Source, By: c.By, Index: view.applied, BeganMs: view.timeMs,
		Ranges: c.Ranges, lastMs: make([]int64, len(c.Ranges))})
	return Result{Created: true, Incarnation: id}
}

// unfinishedOf counts the unfinished imports of an identity.
func (im *importMachine) unfinishedOf(by string) (n int) {
	for imp := range im.Imports() {
		if imp.By == by {
			n++
		}
	}

	return n
}

// hiddenSpec checks a BeginImport, and returns the settings of its hidden topic. None of them deletes a record. The
// topic can be tiered, or one that is larger than the disks could not return.
func (im *importMachine) hiddenSpec(c *BeginImport) (Spec, error) {
	if _, err := topic.ParseName(string(c.Name)); err != nil {
		return Spec{}, err
	}

	spec, err := im.completeSpec(c.Spec, len(c.Ranges))
	if err != nil {
		return Spec{}, err
	}

	var skipped topic.Offset
	for i, offsets := range c.Ranges {
		if offsets.From > offsets.End || offsets.From > importSkippedMax-skipped {
			return Spec{}, fmt.Errorf("partition %d cannot begin at offset %d and end at %d", i, offsets.From, offsets.End)
		}
		skipped += offsets.From
	}

	if len(c.AddedMs) >= len(c.Ranges) || !slices.IsSorted(c.AddedMs) {
		return Spec{}, errors.New("the times at which partitions were added do not fit the topic")
	}

	latestMs := slices.Max(append([]int64{c.CreatedMs}, c.AddedMs...))
	if err := im.checkPast(latestMs); err != nil {
		return Spec{}, err
	}

	return Spec{Partitions: spec.Partitions, Tiered: spec.Tiered, LocalAge: spec.LocalAge}, nil
}

// completeSpec checks the final settings of an import, and returns them with their defaults.
func (im *importMachine) completeSpec(spec Spec, partitions int) (Spec, error) {
	if err := setting.Topic.Complete(&spec, im.m.next.clusterVersion); err != nil {
		return Spec{}, err
	}
	if int(spec.Partitions) != partitions {
		return Spec{}, fmt.Errorf("it has %d partitions, but the settings say %d", partitions, spec.Partitions)
	}

	return spec, nil
}

// checkPast refuses a time after log time. The next publish would get an earlier one, and times must never fall.
func (im *importMachine) checkPast(ms int64) error {
	if aheadMs := ms - im.m.next.timeMs; aheadMs > 0 {
		return fmt.Errorf("it has a time that is %d ms ahead of this cluster; check the clocks, or try again then", aheadMs)
	}

	return nil
}

// resume answers a BeginImport for a name that is reserved. The hidden topic gets the new settings, so that an importer
// can turn on tiering without starting again.
func (im *importMachine) resume(imp *Import, c *BeginImport, spec Spec) Result {
	if imp.By != c.By || imp.Source != c.Source || !slices.Equal(imp.Ranges, c.Ranges) {
		return Result{Status: StatusConflict, Text: fmt.Sprintf(
			"%s is already restoring topic %s, from entry %d; let that finish, or give it up with: "+
				"waxwing topic restore %s --abort", imp.By, imp.Name, imp.Source.Index, imp.Name)}
	}

	t := *im.m.next.TopicByIncarnation(imp.ID)
	t.Spec = spec
	im.m.topics.putTopic(&t)

	im.noteProgress(imp)
	return Result{Incarnation: imp.ID}
}

// skipTo makes a new partition begin at an offset. Storage needs a batch for every offset from 0, so this appends empty
// batches, and deletes them at once.
func (im *importMachine) skipTo(part *partition, low topic.Offset, e *Effects) {
	m := im.m
	if low == 0 {
		return
	}

	for part.next < low {
		gap := batch.VoidMeta(uint32(min(low-part.next, math.MaxInt32)))
		m.storeWithTime(part, &gap, nil, e)
	}

	m.topics.trim(part, low, e)

	// Storage estimates sizes by offsets, so records that shared a segment with these batches would seem to take no
	// space. The rotation is refused only if this entry has ended the segment already.
	m.segments.onRotateSegment(&RotateSegment{Segment: m.next.segment}, e)
}

// noteProgress stores a copy of an unfinished import, with the current time as that of its last step.
func (im *importMachine) noteProgress(imp *Import) {
	changed := *imp
	changed.ProgressMs = im.m.next.timeMs
	btree.Set(&im.imports.unfinished, imp.Name, &changed)
}

// find finds the unfinished import that a command of its importer names. If ok is false, r is the answer. That is a
// success if the import is done, because the command is then a late repeat.
func (im *importMachine) find(id topic.Incarnation, by string) (imp *Import, r Result, ok bool) {
	imp = im.m.next.ImportByID(id)
	switch {
	case imp == nil:
		return nil, Result{Status: StatusNotFound,
			Text: "this restore was aborted, or dropped after a day without progress; start it again"}, false
	case imp.By != by:
		return nil, Result{Status: StatusDenied,
			Text: fmt.Sprintf("only %s can go on with its restore of topic %s", imp.By, imp.Name)}, false
	case imp.Done:
		return nil, Result{Status: StatusDuplicate, Incarnation: id, Topic: im.m.next.TopicByIncarnation(id)}, false
	}

	return imp, Result{Incarnation: id}, true
}

// append applies an AppendImport.
func (im *importMachine) append(c *AppendImport, e *Effects) Result {
	m := im.m
	imp, r, ok := im.find(c.ID, c.By)
	if !ok {
		return r
	}
	if c.Partition >= uint32(len(imp.Ranges)) {
		return Result{Status: StatusInvalid, Text: fmt.Sprintf("topic %s has no partition %d", imp.Name, c.Partition)}
	}

	part := m.parts[m.next.TopicByIncarnation(c.ID).Partitions[c.Partition]]
	batches, err := im.newBatches(imp, part, c.Batches)
	switch {
	case err != nil:
		return Result{Status: StatusInvalid,
			Text: fmt.Sprintf("restore partition %d of topic %s: %v", part.index, imp.Name, err)}
	case len(batches) == 0:
		return Result{Status: StatusDuplicate, Incarnation: c.ID, Offset: part.next}
	case batches[0].BaseOffset != part.next:
		return Result{Status: StatusConflict, Incarnation: c.ID, Offset: part.next, Text: fmt.Sprintf(
			"partition %d of topic %s continues at offset %d, not at %d", part.index, imp.Name, part.next,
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
		m.storeWithTime(part, &b.Meta, b.Records, e)

		// Groups look for gaps only below this offset.
		if b.Removed != "" {
			part.cleaning.RemovedBelow = part.next
			m.markDirty(part)
		}
	}

	changed := *imp
	changed.hasAppended = true
	changed.linked = imp.linkedAfter(c.Linked)
	changed.lastMs = slices.Clone(imp.lastMs)
	changed.lastMs[part.index] = batches[len(batches)-1].TimeMs
	im.noteProgress(&changed)

	r.Offset = part.next
	return r
}

// newBatches parses stored batches, and returns those that end after the end of the partition. It checks that they are
// consecutive, that they lie within the import's range, and that their times neither fall nor lie in the future.
func (im *importMachine) newBatches(imp *Import, part *partition, stored []byte) (list []batch.Batch, err error) {
	lastMs := imp.lastMs[part.index]
	end := imp.Ranges[part.index].End

	var b batch.Batch
	for len(stored) > 0 {
		stored, err = batch.Parse(stored, &b)
		if err != nil {
			return nil, err
		}
		if len(list) == 0 && b.End() <= part.next {
			continue
		}

		// The source may not know the time of a gap.
		if b.Len() == 0 {
			b.TimeMs = max(b.TimeMs, lastMs)
		}

		switch {
		case b.Version() > format.Batch.At(im.m.next.clusterVersion):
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

	return list, im.checkPast(lastMs)
}

// end applies an EndImport.
func (im *importMachine) end(c *EndImport, e *Effects) Result {
	m := im.m
	imp, r, ok := im.find(c.ID, c.By)
	if !ok {
		return r
	}

	t := *m.next.TopicByIncarnation(c.ID)
	t.Name = imp.Name

	spec, err := im.completeSpec(c.Spec, len(t.Partitions))
	if err == nil {
		err = m.tier.checkTiered(t.Name, t.Partitions, &spec)
	}
	if err != nil {
		return Result{Status: StatusInvalid, Text: fmt.Sprintf("restore topic %s: %v", t.Name, err)}
	}
	t.Spec = spec

	for i, offsets := range imp.Ranges {
		if next := m.parts[t.Partitions[i]].next; next != offsets.End {
			return Result{Status: StatusConflict, Text: fmt.Sprintf(
				"partition %d of topic %s lacks offsets %d to %d; resume the restore", i, t.Name, next, offsets.End-1)}
		}
	}

	offsets, refusal := offsetRestorer{m}.prepare(&t, c.By, &c.Terms)
	if offsets == nil {
		return refusal
	}
	t.Spec.Queue = t.Spec.Queue && offsets.Queue

	im.reveal(imp, &t, offsets.linked, e)
	offsetRestorer{m}.unstage(imp.ID)
	offsetRestorer{m}.place(offsets, &t, e)

	r.Created = true
	r.Topic = &t
	return r
}

// reveal replaces the hidden topic by t, and marks the import as done. To watchers it looks like a new topic.
func (im *importMachine) reveal(imp *Import, t *Topic, linked []GroupID, e *Effects) {
	im.m.topics.reveal(hiddenName(imp.ID), t, e)

	done := *imp
	done.Done = true
	done.ProgressMs = im.m.next.timeMs
	done.Ranges = nil
	done.lastMs = nil
	done.linked = imp.linkedAfter(linked)

	btree.Delete(&im.imports.unfinished, imp.Name)
	btree.Set(&im.imports.done, imp.Name, &done)
}

// abort applies an AbortImport.
func (im *importMachine) abort(c *AbortImport, e *Effects) Result {
	view := &im.m.next
	imp := view.ImportByID(c.ID)

	switch {
	case imp == nil:
		return Result{}
	case imp.Name != c.Name: // The proposer has checked the rights on c.Name.
		return Result{Status: StatusInvalid, Text: fmt.Sprintf("import %d does not restore topic %s", c.ID, c.Name)}
	case imp.Done:
		return Result{Status: StatusConflict,
			Text: fmt.Sprintf("topic %s is restored already, so there is nothing to abort", imp.Name)}
	case c.By == "" && !view.IsAbandoned(imp, view.timeMs):
		return Result{Status: StatusConflict, Text: fmt.Sprintf("the restore of topic %s has gone on", imp.Name)}
	}

	im.drop(imp, e)
	return Result{Incarnation: imp.ID}
}

// drop removes an unfinished import. Its records leave the disks and the bucket like those of any deleted topic.
func (im *importMachine) drop(imp *Import, e *Effects) {
	offsetRestorer{im.m}.unstage(imp.ID)
	btree.Delete(&im.imports.unfinished, imp.Name)
	im.m.topics.removeTopic(im.m.next.TopicByIncarnation(imp.ID), e)
}

// dropAll removes all unfinished imports.
func (im *importMachine) dropAll(e *Effects) {
	for _, imp := range slices.Collect(im.Imports()) {
		im.drop(imp, e)
	}
}

// forgetTopic forgets that a removed topic was imported.
func (im *importMachine) forgetTopic(t *Topic) { btree.Delete(&im.imports.done, t.Name) }
