package kafka

import (
	"github.com/twmb/franz-go/pkg/kmsg"
)

var (
	topicPartitions = structs(text, array(fixed(4)))
	acl             = []field{fixed(1), text, since(1, fixed(1)), text, text, fixed(2)}
)

// layouts has the fields of each request in the supported versions, for the scanner. A test compares them with kmsg.
var layouts = map[kmsg.Key][]field{
	kmsg.Produce: {since(3, text), fixed(6), structs(text, structs(fixed(4), blob))},
	kmsg.Fetch: {fixed(17), since(7, fixed(8)),
		structs(text, structs(fixed(16), since(5, fixed(8)), since(9, fixed(4)), since(12, fixed(4)))),
		since(7, topicPartitions), since(11, text)},
	kmsg.ListOffsets: {fixed(4), since(2, fixed(1)), structs(text, structs(fixed(12), since(4, fixed(4))))},

	kmsg.OffsetForLeaderEpoch: {since(3, fixed(4)), structs(text, structs(fixed(12)))},

	kmsg.InitProducerID:     {text, fixed(4), since(3, fixed(10))},
	kmsg.AddPartitionsToTxn: {text, fixed(10), topicPartitions},
	kmsg.AddOffsetsToTxn:    {text, fixed(10), text},
	kmsg.EndTxn:             {text, fixed(11)},
	kmsg.TxnOffsetCommit: {text, text, fixed(10), since(3, fixed(4)), since(3, text), since(3, text),
		structs(text, structs(fixed(12), since(2, fixed(4)), text))},
	kmsg.DescribeProducers:    {topicPartitions},
	kmsg.DescribeTransactions: {array(text)},
	kmsg.ListTransactions:     {array(text), array(fixed(8)), since(1, fixed(8))},

	kmsg.OffsetCommit: {text, fixed(4), text, since(7, text), between(2, 4, fixed(8)),
		structs(text, structs(fixed(12), between(1, 1, fixed(8)), since(6, fixed(4)), text))},
	kmsg.OffsetFetch: {between(0, 7, text), between(0, 7, topicPartitions),
		since(8, structs(text, since(9, text), since(9, fixed(4)), topicPartitions)), since(7, fixed(1))},
	kmsg.FindCoordinator: {between(0, 3, text), since(1, fixed(1)), since(4, array(text))},
	kmsg.JoinGroup: {text, fixed(4), since(1, fixed(4)), text, since(5, text), text, structs(text, blob),
		since(8, text)},
	kmsg.Heartbeat:      {text, fixed(4), text, since(3, text)},
	kmsg.LeaveGroup:     {text, between(0, 2, text), since(3, structs(text, text, since(5, text)))},
	kmsg.SyncGroup:      {text, fixed(4), text, since(3, text), since(5, text), since(5, text), structs(text, blob)},
	kmsg.DescribeGroups: {array(text), since(3, fixed(1))},
	kmsg.ListGroups:     {since(4, array(text)), since(5, array(text))},
	kmsg.OffsetDelete:   {text, structs(text, structs(fixed(4)))},
	kmsg.DeleteGroups:   {array(text)},

	kmsg.ConsumerGroupHeartbeat: {text, text, fixed(4), text, text, fixed(4), array(text), since(1, text), text,
		structs(fixed(16), array(fixed(4)))},
	kmsg.ConsumerGroupDescribe: {array(text), fixed(1)},
	kmsg.ShareGroupHeartbeat:   {text, text, fixed(4), text, array(text)},

	kmsg.ApiVersions: {since(3, text), since(3, text)},
	kmsg.Metadata: {structs(since(10, fixed(16)), text), since(4, fixed(1)), between(8, 10, fixed(1)),
		since(8, fixed(1))},
	kmsg.CreateTopics: {structs(text, fixed(6), structs(fixed(4), array(fixed(4))), structs(text, text)), fixed(4),
		since(1, fixed(1))},
	kmsg.DeleteTopics:            {between(0, 5, array(text)), since(6, structs(text, fixed(16))), fixed(4)},
	kmsg.CreatePartitions:        {structs(text, fixed(4), structs(array(fixed(4)))), fixed(5)},
	kmsg.DescribeConfigs:         {structs(fixed(1), text, array(text)), since(1, fixed(1)), since(3, fixed(1))},
	kmsg.IncrementalAlterConfigs: {structs(fixed(1), text, structs(text, fixed(1), text)), fixed(1)},
	kmsg.DescribeLogDirs:         {topicPartitions},
	kmsg.DescribeCluster:         {fixed(1), since(1, fixed(1))},

	kmsg.DescribeQuorum: {structs(text, structs(fixed(4)))},
	kmsg.DescribeACLs:   acl,
	kmsg.CreateACLs:     {structs(acl...)},
	kmsg.DeleteACLs:     {structs(acl...)},

	kmsg.AlterConfigs:               {structs(fixed(1), text, structs(text, text)), fixed(1)},
	kmsg.DeleteRecords:              {structs(text, structs(fixed(12))), fixed(4)},
	kmsg.ElectLeaders:               {since(1, fixed(1)), topicPartitions, fixed(4)},
	kmsg.AlterPartitionAssignments:  {fixed(4), structs(text, structs(fixed(4), array(fixed(4))))},
	kmsg.ListPartitionReassignments: {fixed(4), topicPartitions},
}
