package admin

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Calls returns this package's rows of the table.
func Calls() []api.Call {
	return []api.Call{
		{Key: kmsg.Metadata, Keeps: apierror.KeepsChange, Max: 12, Right: session.Describing, Handler: api.Handle(metadata)},
		{Key: kmsg.CreateTopics, Keeps: apierror.KeepsChange, Max: 7, Right: session.Managing,
			Handler: api.Handle(createTopics)},
		{Key: kmsg.DeleteTopics, Keeps: apierror.KeepsChange, Max: 6, Right: session.Managing,
			Handler: api.Handle(deleteTopics)},
		{Key: kmsg.CreatePartitions, Keeps: apierror.KeepsChange, Max: 3, Right: session.Managing,
			Handler: api.Handle(createPartitions)},
		{Key: kmsg.DeleteRecords, Keeps: apierror.KeepsChange, Max: 2, Right: session.Managing,
			Handler: api.Handle(deleteRecords)},
		{Key: kmsg.DescribeConfigs, Keeps: apierror.KeepsMemory, Max: 4, Right: session.Describing,
			Handler: api.Handle(describeConfigs)},
		{Key: kmsg.AlterConfigs, Keeps: apierror.KeepsChange, Max: 2, Right: session.Managing,
			Handler: api.Handle(replaceConfigs)},
		{Key: kmsg.IncrementalAlterConfigs, Keeps: apierror.KeepsChange, Max: 1, Right: session.Managing,
			Handler: api.Handle(alterConfigs)},
		{Key: kmsg.ElectLeaders, Keeps: apierror.KeepsMemory, Max: 2, Right: session.Describing,
			Handler: api.Handle(electLeaders)},
		{Key: kmsg.AlterPartitionAssignments, Keeps: apierror.KeepsChange, Right: session.Managing,
			Handler: api.Handle(reassign)},
		{Key: kmsg.ListPartitionReassignments, Keeps: apierror.KeepsMemory, Handler: api.Handle(listReassignments)},
		{Key: kmsg.DescribeLogDirs, Keeps: apierror.KeepsMemory, Max: 4, Handler: api.Handle(describeLogDirs)},
		{Key: kmsg.DescribeCluster, Keeps: apierror.KeepsMemory, Max: 1, Handler: api.Handle(describeCluster)},
		{Key: kmsg.DescribeQuorum, Keeps: apierror.KeepsMemory, Max: 1, Handler: api.Handle(describeQuorum)},
		{Key: kmsg.DescribeACLs, Keeps: apierror.KeepsMemory, Max: 3, Handler: api.Handle(describeACLs)},
		{Key: kmsg.CreateACLs, Keeps: apierror.KeepsMemory, Max: 3, Handler: api.Handle(createACLs)},
		{Key: kmsg.DeleteACLs, Keeps: apierror.KeepsMemory, Max: 3, Handler: api.Handle(deleteACLs)},
	}
}

func outcome(err error) (int16, *string) { return codeOf(err), api.Text(err) }

// codeOf is api.Code for admin clients. Temporary errors become a timeout, which those clients understand as "it may or
// may not have happened".
func codeOf(err error) int16 {
	if api.Temporary(err) {
		return api.RequestTimedOut
	}

	// The requests of this package conflict only with the protection of a topic, or with its restore.
	if fail := apierror.As(err); fail != nil && fail.Code() == protocol.CodeConflict {
		return api.PolicyViolation
	}

	return api.Code(err)
}
