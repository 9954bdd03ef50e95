package state

import (
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

func (r *queueReview) item(f *codec.Fields) {
	codec.Str(f, &r.queue, topic.MaxBytes)
	f.Uints(&r.since, &r.due)
}

func (a *Attachment) item(f *codec.Fields) {
	codec.Str(f, &a.Queue, topic.MaxBytes)
	codec.Str(f, &a.Group, topic.MaxBytes)
	codec.Str(f, &a.By, principalBytesMax)
	a.committerFields(f)
}

// committerFields visits who may commit in a Kafka group, and whose commits empty the queue.
func (a *Attachment) committerFields(f *codec.Fields) {
	f.Bool(&a.Subscribers)
	codec.List(f, &a.consumers, GroupUsersMax, func(f *codec.Fields, h *Holder) { f.Fixed(h[:]) })
}

func (h *groupHistory) item(f *codec.Fields) {
	codec.Str(f, &h.group, topic.MaxBytes)
	codec.List(f, &h.users, GroupUsersMax, principalField)
	codec.List(f, &h.topics, PositionsMax, topicNameField)
	codec.List(f, &h.regexes, KafkaMembersMax, kafkaRegexFields)
	codec.List(f, &h.lastMembers, KafkaMembersMax, principalField)
	patternChoices(f, &h.choices)
	f.Bool(&h.lasting)
}

func principalField(f *codec.Fields, principal *string) { codec.Str(f, principal, principalBytesMax) }

func (v *queueView) writeAttachments(w *chunkWriter) {
	s := &v.attachments
	addAll(w, chunkQueues, btree.All(&s.reviews), func(r *queueReview) itemFields { return r.item })
	addAll(w, chunkAttachments, btree.All(&s.byQueue), func(a *Attachment) itemFields { return a.item })
	addAll(w, chunkHistories, btree.All(&s.histories), func(h *groupHistory) itemFields { return h.item })
	addAll(w, chunkFinished, v.finishedRanges, func(r *finishedRange) itemFields { return r.item })
}

// finishedRange is one range of a partitionJobs.
type finishedRange struct {
	partition topic.PartitionID
	OffsetRange
}

func (r *finishedRange) item(f *codec.Fields) {
	codec.Uint(f, &r.partition)
	r.fields(f)
}

func (v *queueView) finishedRanges(yield func(*finishedRange) bool) {
	for stored := range btree.All(&v.attachments.finished) {
		for _, r := range stored.jobs {
			if !yield(&finishedRange{stored.partition, r}) {
				return
			}
		}
	}
}

func (qm *queueMachine) readFinished(r *restorer, c *codec.Cursor) error {
	var next finishedRange
	if !read(c, next.item) {
		return nil
	}

	part := qm.m.parts[next.partition]
	if part == nil || next.IsEmpty() || next.From < part.low || next.End > part.next {
		return checkpointError("partition %d has no records from %d to %d", next.partition, next.From, next.End)
	}

	var inOrder bool
	if last := r.lastFinished; last != nil && last.partition == part.id {
		inOrder = last.jobs[len(last.jobs)-1].End < next.From
	} else {
		r.lastFinished = &partitionJobs{partition: part.id}
		inOrder = btree.Append(&qm.attachments.finished, part.id, r.lastFinished)
	}

	if _, isQueue := btree.Get(&qm.attachments.reviews, part.name); !isQueue || !inOrder {
		return checkpointError("the finished jobs of partition %d are in no queue, or are out of order", part.id)
	}

	r.lastFinished.jobs = append(r.lastFinished.jobs, next.OffsetRange)
	return nil
}

func (qm *queueMachine) readQueueReview(_ *restorer, c *codec.Cursor) error {
	review := new(queueReview)
	if !read(c, review.item) {
		return nil
	}

	view := &qm.m.next
	t, exists := view.Topic(review.queue)
	inOrder := btree.Append(&qm.attachments.reviews, review.queue, review)
	if !exists || !t.Spec.Queue || !inOrder {
		return checkpointError("%q is no queue, or is out of order", review.queue)
	}

	return nil
}

func (qm *queueMachine) readAttachment(_ *restorer, c *codec.Cursor) error {
	a := new(Attachment)
	if !read(c, a.item) {
		return nil
	}

	view := &qm.m.next
	_, hasQueue := btree.Get(&qm.attachments.reviews, a.Queue)
	_, hasGroup := view.GroupCreator(a.Group)
	if !hasQueue || !hasGroup || qm.Attachment(a.Queue, a.Group) != nil {
		return checkpointError("group %q is attached to %q twice, or one of them does not exist", a.Group, a.Queue)
	}

	qm.attachments.put(a)
	return nil
}

func (qm *queueMachine) readGroupHistory(_ *restorer, c *codec.Cursor) error {
	h := new(groupHistory)
	if !read(c, h.item) {
		return nil
	}

	view := &qm.m.next
	_, exists := view.GroupCreator(h.group)
	inOrder := btree.Append(&qm.attachments.histories, h.group, h)
	if !exists || !inOrder {
		return checkpointError("the history of group %q has no group, or is out of order", h.group)
	}

	return nil
}

// checkQueues checks that every queue has a review if the cluster version has attachments, and none otherwise. Without
// a review, nothing would say for which groups the queue keeps its records.
func (qm *queueMachine) checkQueues() (err error) {
	view := &qm.m.next
	view.Topics("", func(t *Topic) bool {
		_, listed := btree.Get(&qm.attachments.reviews, t.Name)
		if t.Spec.Queue && listed != view.Has(feature.Attachments) {
			err = checkpointError("the list of queues does not fit the queue %q", t.Name)
		}
		return err == nil
	})

	return err
}
