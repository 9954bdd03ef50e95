package client

import (
	"cmp"
	"context"
	"errors"
	"iter"

	"github.com/waxwing-mq/waxwing/client/internal/rpc"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
)

// GroupSpec holds the settings of a consumer group. Topics is required.
//
// For its fields, see [protocol.GroupSpec].
type GroupSpec = protocol.GroupSpec

// HeaderFilter is a header that a record must have to be delivered.
//
// For its fields, see [protocol.HeaderFilter].
type HeaderFilter = protocol.HeaderFilter

// OrderKey as GroupSpec.Order delivers the records of one key to one member at a time and in order, including
// redeliveries.
const OrderKey = protocol.OrderKey

// GroupPosition is the position of a group in a partition.
//
// For its fields, see [protocol.GroupPosition].
type GroupPosition = protocol.GroupPosition

// GroupInfo describes a group. Lists leave out the positions, and only Get and ListWithLag set Lag and Members.
// Members.Known is false if a local Get could not ask the leader.
//
// For its fields, see [protocol.GroupInfo].
type GroupInfo = protocol.GroupInfo

// GroupMember is a member of a group.
//
// For its fields, see [protocol.GroupMember].
type GroupMember = protocol.GroupMember

// GroupTrouble is a health issue of a group.
//
// For its fields, see [protocol.GroupTrouble].
type GroupTrouble = protocol.GroupTrouble

// Groups manages consumer groups. Get it from Client.Groups.
type Groups struct {
	c       *Client
	local   bool
	confirm string // see Confirmed
}

// Groups returns the part of the client that manages consumer groups.
func (c *Client) Groups() *Groups { return &Groups{c: c} }

// Local returns a Groups whose Get, List, DeadRecords and PeekDeadRecords show the state of the connected node; see
// Topics.Local.
func (g *Groups) Local() *Groups { return &Groups{c: g.c, local: true, confirm: g.confirm} }

// Create creates a group. If one with the same settings exists, Create succeeds; with other settings the error is
// ErrExists. from says where the group starts in existing partitions; Start{} is Earliest. It consumes new partitions
// from their first record.
//
// If a topic is missing, the error is ErrNotFound. A pattern may match nothing yet. A queue needs the
// permission consume or manage, or the error is ErrDenied. The group does not get the records that all groups of a
// queue have finished.
func (g *Groups) Create(ctx context.Context, name string, spec GroupSpec, from Start) (GroupInfo, error) {
	info, _, err := g.create(ctx, name, spec, from)
	return info, err
}

func (g *Groups) create(ctx context.Context, name string, spec GroupSpec, from Start) (GroupInfo, bool, error) {
	m := &protocol.GroupCreate{Name: name, Spec: spec}
	m.Start, m.Value = cmp.Or(from, Earliest()).wire()
	return g.call(ctx, "create group", name, m)
}

// CreateIfMissing creates a group unless it exists, and says whether it did. A service can call it at every start, also
// after an operator has altered the group. It needs the permissions of Create and of Get.
//
// It never changes an existing group. The error is ErrExists if that group does not consume all topics in spec, or if
// spec sets an Order or Filters and the group's differ. All other settings may differ.
func (g *Groups) CreateIfMissing(ctx context.Context, name string, spec GroupSpec, from Start) (GroupInfo, bool,
	error) {
	info, created, err := g.create(ctx, name, spec, from)
	if !errors.Is(err, ErrExists) {
		return info, created, err
	}

	info, err = g.Get(ctx, name)
	if err != nil {
		return GroupInfo{}, false, err
	}
	if err := setting.CheckDeclaredGroup(name, &info.GroupSpec, &spec); err != nil {
		return GroupInfo{}, false, &RejectedError{Op: "create group", Resource: name, Code: protocol.CodeExists,
			Text: err.Error()}
	}
	return info, false, nil
}

// call sends a request that is answered with a group, and reports whether the group is new.
func (g *Groups) call(ctx context.Context, op, name string, m protocol.Message) (GroupInfo, bool, error) {
	answer, err := rpc.Call[*protocol.ConsumerGroup](ctx, caller{g.c}, op, name, rpc.Again, m)
	if err != nil {
		return GroupInfo{}, false, err
	}
	return answer.Info, answer.Created, nil
}

// Alter changes the settings that are not zero in spec. To give a setting its default again, name it in reset, such as
// "max_deliver". The changes apply to the members at once. Alter returns the group with its new settings.
func (g *Groups) Alter(ctx context.Context, name string, spec GroupSpec, reset ...string) (GroupInfo, error) {
	info, _, err := g.call(ctx, "alter group", name,
		&protocol.GroupAlter{Name: name, Spec: spec, Reset: reset, Confirm: g.confirm})
	return info, err
}

// Get describes one group, including every change that was acknowledged to any client before the call; but see Local.
func (g *Groups) Get(ctx context.Context, name string) (GroupInfo, error) {
	info, _, err := g.call(ctx, "get group", name, &protocol.GroupGet{Name: name, After: g.c.after(g.local)})
	return info, err
}

// List iterates over the groups that the caller may describe, sorted by name. It loads one page at a time. An error
// ends the iteration.
func (g *Groups) List(ctx context.Context) iter.Seq2[GroupInfo, error] { return g.list(ctx, false) }

// ListWithLag is List, and also sets Lag and counts the Members. For each group that costs the broker as much as Get.
func (g *Groups) ListWithLag(ctx context.Context) iter.Seq2[GroupInfo, error] {
	return g.list(ctx, true)
}

func (g *Groups) list(ctx context.Context, lag bool) iter.Seq2[GroupInfo, error] {
	return rpc.Pages(func(from *string) ([]GroupInfo, bool, error) {
		page, err := rpc.Call[*protocol.ConsumerGroups](ctx, caller{g.c}, "list groups", "", rpc.Again,
			&protocol.GroupList{From: *from, Lag: lag, After: g.c.after(g.local)})
		if err != nil || len(page.Groups) == 0 {
			return nil, false, err
		}
		*from = page.Groups[len(page.Groups)-1].Name
		return page.Groups, page.More, nil
	})
}

// Pause stops deliveries. Members may still settle the records that they hold.
func (g *Groups) Pause(ctx context.Context, name string) (GroupInfo, error) {
	info, _, err := g.call(ctx, "pause group", name, &protocol.GroupPause{Name: name, Paused: true})
	return info, err
}

// Resume ends a pause.
func (g *Groups) Resume(ctx context.Context, name string) (GroupInfo, error) {
	info, _, err := g.call(ctx, "resume group", name, &protocol.GroupPause{Name: name})
	return info, err
}

// Delete removes a group and its positions.
func (g *Groups) Delete(ctx context.Context, name string) error {
	return rpc.Change(ctx, caller{g.c}, "delete group", name, rpc.Once,
		&protocol.GroupDelete{Name: name, Confirm: g.confirm})
}

// Prune is Delete for a native group that goes together with its topics. Delete those first: `waxwing topic restore`
// then brings the group back with any of them. Before cluster version 2, Prune is the same as Delete.
func (g *Groups) Prune(ctx context.Context, name string) error {
	return rpc.Change(ctx, caller{g.c}, "delete group", name, rpc.Once,
		&protocol.GroupDelete{Name: name, Prune: true, Confirm: g.confirm})
}
