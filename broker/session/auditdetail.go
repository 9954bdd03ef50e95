package session

import (
	"cmp"
	"fmt"

	"github.com/waxwing-mq/waxwing/protocol"
)

// describeChange returns the target and the parameters of an administrative request, for the audit log.
func describeChange(m protocol.Message) (resource, detail string) {
	switch m := m.(type) {
	case *protocol.TopicCreate:
		return m.Name, fmt.Sprintf("%+v", m.Spec)
	case *protocol.TopicAlter:
		return m.Name, fmt.Sprintf("mask %#x %+v", m.Mask, m.Spec)
	case *protocol.TopicDelete:
		return m.Name, ""
	case *protocol.GroupCreate:
		return m.Name, fmt.Sprintf("%+v", m.Spec)
	case *protocol.GroupAlter:
		return m.Name, fmt.Sprintf("mask %#x %+v", m.Mask, m.Spec)
	case *protocol.GroupPause:
		return m.Name, fmt.Sprintf("paused %v", m.Paused)
	case *protocol.GroupDelete:
		return m.Name, ""
	case *protocol.GroupReset:
		return m.Name, fmt.Sprintf("topic %q start %d value %d dry %v", m.Topic, m.Start, m.Value, m.Dry)
	case *protocol.DeadSettle:
		return m.Group, fmt.Sprintf("%s, %d places", deadLetterActions[m.Op], len(m.Items))
	case *protocol.PolicyApply:
		return "policy", fmt.Sprintf("version %d, %d bytes, forced %v", m.Expect+1, len(m.Document), m.Force)
	case *protocol.TokenCreate:
		return m.Identity, fmt.Sprintf("broker %v, hosts %q, valid for %d ms", m.Broker, m.Hosts, m.TTLMs)
	case *protocol.Revoke:
		return m.Entry.Value, fmt.Sprintf("remove %v, issuer %q, reason %q", m.Remove, m.Entry.Issuer, m.Entry.Reason)
	case *protocol.MemberJoin:
		return m.Node, m.Address
	case *protocol.MemberRemove:
		return m.Node, fmt.Sprintf("forced %v", m.Force)
	case *protocol.LeaderTransfer:
		return cmp.Or(m.Node, "any node"), ""
	case *protocol.ClockAccept:
		return "clock", ""
	case *protocol.ScheduleCancel:
		return fmt.Sprint(m.ID), ""
	case *protocol.StorageVerify:
		return fmt.Sprint(m.Segment), ""
	case *protocol.StorageScrub:
		return "segments", fmt.Sprintf("start %v", m.Start)
	case *protocol.SnapshotOpen:
		return "snapshot", ""
	}
	return "", ""
}

var deadLetterActions = map[uint8]string{protocol.DeadReplay: "replay", protocol.DeadPurge: "purge"}
