package kafkasession

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/broker/audit"
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// OutsideCommits remembers the last commit that a connection has made without being a member of the group; see
// AuditMoves. The zero value is ready to use.
type OutsideCommits struct {
	group topic.Name
	last  time.Time
}

// outsidePause is the longest time between two commits that count as the progress of one consumer.
const outsidePause = time.Minute

// AuditMoves runs a commit from outside the group, and audits the offsets that it moves. Consumers that assign
// partitions to themselves commit like this all the time. So while a connection keeps moving forward, only its first
// move is audited.
func (g *Group) AuditMoves(offsets []groupstate.CommittedOffset, before *OutsideCommits, commit func() error) error {
	stored, _ := g.Stored()
	continues := before.group == g.name && time.Since(before.last) <= outsidePause

	var moves []groupstate.CommittedOffset
	back := false
	for _, o := range offsets {
		if old, ok := stored.Offset(o.Partition); !ok || old.Offset != o.Offset {
			moves = append(moves, o)
			back = back || ok && o.Offset < old.Offset
		}
	}

	audited := len(moves) > 0 && (back || !continues)
	err := commit()
	if audited {
		g.auditChange(session.Consuming, "OffsetCommit", g.describeMoves(stored, moves, true), err)
	}
	if err == nil && (audited || continues) {
		*before = OutsideCommits{g.name, time.Now()}
	}
	return err
}

// DeleteOffsets removes the offsets in partitions that VisiblePartitions has returned.
func (g *Group) DeleteOffsets(ids []topic.PartitionID) (err error) {
	stored, _ := g.Stored()
	var old []groupstate.CommittedOffset
	slices.Sort(ids)
	for _, id := range slices.Compact(ids) {
		if _, ok := stored.Offset(id); ok {
			old = append(old, groupstate.CommittedOffset{Partition: id})
		}
	}

	if len(old) == 0 {
		return nil
	}
	if len(old) > field.PositionsMax {
		return apierror.Invalid("one request can delete %d offsets; delete fewer at a time", field.PositionsMax)
	}
	if fail := g.caller.MayChange(); fail != nil {
		return fail
	}

	// Deleting an offset in a queue moves the group as a reset does, and needs the same right.
	for name := range g.topicsOf(old) {
		if fail := g.caller.RequireOnQueue(name, g.name); fail != nil {
			return fail
		}
	}

	cmd := state.Encode(&groupstate.DeleteOffsets{Group: g.name, Offsets: old, By: string(g.caller.Peer.Principal)})
	if _, _, fail := g.caller.Do(g.version, cmd); fail != nil {
		err = fail
	}
	g.auditChange(session.ManagingGroup, "OffsetDelete", g.describeMoves(stored, old, false), err)
	return err
}

// describeMoves lists as many partitions as a line of the audit log has room for.
func (g *Group) describeMoves(stored *groupstate.KafkaGroup, moves []groupstate.CommittedOffset,
	withTarget bool) string {
	var text strings.Builder
	view := g.caller.Node.Replica.View()
	for i, o := range moves {
		if text.Len() > audit.ValueBytesMax-2*topic.MaxBytes {
			fmt.Fprintf(&text, ", and %d more", len(moves)-i)
			break
		}

		p, _ := view.Partition(o.Partition)
		fmt.Fprintf(&text, ", %s/%d", p.Topic, p.Index)
		if old, ok := stored.Offset(o.Partition); ok {
			fmt.Fprintf(&text, " from %d", old.Offset)
		}
		if withTarget {
			fmt.Fprintf(&text, " to %d", o.Offset)
		}
	}

	return strings.TrimPrefix(text.String(), ", ")
}
