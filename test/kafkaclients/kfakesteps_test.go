package clients

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/test/recordbatchtest"
)

// request makes a request from JSON with the names of kmsg, in which ' stands for ".
func (s *side) request(key kmsg.Key, format string, args ...any) kmsg.Request {
	q := key.Request()
	d := json.NewDecoder(strings.NewReader(strings.ReplaceAll("{"+fmt.Sprintf(format, args...)+"}", "'", `"`)))
	if d.DisallowUnknownFields(); d.Decode(q) != nil {
		s.Fatalf("%s has no %s", key.Name(), format)
	}
	return q
}

func (s *side) ask(step string, key kmsg.Key, format string, args ...any) {
	s.step(key.Name()+" "+step, s.request(key, format, args...))
}

// converse goes through the life of a topic and a group, and leaves nothing behind.
func (s *side) converse() {
	s.broker = s.send(&kmsg.MetadataRequest{}).(*kmsg.MetadataResponse).Brokers[0].NodeID
	s.manageTopics()
	s.writeAndRead()
	if s.version > 0 { // without a rebalance timeout, kfake removes a member at once
		s.consumeInGroup()
	}
	s.ask("twice", kmsg.DeleteTopics, `'TopicNames':['x','x'], 'Topics':[{'Topic':'x'},{'Topic':'x'}]`)
	s.ask("all", kmsg.DeleteTopics, `'TopicNames':['t','table','placed','missing'],
		'Topics':[{'Topic':'t'},{'Topic':'table'},{'Topic':'placed'},{'Topic':'missing'}]`)
	s.ask("deleted", kmsg.Metadata, ``)
}

func (s *side) manageTopics() {
	const plain = `'NumPartitions':2, 'ReplicationFactor':1`
	const placed = `'NumPartitions':-1, 'ReplicationFactor':-1, 'ReplicaAssignment':[{'Replicas':[%d]}]`
	s.ask("", kmsg.DescribeCluster, ``)
	s.ask("new", kmsg.CreateTopics, `'TimeoutMillis':9000, 'Topics':[
		{'Topic':'t', %[1]s, 'Configs':[{'Name':'retention.ms', 'Value':'-1'},{'Name':'max.message.bytes', 'Value':'500'}]},
		{'Topic':'table', %[1]s, 'Configs':[{'Name':'cleanup.policy', 'Value':'compact'}]},
		{'Topic':'placed', %s}]`, plain, fmt.Sprintf(placed, s.broker))
	s.ask("wrong", kmsg.CreateTopics, `'Topics':[{'Topic':'t', %s},
		{'Topic':'empty', 'ReplicationFactor':1}, {'Topic':'copies', 'NumPartitions':1, 'ReplicationFactor':2},
		{'Topic':'both', %[1]s, 'ReplicaAssignment':[{'Replicas':[%d]}]}]`, plain, s.broker)
	s.ask("twice", kmsg.CreateTopics, `'Topics':[{'Topic':'twice', %s}, {'Topic':'twice', %[1]s}]`, plain)
	if s.version > 0 {
		s.ask("dry", kmsg.CreateTopics, `'ValidateOnly':true, 'Topics':[{'Topic':'dry', %s}]`, plain)
	}
	s.ask("more", kmsg.CreatePartitions, `'Topics':[{'Topic':'t', 'Count':3}, {'Topic':'missing', 'Count':2},
		{'Topic':'table', 'Count':1}]`)
	s.ask("twice", kmsg.CreatePartitions, `'Topics':[{'Topic':'t', 'Count':4}, {'Topic':'t', 'Count':5}]`)
	s.ask("dry", kmsg.CreatePartitions, `'ValidateOnly':true, 'Topics':[{'Topic':'t', 'Count':9}]`)
	if s.version > 0 { // before, an empty list stands for all topics, which kfake does not know
		s.ask("all", kmsg.Metadata, `'IncludeTopicAuthorizedOperations':true`)
		s.ask("none", kmsg.Metadata, `'Topics':[]`)
	}
	if s.version >= 4 { // before, kfake creates missing topics
		s.ask("named", kmsg.Metadata, `'Topics':[{'Topic':'t'}, {'Topic':'missing'}]`)
	}

	describe := func(step string) {
		s.ask(step, kmsg.DescribeConfigs, `'IncludeSynonyms':true,
			'Resources':[{'ResourceType':'topic', 'ResourceName':'missing'},
			{'ResourceType':'topic', 'ResourceName':'table', 'ConfigNames':['cleanup.policy', 'delete.retention.ms',
			'retention.bytes', 'max.message.bytes', 'compression.type', 'message.timestamp.type', 'unknown']}]`)
	}
	const table = `'Resources':[{'ResourceType':'topic', 'ResourceName':'missing'},
		{'ResourceType':'topic', 'ResourceName':'table', 'Configs':[%s]}]`
	describe("new")
	s.ask("append", kmsg.IncrementalAlterConfigs, table, `{'Name':'cleanup.policy', 'Op':'append', 'Value':'delete'},
		{'Name':'delete.retention.ms', 'Value':'0'}, {'Name':'compression.type', 'Value':'lz4'}`)
	describe("appended")
	s.ask("subtract", kmsg.IncrementalAlterConfigs, table, `{'Name':'cleanup.policy', 'Op':'subtract', 'Value':'compact'},
		{'Name':'compression.type', 'Op':'delete'}`)
	s.ask("dry", kmsg.IncrementalAlterConfigs, `'ValidateOnly':true, `+table,
		`{'Name':'delete.retention.ms', 'Op':'delete'}`)
	describe("subtracted")
	s.ask("", kmsg.AlterConfigs, table, `{'Name':'retention.bytes', 'Value':'5'}`)
	describe("replaced")

	s.ask("", kmsg.ElectLeaders, `'Topics':[{'Topic':'t', 'Partitions':[0, 9]}, {'Topic':'missing', 'Partitions':[0]}]`)
	s.ask("", kmsg.AlterPartitionAssignments, `'Topics':[{'Topic':'t',
		'Partitions':[{'Replicas':[%d]}, {'Partition':1}, {'Partition':9}]}]`, s.broker)
	s.ask("", kmsg.ListPartitionReassignments, ``)
	s.ask("", kmsg.DescribeLogDirs, `'Topics':[{'Topic':'t', 'Partitions':[0, 1]}]`)
}

