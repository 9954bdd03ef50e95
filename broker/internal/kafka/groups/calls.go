package groups

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
)

// Calls lists the requests of this package.
func Calls() []api.Call {
	consume := session.Consuming
	describe := session.DescribingGroup
	return []api.Call{
		{Key: kmsg.FindCoordinator, Keeps: apierror.KeepsMemory, Max: 4, Right: session.FindingGroup,
			Handler: api.Handle(findCoordinator)},
		{Key: kmsg.JoinGroup, Keeps: apierror.KeepsChange, Max: 9, Right: consume, Handler: api.Handle(joinGroup)},
		{Key: kmsg.SyncGroup, Keeps: apierror.KeepsProgress, Max: 5, Right: consume,
			Handler: api.Handle(syncGroup)},
		{Key: kmsg.Heartbeat, Keeps: apierror.KeepsMemory, Max: 4, Right: consume, Handler: api.Handle(heartbeat)},
		{Key: kmsg.LeaveGroup, Keeps: apierror.KeepsChange, Max: 5, Right: session.LeavingGroup,
			Handler: api.Handle(leaveGroup)},
		{Key: kmsg.OffsetCommit, Keeps: apierror.KeepsChange, Min: 1, Max: 9, Right: consume,
			Handler: api.Handle(offsetCommit)},
		{Key: kmsg.TxnOffsetCommit, Keeps: apierror.KeepsChange, Max: 5, Right: consume,
			Handler: api.Handle(txnOffsetCommit)},
		{Key: kmsg.OffsetFetch, Keeps: apierror.KeepsMemory, Min: 1, Max: 9, Right: describe,
			Handler: api.Handle(offsetFetch)},
		{Key: kmsg.OffsetDelete, Keeps: apierror.KeepsChange, Right: session.ManagingGroup,
			Handler: api.Handle(offsetDelete)},
		{Key: kmsg.DescribeGroups, Keeps: apierror.KeepsMemory, Max: 5, Right: describe,
			Handler: api.Handle(describeGroups)},
		{Key: kmsg.ListGroups, Keeps: apierror.KeepsMemory, Max: 5, Handler: api.Handle(listGroups)},
		{Key: kmsg.DeleteGroups, Keeps: apierror.KeepsChange, Max: 2, Right: session.ManagingGroup,
			Handler: api.Handle(deleteGroups)},
		{Key: kmsg.ConsumerGroupHeartbeat, Keeps: apierror.KeepsChange, Max: 1, Right: consume,
			Handler: api.Handle(consumerGroupHeartbeat)},
		{Key: kmsg.ConsumerGroupDescribe, Keeps: apierror.KeepsMemory, Max: 1, Right: describe,
			Handler: api.Handle(consumerGroupDescribe)},
		{Key: kmsg.ShareGroupHeartbeat, Keeps: apierror.KeepsMemory, Max: 1, Handler: api.Handle(shareGroupHeartbeat)},
	}
}

// text reads a string that may be null.
func text(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}

// nullable is the reverse of text.
func nullable(s string) *string {
	if s == "" {
		return nil
	}
	return &s
}

// distinct removes repeated names, and keeps the order.
func distinct(names []string) []string {
	seen := map[string]bool{}
	return slices.DeleteFunc(names, func(name string) bool {
		again := seen[name]
		seen[name] = true
		return again
	})
}
