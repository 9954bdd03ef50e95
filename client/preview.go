package client

import (
	"context"

	"github.com/waxwing-mq/waxwing/client/internal/rpc"
	"github.com/waxwing-mq/waxwing/protocol"
)

// TopicLoss says what Topics.Delete or Topics.Purge would delete.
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

func (t *Topics) preview(ctx context.Context, op string, m *protocol.TopicPreview) (TopicLoss, error) {
	return rpc.Value(rpc.Call[*protocol.TopicLoss](ctx, caller{t.c}, op, m.Name, rpc.Again, m))
}

// IfIncarnation returns a Topics whose Delete and Purge fail with ErrRecreated unless the topic has this incarnation.
// Use it to spare a topic that has taken the name since a preview. 0 stands for any incarnation.
func (t *Topics) IfIncarnation(incarnation uint64) *Topics {
	return &Topics{c: t.c, local: t.local, incarnation: incarnation}
}