func (s *side) writeAndRead() {
	const timeMs = 1_700_000_000_000
	produce := func(step, topic string, partition int32, b kmsg.RecordBatch, records ...kmsg.Record) {
		b.FirstTimestamp, b.MaxTimestamp, b.PartitionLeaderEpoch = timeMs, timeMs, -1
		s.step("Produce "+step, &kmsg.ProduceRequest{Acks: -1, TimeoutMillis: 9000, Topics: []kmsg.ProduceRequestTopic{{
			Topic: topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: partition,
				Records: recordbatchtest.Encode(b, nil, records...)}}}}})
	}
	plain := kmsg.RecordBatch{ProducerID: -1, ProducerEpoch: -1, FirstSequence: -1}
	one := kmsg.Record{Key: []byte("k"), Value: []byte("v"), Headers: []kmsg.Header{{Key: "h", Value: []byte("1")}}}
	produce("first", "t", 0, plain, one, kmsg.Record{Key: []byte("k")})
	produce("second", "t", 0, plain, one)
	produce("no partition", "t", 9, plain, one)
	produce("no topic", "missing", 0, plain, one)
	produce("large", "t", 0, plain, kmsg.Record{Value: make([]byte, 500)})
	id := s.send(kmsg.NewPtrInitProducerIDRequest()).(*kmsg.InitProducerIDResponse).ProducerID
	produce("idempotent", "t", 1, kmsg.RecordBatch{ProducerID: id}, one)
	produce("repeated", "t", 1, kmsg.RecordBatch{ProducerID: id}, one)
	produce("out of order", "t", 1, kmsg.RecordBatch{ProducerID: id, FirstSequence: 5}, one)

	read := func(step string, offset int) {
		const part = `'CurrentLeaderEpoch':-1, 'LastFetchedEpoch':-1, 'PartitionMaxBytes':9999`
		s.ask(step, kmsg.Fetch, `'ReplicaID':-1, 'Topics':[{'Topic':'t', 'Partitions':[{%s, 'FetchOffset':%d},
			{%[1]s, 'Partition':1, 'FetchOffset':9}, {%[1]s, 'Partition':2}, {%[1]s, 'Partition':9}]},
			{'Topic':'missing', 'Partitions':[{%[1]s}]}]`, part, offset)
		for _, ms := range []int64{-1, -2, timeMs, timeMs + 1} {
			s.ask(fmt.Sprint(step, " ", ms), kmsg.ListOffsets, `'ReplicaID':-1, 'Topics':[{'Topic':'t',
				'Partitions':[{%s}, {%[1]s, 'Partition':2}, {%[1]s, 'Partition':9}]},
				{'Topic':'missing', 'Partitions':[{%[1]s}]}]`,
				fmt.Sprint(`'CurrentLeaderEpoch':-1, 'MaxNumOffsets':1, 'Timestamp':`, ms))
		}
	}
	read("all", 0)
	s.ask("", kmsg.DeleteRecords, `'Topics':[{'Topic':'missing', 'Partitions':[{}]}, {'Topic':'t',
		'Partitions':[{'Offset':2}, {'Partition':1, 'Offset':9}, {'Partition':2, 'Offset':-1}, {'Partition':9}]}]`)
	read("deleted", 1)
	read("rest", 2)
	produce("after deletion", "t", 0, plain, one)
}

