package client

import (
	"context"

	"github.com/waxwing-mq/waxwing/client/internal/rpc"
	"github.com/waxwing-mq/waxwing/protocol"
)

// TopicLoss says which records a change of a topic or a group would delete.
//
// For its fields, see [protocol.TopicLoss].
type TopicLoss = protocol.TopicLoss

// PreviewDelete says what Delete would delete now, and changes nothing. It needs the permission "manage", and fails
// with ErrConflict if the topic is protected.
func (t *Topics) PreviewDelete(ctx context.Context, name string) (TopicLoss, error) {
	return t.preview(ctx, "delete topic", &protocol.TopicPreview{Name: name})
}

// PreviewPurge is PreviewDelete for Purge.
func (t *Topics) PreviewPurge(ctx context.Context, name string) (TopicLoss, error) {
	return t.preview(ctx, "purge topic", &protocol.TopicPreview{Name: name, Purge: true})
}

// PreviewAlter is PreviewDelete for Alter. The result has no lines unless the topic would delete records sooner than
// before.
func (t *Topics) PreviewAlter(ctx context.Context, name string, change TopicSpec, reset ...string) (TopicLoss, error) {
	return t.preview(ctx, "alter topic", &protocol.TopicPreview{Name: name, Alter: true, Spec: change, Reset: reset})
}

// PreviewDetach is PreviewDelete for Detach. Brokers before 0.4.0 refuse it as unsupported.
func (t *Topics) PreviewDetach(ctx context.Context, queue, group string) (TopicLoss, error) {
	return t.preview(ctx, "detach a group from", &protocol.TopicPreview{Name: queue, Detach: group})
}

func (t *Topics) preview(ctx context.Context, op string, m *protocol.TopicPreview) (TopicLoss, error) {
	loss, err := rpc.Value(rpc.Call[*protocol.TopicLoss](ctx, caller{t.c}, op, m.Name, rpc.Again, m))

	// A broker without tokens does not say whether records go at once, so any warning may mean that.
	if loss.Confirm == "" {
		loss.Deletes = len(loss.Lines) > 0
	}
	return loss, err
}

// IfIncarnation returns a Topics whose Delete and Purge fail with ErrRecreated unless the topic has this incarnation.
// Use it to spare a topic that has taken the name since a preview. 0 stands for any incarnation.
func (t *Topics) IfIncarnation(incarnation uint64) *Topics {
	return &Topics{c: t.c, local: t.local, incarnation: incarnation, confirm: t.confirm}
}

// Confirmed returns a Topics for the change that a preview describes. Its Purge spares the records that have arrived
// since. Its Delete, Alter and Detach fail with ErrConflict if they would take more than the preview said. It includes
// IfIncarnation, which is all that brokers before 0.4.0 check.
func (t *Topics) Confirmed(preview TopicLoss) *Topics {
	return &Topics{c: t.c, local: t.local, incarnation: preview.Incarnation, confirm: preview.Confirm}
}

// PreviewDelete says what queues would delete after Delete or Prune, and changes nothing. It needs the permission
// "describe", "consume" or "manage" on the group, or "admin", and leaves out the queues that the caller may not see.
// Brokers before 0.4.0 refuse it as unsupported.
func (g *Groups) PreviewDelete(ctx context.Context, name string) (TopicLoss, error) {
	return g.preview(ctx, "delete group", &protocol.GroupPreview{Name: name})
}

// PreviewAlter is PreviewDelete for Alter. It also fails as CheckSettings does.
func (g *Groups) PreviewAlter(ctx context.Context, name string, change GroupSpec, reset ...string) (TopicLoss, error) {
	return g.preview(ctx, "alter group", &protocol.GroupPreview{Name: name, Alter: true, Spec: change, Reset: reset})
}

// CheckSettings fails with ErrInvalid if a new group cannot have these settings, and with ErrConflict if they need a
// later cluster version. It changes nothing, and does not look at the group's topics. Its permissions are those of
// PreviewDelete.
func (g *Groups) CheckSettings(ctx context.Context, name string, spec GroupSpec) error {
	_, err := g.preview(ctx, "create group", &protocol.GroupPreview{Name: name, Create: true, Spec: spec})
	return err
}

func (g *Groups) preview(ctx context.Context, op string, m *protocol.GroupPreview) (TopicLoss, error) {
	return rpc.Value(rpc.Call[*protocol.TopicLoss](ctx, caller{g.c}, op, m.Name, rpc.Again, m))
}

// Confirmed returns a Groups for the change that a preview describes. Its Delete, Prune and Alter fail with ErrConflict
// if they would take more than the preview said, or if the group was created again.
func (g *Groups) Confirmed(preview TopicLoss) *Groups {
	return &Groups{c: g.c, local: g.local, confirm: preview.Confirm}
}
