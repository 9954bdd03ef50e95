package groupmodel

import (
	"fmt"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/recordbatchtest"
)

// kafkaGroup is a Kafka group that changes its protocol. Members of the consumer protocol stay from one action to the
// next. While there are none, a classic member joins for single actions.
type kafkaGroup struct {
	name      string
	identity  string
	committed map[uint32]int64 // by partition

	consumers  []*kafkaConsumer
	hasCrashed bool        // the session of a crashed member may still last
	owners     kafkaOwners // Guarded by the scenario's mu.
	observer   *coordinatorConn
}

// needs reports whether the group exists, and has not committed a record.
func (k *kafkaGroup) needs(r *record) bool { return k != nil && r.offset >= k.committed[r.partition] }

// kafkaMember is a connection that commits for a group. Outside the group, its generation is -1.
type kafkaMember struct {
	*kafkatest.Client
	group      string
	id         string
	generation int32
}

func (s *scenario) wantNoKafkaError(request string, code int16) {
	if code != 0 {
		s.report(fmt.Errorf("%s: Kafka error %d", request, code))
	}
}

// createKafkaGroup lets a member of either protocol join and leave without a commit. That binds the group to a queue,
// also to one that is created later.
func (s *scenario) createKafkaGroup() {
	identity := pick(s.dice, "admin", "reader")
	s.kafka = &kafkaGroup{name: identity + ".kafka." + s.name, identity: identity, committed: map[uint32]int64{},
		owners: kafkaOwners{current: map[kafkaPartition]*kafkaConsumer{}}, observer: s.newCoordinatorConn("admin")}
	s.logf("create %s", s.kafka.name)

	if s.dice.oneIn(3) {
		s.leaveKafka(s.joinKafka())
		return
	}

	c := s.drawKafkaConsumer()
	s.awaitJoin(c)
	c.leave(leaveEpoch)
}

func (s *scenario) dialKafka() kafkaMember {
	return kafkaMember{Client: kafkatest.Dial(s.t, s.cluster.AwaitLeader(), s.kafka.identity), group: s.kafka.name}
}

func (s *scenario) joinRequest() *kmsg.JoinGroupRequest {
	subscription := kmsg.ConsumerMemberMetadata{Topics: []string{s.topic}}
	return &kmsg.JoinGroupRequest{Version: 3, Group: s.kafka.name,
		SessionTimeoutMillis: 30_000, RebalanceTimeoutMillis: 30_000, ProtocolType: "consumer",
		Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: subscription.AppendTo(nil)}}}
}

// joinKafka joins with the classic protocol, and takes all partitions.
func (s *scenario) joinKafka() kafkaMember {
	m := s.dialKafka()
	joined := kafkatest.Do[*kmsg.JoinGroupResponse](m.Client, s.joinRequest())
	s.wantNoKafkaError("JoinGroup", joined.ErrorCode)
	m.id, m.generation = joined.MemberID, joined.Generation

	all := kmsg.ConsumerMemberAssignmentTopic{Topic: s.topic}
	for partition := range int32(s.spec.Partitions) {
		all.Partitions = append(all.Partitions, partition)
	}
	assignment := kmsg.ConsumerMemberAssignment{Topics: []kmsg.ConsumerMemberAssignmentTopic{all}}
	own := kmsg.SyncGroupRequestGroupAssignment{MemberID: m.id, MemberAssignment: assignment.AppendTo(nil)}
	synced := kafkatest.Do[*kmsg.SyncGroupResponse](m.Client, &kmsg.SyncGroupRequest{Version: 2, Group: m.group,
		Generation: m.generation, MemberID: m.id, GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{own}})
	s.wantNoKafkaError("SyncGroup", synced.ErrorCode)
	return m
}

func (s *scenario) leaveKafka(m kafkaMember) {
	defer m.Conn.Close()
	request := &kmsg.LeaveGroupRequest{Version: 2, Group: m.group, MemberID: m.id}
	s.wantNoKafkaError("LeaveGroup", kafkatest.Do[*kmsg.LeaveGroupResponse](m.Client, request).ErrorCode)
}

func (m kafkaMember) commit(topic string, at place) (code int16) {
	partition := kmsg.OffsetCommitRequestTopicPartition{Partition: int32(at.partition), Offset: at.offset,
		LeaderEpoch: -1}
	request := &kmsg.OffsetCommitRequest{Version: 9, Group: m.group, Generation: m.generation, MemberID: m.id,
		Topics: []kmsg.OffsetCommitRequestTopic{
			{Topic: topic, Partitions: []kmsg.OffsetCommitRequestTopicPartition{partition}},
		}}
	return kafkatest.Do[*kmsg.OffsetCommitResponse](m.Client, request).Topics[0].Partitions[0].ErrorCode
}

// consumeKafka fetches once from each partition, and commits what it got.
func (s *scenario) consumeKafka() {
	if len(s.groups) == 0 { // A queue requires that all groups exist before the first one starts to work.
		return
	}

	for _, c := range s.kafka.consumers {
		s.consumeOwned(c)
	}
	if len(s.kafka.consumers) > 0 || s.kafka.hasCrashed {
		return
	}

	m := s.joinKafka()
	defer s.leaveKafka(m)

	for _, partition := range s.showTopic().Offsets {
		s.consumePartition(m, place{partition.Partition, partition.Low})
	}
}

