package groupstate

import (
	"github.com/waxwing-mq/waxwing/cluster/state/field"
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

func (r *QueueRight) Fields(f *codec.Fields) {
	codec.Uint(f, &r.Queue)
	f.Bool(&r.Consumes)
	f.Bool(&r.KeepsSubscribers)
}

// QueueRights lists the queues to which the author of a command may attach a group.
type QueueRights struct {
	Seen   uint64 // the index of the state in which the proposer has looked for queues
	Queues []QueueRight
}

func (r *QueueRights) Fields(f *codec.Fields) {
	codec.Uint(f, &r.Seen)
	codec.Packed(f, &r.Queues, queueRightsMax, (*QueueRight).Fields)
}

// CreateAttachedGroup is a CreateGroup that also attaches the group, so that no queue deletes a record in between.
type CreateAttachedGroup struct {
	CreateGroup
	Rights QueueRights
}

func (c *CreateAttachedGroup) Fields(f *codec.Fields) {
	c.CreateGroup.Fields(f)
	c.Rights.Fields(f)
}

// AlterAttachedGroup is an AlterGroup that also attaches the group.
type AlterAttachedGroup struct {
	AlterGroup
	Rights QueueRights
}

func (c *AlterAttachedGroup) Fields(f *codec.Fields) {
	c.AlterGroup.Fields(f)
	c.Rights.Fields(f)
}

// AttachGroup says that an identity joins a group, or commits in it. It creates a Kafka group if necessary.
type AttachGroup struct {
	Group  topic.Name
	ID     topic.GroupID // 0 for a Kafka group
	By     string
	Rights QueueRights
}

func (c *AttachGroup) Fields(f *codec.Fields) {
	codec.Str(f, &c.Group, topic.MaxBytes)
	codec.Uint(f, &c.ID)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
	c.Rights.Fields(f)
}

// DetachGroup ends an attachment. The group keeps its positions.
type DetachGroup struct {
	Queue, Group topic.Name
	By           string
}

func (c *DetachGroup) Fields(f *codec.Fields) {
	codec.Str(f, &c.Queue, topic.MaxBytes)
	codec.Str(f, &c.Group, topic.MaxBytes)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
}

// ReviewQueue attaches the groups that existed before a queue. It changes nothing unless the queue awaits a review.
type ReviewQueue struct {
	Queue  topic.Name
	Seen   uint64 // the index of the state in which the proposer has looked for groups
	Groups []ReviewedGroup
	More   bool // Another command has further groups, so the review goes on.
}

func (c *ReviewQueue) Fields(f *codec.Fields) {
	codec.Str(f, &c.Queue, topic.MaxBytes)
	codec.Uint(f, &c.Seen)
	codec.Packed(f, &c.Groups, ReviewedGroupsMax, (*ReviewedGroup).Fields)
	f.Bool(&c.More)
}

// ReviewedGroup is a group to attach, because one of its users has a right on the queue.
type ReviewedGroup struct {
	Group       topic.Name
	By          string // that user
	Subscribers bool   // as in Attachment
	Lasting     bool   // It is a Kafka group, and one of its users has the right consume or manage.
}

func (g *ReviewedGroup) Fields(f *codec.Fields) {
	codec.Str(f, &g.Group, topic.MaxBytes)
	codec.Str(f, &g.By, field.PrincipalBytesMax)
	f.Bool(&g.Subscribers)
	f.Bool(&g.Lasting)
}