func (s *side) consumeInGroup() {
	s.ask("", kmsg.FindCoordinator, `'CoordinatorKey':'g', 'CoordinatorKeys':['g']`)
	join := &kmsg.JoinGroupRequest{Group: "g", SessionTimeoutMillis: 300_000, RebalanceTimeoutMillis: 300_000,
		ProtocolType: "consumer", Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range",
			Metadata: (&kmsg.ConsumerMemberMetadata{Topics: []string{"t"}}).AppendTo(nil)}}}
	var joined *kmsg.JoinGroupResponse
	for try := 0; try == 0 || try == 1 && joined.ErrorCode != 0; try++ { // later versions first get their id
		joined = s.send(join).(*kmsg.JoinGroupResponse)
		s.member, join.MemberID = joined.MemberID, joined.MemberID
		s.note(fmt.Sprint("JoinGroup ", try), reflect.ValueOf(joined))
	}
	assigned := kmsg.ConsumerMemberAssignment{Topics: []kmsg.ConsumerMemberAssignmentTopic{
		{Topic: "t", Partitions: []int32{0}}}}
	s.step("SyncGroup", &kmsg.SyncGroupRequest{Group: "g", Generation: joined.Generation, MemberID: s.member,
		ProtocolType: new("consumer"), Protocol: new("range"),
		GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{{MemberID: s.member,
			MemberAssignment: assigned.AppendTo(nil)}}})
	const member = `'Group':'g', 'MemberID':%q, 'Generation':%d`
	s.ask("", kmsg.Heartbeat, member, s.member, joined.Generation)
	s.ask("old", kmsg.Heartbeat, member, s.member, joined.Generation+1)
	s.ask("stranger", kmsg.Heartbeat, member, "stranger", joined.Generation)
	s.ask("", kmsg.OffsetCommit, member+`, 'Topics':[{'Topic':'t',
		'Partitions':[{'Offset':3, 'LeaderEpoch':-1, 'Metadata':'m'}]}]`, s.member, joined.Generation)
	const asked = `'Group':'g', 'Topics':[{'Topic':'t', 'Partitions':[0, 1]}]`
	s.ask("", kmsg.OffsetFetch, `%s, 'Groups':[{%[1]s}]`, asked)
	s.ask("stable", kmsg.DescribeGroups, `'Groups':['g', 'missing'], 'IncludeAuthorizedOperations':true`)
	s.ask("stable", kmsg.ListGroups, ``)
	s.ask("stable", kmsg.DeleteGroups, `'Groups':['g', 'missing']`)
	s.ask("", kmsg.LeaveGroup, `'Group':'g', 'MemberID':%q, 'Members':[{'MemberID':%[1]q}]`, s.member)
	s.ask("", kmsg.OffsetDelete, `'Group':'g', 'Topics':[{'Topic':'t', 'Partitions':[{'Partition':1}]}]`)
	s.ask("empty", kmsg.DescribeGroups, `'Groups':['g']`)
	s.ask("empty", kmsg.DeleteGroups, `'Groups':['g']`)
	s.ask("deleted", kmsg.OffsetFetch, `%s, 'Groups':[{%[1]s}]`, asked)
}