// consumePartition fetches once from the committed offset, or from the first record if that is later, and commits. In
// a queue, the broker itself must lead it there, because a client would by default go to the end.
func (s *scenario) consumePartition(m kafkaMember, first place) {
	committed := s.kafka.committed[first.partition]
	request := &kmsg.OffsetFetchRequest{Version: 9, Groups: []kmsg.OffsetFetchRequestGroup{{
		Group: m.group, MemberID: &m.id, MemberEpoch: m.generation,
		Topics: []kmsg.OffsetFetchRequestGroupTopic{{Topic: s.topic, Partitions: []int32{int32(first.partition)}}},
	}}}
	answer := kafkatest.Do[*kmsg.OffsetFetchResponse](m.Client, request).Groups[0]
	s.wantNoKafkaError("OffsetFetch", answer.ErrorCode)
	if answer.ErrorCode != 0 {
		return
	}

	from := place{first.partition, max(first.offset, committed)}
	got := answer.Topics[0].Partitions[0].Offset
	if s.spec.Queue {
		firstByNow := s.showTopic().Offsets[first.partition].Low
		if got < from.offset || got > max(firstByNow, committed) {
			s.report(fmt.Errorf("a default is no choice: %s starts at offset %d, want %d", m.id, got, from.offset))
		}
		from.offset = committed // This is where a member is that has not noticed the deletions.
	} else if max(got, 0) != committed {
		s.report(fmt.Errorf("commits last: %s gets %+v, want offset %d", m.id, answer, committed))
	}

	next := s.fetchKafka(m, from)
	if next > from.offset {
		s.logf("%s commits %d@%d", m.group, from.partition, next)
		s.kafka.committed[from.partition] = next
		s.wantNoKafkaError("OffsetCommit", m.commit(s.topic, place{from.partition, next}))
	}
}

// fetchKafka checks that a fetch skips no record, and returns the offset at which the next one begins.
func (s *scenario) fetchKafka(m kafkaMember, from place) int64 {
	partition := kmsg.NewFetchRequestTopicPartition()
	partition.Partition = int32(from.partition)
	partition.FetchOffset = from.offset
	partition.PartitionMaxBytes = 1 << 20
	request := kmsg.NewPtrFetchRequest()
	request.Version = 12
	request.Topics = []kmsg.FetchRequestTopic{
		{Topic: s.topic, Partitions: []kmsg.FetchRequestTopicPartition{partition}},
	}
	answer := kafkatest.Do[*kmsg.FetchResponse](m.Client, request)
	if s.spec.Queue {
		s.wantNoKafkaError("a default is no choice: Fetch", answer.Topics[0].Partitions[0].ErrorCode)
	}
	fetched, next := recordbatchtest.Decode(s.t, answer.Topics[0].Partitions[0].RecordBatches)

	s.mu.Lock()
	defer s.mu.Unlock()
	got := map[*record]bool{}
	for _, r := range fetched {
		got[s.recordOf(r.Value)] = true
	}
	for _, r := range s.records {
		covered := r.partition == from.partition && from.offset <= r.offset && r.offset < next
		if covered && !got[r] && !r.mayHaveExpired() && !s.mayRemove(r) {
			s.report(fmt.Errorf("nothing is lost: a Kafka fetch skips %v", r))
		}
	}
	return next
}

// commitAsReader commits with only the right to subscribe. That may be refused, or hold records back. It must not make
// any record deletable.
func (s *scenario) commitAsReader() {
	if !s.spec.Queue {
		return
	}
	m := kafkaMember{Client: kafkatest.Dial(s.t, s.cluster.AwaitLeader(), "reader"), group: "reader.other." + s.name,
		generation: -1}
	defer m.Conn.Close()

	for _, partition := range s.showTopic().Offsets {
		offset := partition.Next + pick[int64](s.dice, 0, 1, 1e12)
		code := m.commit(s.topic, place{partition.Partition, offset})
		s.logf("%s commits %d@%d: Kafka error %d", m.group, partition.Partition, offset, code)
		s.heldBack = s.heldBack || code == 0
	}
}

func (s *scenario) publishKafka() {
	if s.spec.Compact { // It needs keys.
		return
	}

	r := s.drawRecords(1)[0]
	r.key, r.ttl = "", 0 // The producer chooses the partition, and Kafka has no time to live.
	partition := s.dice.Uint32N(s.spec.Partitions)
	conn := kafkatest.Dial(s.t, s.cluster.AwaitLeader(), "admin")
	defer conn.Conn.Close()

	s.announce(r)
	nowMs := time.Now().UnixMilli()
	header := kmsg.RecordBatch{Magic: 2, ProducerID: -1, ProducerEpoch: -1, FirstSequence: -1, FirstTimestamp: nowMs,
		MaxTimestamp: nowMs}
	batch := recordbatchtest.Encode(header, nil, kmsg.Record{Value: bodyOf(r),
		Headers: []kmsg.Header{{Key: "marked", Value: strconv.AppendBool(nil, r.marked)}}})
	part := kmsg.ProduceRequestTopicPartition{Partition: int32(partition), Records: batch}
	request := &kmsg.ProduceRequest{Version: 9, Acks: -1, TimeoutMillis: 30_000, Topics: []kmsg.ProduceRequestTopic{
		{Topic: s.topic, Partitions: []kmsg.ProduceRequestTopicPartition{part}},
	}}

	answer := kafkatest.Do[*kmsg.ProduceResponse](conn, request).Topics[0].Partitions[0]
	s.wantNoKafkaError("Produce", answer.ErrorCode)
	s.confirm(r, place{partition, answer.BaseOffset}, "over Kafka")
}
