package api

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/session"
)

// Kafka's authorized operations are sets of bits.
const (
	mayRead     = 1 << kmsg.ACLOperationRead
	mayDelete   = 1 << kmsg.ACLOperationDelete
	mayDescribe = 1 << kmsg.ACLOperationDescribe
	maySee      = mayDescribe | 1<<kmsg.ACLOperationDescribeConfigs
	mayManage   = mayDelete | 1<<kmsg.ACLOperationCreate | 1<<kmsg.ACLOperationAlter | 1<<kmsg.ACLOperationAlterConfigs

	// ClusterOperations is what every caller may do with the cluster. Nobody can change it with Kafka's requests.
	ClusterOperations = maySee | 1<<kmsg.ACLOperationIdempotentWrite
)

// TopicOperations returns what the caller may do with a topic that it may see.
func TopicOperations(c *session.Access, name string) int32 {
	return maySee | bitsIf(c, session.Subscribing, name, mayRead) | bitsIf(c, session.Managing, name, mayManage) |
		bitsIf(c, session.Publishing, name, 1<<kmsg.ACLOperationWrite)
}

// GroupOperations returns what the caller may do with a group that it may see.
func GroupOperations(c *session.Access, name string) int32 {
	return mayDescribe | bitsIf(c, session.Consuming, name, mayRead) | bitsIf(c, session.ManagingGroup, name, mayDelete)
}

func bitsIf(c *session.Access, r session.Right, name string, bits int32) int32 {
	if c.Preview(r, name).Allow {
		return bits
	}
	return 0
}
