package groupstate

import (
	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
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
	codec.Str(f, &a.By, field.PrincipalBytesMax)
	a.committerFields(f)
}

// committerFields visits who may commit in a Kafka group, and whose commits empty the queue.
func (a *Attachment) committerFields(f *codec.Fields) {
	f.Bool(&a.Subscribers)
	codec.List(f, &a.consumers, GroupUsersMax, func(f *codec.Fields, h *Holder) { f.Fixed(h[:]) })
}

func (h *groupHistory) item(f *codec.Fields) {
	codec.Str(f, &h.group, topic.MaxBytes)
	codec.List(f, &h.users, GroupUsersMax, field.Principal)
	codec.List(f, &h.topics, field.PositionsMax, field.TopicName)
	codec.List(f, &h.regexes, KafkaMembersMax, kafkaRegexFields)
	codec.List(f, &h.lastMembers, KafkaMembersMax, field.Principal)
	patternChoices(f, &h.choices)
	f.Bool(&h.lasting)
}

// WriteAttachments writes the chunks of queues, attachments, histories and finished jobs.
func (v *GroupView) WriteAttachments(w *checkpoint.Writer) {
	s := &v.attachments
	checkpoint.AddAll(w, checkpoint.Queues, btree.All(&s.reviews), func(r *queueReview) checkpoint.Item { return r.item })
	checkpoint.AddAll(w, checkpoint.Attachments, btree.All(&s.byQueue),
		func(a *Attachment) checkpoint.Item { return a.item })
	checkpoint.AddAll(w, checkpoint.Histories, btree.All(&s.histories),
		func(h *groupHistory) checkpoint.Item { return h.item })
	checkpoint.AddAll(w, checkpoint.Finished, v.finishedRanges, func(r *finishedRange) checkpoint.Item { return r.item })
}

// finishedRange is one range of a partitionJobs.
type finishedRange struct {
	partition topic.PartitionID
	topic.OffsetRange
}

func (r *finishedRange) item(f *codec.Fields) {
	codec.Uint(f, &r.partition)
	field.OffsetRange(&r.OffsetRange, f)
}

func (v *GroupView) finishedRanges(yield func(*finishedRange) bool) {
	for stored := range btree.All(&v.attachments.finished) {
		for _, r := range stored.jobs {
			if !yield(&finishedRange{stored.partition, r}) {
				return
			}
		}
	}
}

// ReadFinished reads an item of the chunks of finished jobs.
func (r *Reader) ReadFinished(c *codec.Cursor) error {
	var next finishedRange
	if !checkpoint.Read(c, next.item) {
		return nil
	}

	part := r.m.parts.Find(next.partition)
	if part == nil || next.IsEmpty() || next.From < part.Low() || next.End > part.Next() {
		return checkpoint.Errorf("partition %d has no records from %d to %d", next.partition, next.From, next.End)
	}

	var inOrder bool
	if last := r.lastFinished; last != nil && last.partition == part.ID() {
		inOrder = last.jobs[len(last.jobs)-1].End < next.From
	} else {
		r.lastFinished = &partitionJobs{partition: part.ID()}
		inOrder = btree.Append(&r.attachments.finished, part.ID(), r.lastFinished)
	}

	if _, isQueue := btree.Get(&r.attachments.reviews, part.Topic()); !isQueue || !inOrder {
		return checkpoint.Errorf("the finished jobs of partition %d are in no queue, or are out of order", part.ID())
	}

	r.lastFinished.jobs = append(r.lastFinished.jobs, next.OffsetRange)
	return nil
}

// ReadQueueReview reads an item of the chunks of queues.
func (r *Reader) ReadQueueReview(c *codec.Cursor) error {
	review := new(queueReview)
	if !checkpoint.Read(c, review.item) {
		return nil
	}

	t, exists := r.Topic(review.queue)
	inOrder := btree.Append(&r.attachments.reviews, review.queue, review)
	if !exists || !t.Spec.Queue || !inOrder {
		return checkpoint.Errorf("%q is no queue, or is out of order", review.queue)
	}

	return nil
}

// ReadAttachment reads an item of the chunks of attachments.
func (r *Reader) ReadAttachment(c *codec.Cursor) error {
	a := new(Attachment)
	if !checkpoint.Read(c, a.item) {
		return nil
	}

	_, hasQueue := btree.Get(&r.attachments.reviews, a.Queue)
	_, hasGroup := r.GroupCreator(a.Group)
	if !hasQueue || !hasGroup || r.Attachment(a.Queue, a.Group) != nil {
		return checkpoint.Errorf("group %q is attached to %q twice, or one of them does not exist", a.Group, a.Queue)
	}

	r.attachments.put(a)
	return nil
}

// ReadGroupHistory reads an item of the chunks of histories.
func (r *Reader) ReadGroupHistory(c *codec.Cursor) error {
	h := new(groupHistory)
	if !checkpoint.Read(c, h.item) {
		return nil
	}

	_, exists := r.GroupCreator(h.group)
	inOrder := btree.Append(&r.attachments.histories, h.group, h)
	if !exists || !inOrder {
		return checkpoint.Errorf("the history of group %q has no group, or is out of order", h.group)
	}

	return nil
}

// checkQueues checks that every queue has a review if the cluster version has attachments, and none otherwise. Without
// a review, nothing would say for which groups the queue keeps its records.
func (r *Reader) checkQueues() (err error) {
	r.Topics("", func(t *topicstate.Topic) bool {
		_, listed := btree.Get(&r.attachments.reviews, t.Name)
		if t.Spec.Queue && listed != r.Has(feature.Attachments) {
			err = checkpoint.Errorf("the list of queues does not fit the queue %q", t.Name)
		}
		return err == nil
	})

	return err
}
