package client

import (
	"context"
	"iter"

	"github.com/waxwing-mq/waxwing/client/internal/rpc"
	"github.com/waxwing-mq/waxwing/protocol"
)

// TopicSpec holds the settings of a topic. A zero value stands for the default: one partition, whose records are kept
// for ever.
//
// For its fields, see [protocol.TopicSpec].
type TopicSpec = protocol.TopicSpec

// PartitionInfo is the range of one partition: its records have offsets from Low up
// to, not including, Next.
//
// For its fields, see [protocol.PartitionInfo].
type PartitionInfo = protocol.PartitionInfo

// TopicInfo describes a topic.
//
// For its fields, see [protocol.TopicInfo].
type TopicInfo = protocol.TopicInfo

// Topics manages topics. Get it from Client.Topics.
type Topics struct {
	c           *Client
	local       bool
	incarnation uint64 // see IfIncarnation
	confirm     string // see Confirmed
}

// Topics returns the part of the client that manages topics.
func (c *Client) Topics() *Topics { return &Topics{c: c} }

// Local returns a Topics whose Get and List read the state of the connected node. That may lag behind the leader, but
// includes this client's own changes and what Get has returned to it. By default they show all changes and records that
// were acknowledged to any client before the call. That costs a round trip to the leader and from there to a majority;
// without a majority the error is ErrNoQuorum.
func (t *Topics) Local() *Topics {
	return &Topics{c: t.c, local: true, incarnation: t.incarnation, confirm: t.confirm}
}

// Create creates a topic. If it exists, the error is ErrExists.
func (t *Topics) Create(ctx context.Context, name string, spec TopicSpec) (TopicInfo, error) {
	info, _, err := t.call(ctx, "create topic", name, rpc.Once, &protocol.TopicCreate{Name: name, Spec: spec})
	return info, err
}

// CreateIfMissing creates a topic unless it exists, and says whether it did. It never changes an existing topic. If
// spec sets Queue or Compact and the existing topic does not, the error is ErrExists. All other settings may differ.
func (t *Topics) CreateIfMissing(ctx context.Context, name string, spec TopicSpec) (TopicInfo, bool, error) {
	return t.call(ctx, "create topic", name, rpc.Again, &protocol.TopicCreate{Name: name, Spec: spec, IfNotExists: true})
}

// Get describes one topic; see Local.
func (t *Topics) Get(ctx context.Context, name string) (TopicInfo, error) {
	info, _, err := t.call(ctx, "get topic", name, rpc.Again, &protocol.TopicGet{Name: name, After: t.c.after(t.local)})
	return info, err
}

// List iterates over the topics that match the pattern and that the caller may see, in name order, a page at a time.
// The pattern ">" matches all. An error ends the iteration.
func (t *Topics) List(ctx context.Context, pattern string) iter.Seq2[TopicInfo, error] {
	return rpc.Pages(func(from *string) ([]TopicInfo, bool, error) {
		page, err := rpc.Call[*protocol.Topics](ctx, caller{t.c}, "list topics", pattern, rpc.Again,
			&protocol.TopicList{Pattern: pattern, From: *from, After: t.c.after(t.local)})
		if err != nil || len(page.Topics) == 0 {
			return nil, false, err
		}
		*from = page.Topics[len(page.Topics)-1].Name
		return page.Topics, page.More, nil
	})
}

// Alter changes the settings that are not zero in spec, and returns the topic as it is then. To give a setting its
// default again, name it in reset, as in the HTTPS API:
//
//	Alter(ctx, "orders", TopicSpec{MaxAge: time.Hour}, "max_bytes") // an hour, and no limit on bytes
func (t *Topics) Alter(ctx context.Context, name string, spec TopicSpec, reset ...string) (TopicInfo, error) {
	info, _, err := t.call(ctx, "alter topic", name, rpc.Again,
		&protocol.TopicAlter{Name: name, Spec: spec, Reset: reset, Confirm: t.confirm})
	return info, err
}

// TopicCheck describes a call of Topics.Create or Topics.Alter that is not made yet.
//
// For its fields, see [protocol.TopicCheck].
type TopicCheck = protocol.TopicCheck

// Check fails as Create would, or as Alter would if the topic exists. It changes nothing, and needs any permission on
// the topic, or "admin".
func (t *Topics) Check(ctx context.Context, check TopicCheck) error {
	_, err := rpc.Call[*protocol.OK](ctx, caller{t.c}, "check topic", check.Name, rpc.Again, &check)
	return err
}

// Purge deletes all records that were acknowledged before the call, and returns the topic as it is then. Offsets are
// not used again. As after retention, subscribers that are behind get a gap, and groups count records as lost.
// It needs the permission "manage".
func (t *Topics) Purge(ctx context.Context, name string) (TopicInfo, error) {
	info, _, err := t.call(ctx, "purge topic", name, rpc.Once,
		&protocol.TopicPurge{Name: name, Incarnation: t.incarnation, Confirm: t.confirm})
	return info, err
}

// Unprotect lifts the protection of a topic (TopicSpec.Protected), and returns the topic as it is then. It succeeds if
// the topic is not protected. It needs the permission "manage" and cluster version 2, and is written to the audit log.
func (t *Topics) Unprotect(ctx context.Context, name string) (TopicInfo, error) {
	info, _, err := t.call(ctx, "unprotect topic", name, rpc.Once, &protocol.TopicUnprotect{Name: name})
	return info, err
}

// Detach makes a queue stop keeping records for a group, so the group may lose those that it has not settled. The group
// is attached again when an identity with a permission on the queue joins or alters it. Detach needs the permission
// "manage" on the queue, and cluster version 2. It fails with ErrNotFound if the group is not attached.
func (t *Topics) Detach(ctx context.Context, queue, group string) error {
	return rpc.Change(ctx, caller{t.c}, "detach a group from", queue, rpc.Once,
		&protocol.TopicDetach{Name: queue, Group: group, Confirm: t.confirm})
}

// call sends a request that is answered with a topic, and reports whether the topic is new.
func (t *Topics) call(ctx context.Context, op, name string, r rpc.Repeat, m protocol.Message) (TopicInfo, bool, error) {
	answer, err := rpc.Call[*protocol.Topic](ctx, caller{t.c}, op, name, r, m)
	if err != nil {
		return TopicInfo{}, false, err
	}
	return answer.Info, answer.Created, nil
}

// Delete removes a topic and its records.
func (t *Topics) Delete(ctx context.Context, name string) error {
	return rpc.Change(ctx, caller{t.c}, "delete topic", name, rpc.Once,
		&protocol.TopicDelete{Name: name, Incarnation: t.incarnation, Confirm: t.confirm})
}
