package state

import (
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Limits of the lists in one command.
const (
	queueRightsMax    = 400_000 // the most topics that a cluster can have
	ReviewedGroupsMax = 100
)

// QueueRight says that an identity has a right on a queue.
type QueueRight struct {
	Queue topic.Incarnation

	// Consumes says that the identity has the right consume or manage. Otherwise it has only subscribe, which is enough
	// for a Kafka group.
	Consumes bool

	// KeepsSubscribers says that the identity acts as the manager of the queue. Any other consumer clears
	// Attachment.Subscribers.
	KeepsSubscribers bool
}

func (r *QueueRight) fields(f *codec.Fields) {
	codec.Uint(f, &r.Queue)
	f.Bool(&r.Consumes)
	f.Bool(&r.KeepsSubscribers)
}

// QueueRights lists the queues to which the author of a command may attach a group.
type QueueRights struct {
	Seen   uint64 // the index of the state in which the proposer has looked for queues
	Queues []QueueRight
}

func (r *QueueRights) fields(f *codec.Fields) {
	codec.Uint(f, &r.Seen)
	codec.Packed(f, &r.Queues, queueRightsMax, (*QueueRight).fields)
}

// CreateAttachedGroup is a CreateGroup that also attaches the group, so that no queue deletes a record in between.
type CreateAttachedGroup struct {
	CreateGroup
	Rights QueueRights
}

func (c *CreateAttachedGroup) fields(f *codec.Fields) {
	c.CreateGroup.fields(f)
	c.Rights.fields(f)
}

// AlterAttachedGroup is an AlterGroup that also attaches the group.
type AlterAttachedGroup struct {
	AlterGroup
	Rights QueueRights
}

func (c *AlterAttachedGroup) fields(f *codec.Fields) {
	c.AlterGroup.fields(f)
	c.Rights.fields(f)
}

// AttachGroup says that an identity joins a group, or commits in it. It creates a Kafka group if necessary.
type AttachGroup struct {
	Group  topic.Name
	ID     GroupID // 0 for a Kafka group
	By     string
	Rights QueueRights
}

func (c *AttachGroup) fields(f *codec.Fields) {
	codec.Str(f, &c.Group, topic.MaxBytes)
	codec.Uint(f, &c.ID)
	codec.Str(f, &c.By, principalBytesMax)
	c.Rights.fields(f)
}

// DetachGroup ends an attachment. The group keeps its positions.
type DetachGroup struct {
	Queue, Group topic.Name
	By           string
}

func (c *DetachGroup) fields(f *codec.Fields) {
	codec.Str(f, &c.Queue, topic.MaxBytes)
	codec.Str(f, &c.Group, topic.MaxBytes)
	codec.Str(f, &c.By, principalBytesMax)
}

// ReviewQueue attaches the groups that existed before a queue. It changes nothing unless the queue awaits a review.
type ReviewQueue struct {
	Queue  topic.Name
	Seen   uint64 // the index of the state in which the proposer has looked for groups
	Groups []ReviewedGroup
	More   bool // Another command has further groups, so the review goes on.
}

func (c *ReviewQueue) fields(f *codec.Fields) {
	codec.Str(f, &c.Queue, topic.MaxBytes)
	codec.Uint(f, &c.Seen)
	codec.Packed(f, &c.Groups, ReviewedGroupsMax, (*ReviewedGroup).fields)
	f.Bool(&c.More)
}

// ReviewedGroup is a group to attach, because one of its users has a right on the queue.
type ReviewedGroup struct {
	Group       topic.Name
	By          string // that user
	Subscribers bool   // as in Attachment
	Lasting     bool   // It is a Kafka group, and one of its users has the right consume or manage.
}

func (g *ReviewedGroup) fields(f *codec.Fields) {
	codec.Str(f, &g.Group, topic.MaxBytes)
	codec.Str(f, &g.By, principalBytesMax)
	f.Bool(&g.Subscribers)
	f.Bool(&g.Lasting)
}
