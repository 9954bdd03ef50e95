package groupmodel

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
)

// kafkaSessionTime is how long a crashed member of the consumer protocol can keep its partitions. A new leader gives
// it two sessions.
const kafkaSessionTime = 2 * 45 * time.Second

// kafkaOwners says who reads which partition, as the members of the consumer protocol see it.
type kafkaOwners struct {
	current map[kafkaPartition]*kafkaConsumer
	stable  map[kafkaPartition]*kafkaConsumer // at the last agreement; nil if members or topic have changed since
	former  []formerOwner
	classic bool // a classic member reads all partitions
}

// formerOwner is a member at the moment when it gave up a partition.
type formerOwner struct {
	consumer  *kafkaConsumer
	id        string
	epoch     int32
	partition int32
}

// kafkaActions are drawn in addition to the other actions if a scenario has a Kafka group.
var kafkaActions = []action{
	{weight: 6, do: (*scenario).consumeKafka, calm: true},
	{weight: 6, do: (*scenario).startKafkaConsumer},
	{weight: 2, do: (*scenario).stopKafkaConsumer},
	{weight: 3, do: (*scenario).restartStaticConsumer},
	{weight: 2, do: (*scenario).changeKafkaProtocol, calm: true},
	{weight: 4, do: (*scenario).commitAsFormerOwners, calm: true},
}

func (s *scenario) ownedBy(c *kafkaConsumer) partitionSet {
	s.mu.Lock()
	defer s.mu.Unlock()

	owned := partitionSet{}
	for p, owner := range s.kafka.owners.current {
		if owner == c {
			owned[p] = true
		}
	}
	return owned
}

// setOwned tells the model which partitions a member reads from now on. owned is nil if its program has ended.
func (s *scenario) setOwned(c *kafkaConsumer, owned partitionSet) {
	s.mu.Lock()
	defer s.mu.Unlock()
	owners := &s.kafka.owners

	for p, owner := range owners.current {
		if owner != c || owned[p] {
			continue
		}

		s.logf("%s gives up %v", c.id, p)
		if owners.stable != nil && owned != nil {
			s.report(fmt.Errorf("nothing moves without a reason: %s loses %v", c.id, p))
		}
		delete(owners.current, p)
		owners.former = append(owners.former, formerOwner{c, c.id, c.epoch, p.number})
	}

	for p := range owned {
		switch owner := owners.current[p]; {
		case owner == c:
			continue
		case owner != nil:
			s.report(fmt.Errorf("one owner at a time: %s gets %v, which %s still reads", c.id, p, owner.name))
		case owners.classic:
			s.report(fmt.Errorf("one owner at a time: %s gets %v, which a classic member still reads", c.id, p))
		case owners.stable != nil && owners.stable[p] != c:
			s.report(fmt.Errorf("nothing moves without a reason: %s gets %v", c.id, p))
		}

		s.logf("%s takes %v", c.id, p)
		owners.current[p] = c
	}
}

// allowRebalance lets partitions move until the next agreement. Faults of nodes are no reason to call it.
func (s *scenario) allowRebalance() {
	if s.kafka != nil {
		s.locked(func() { s.kafka.owners.stable = nil })
	}
}

func (s *scenario) startKafkaConsumer() {
	const consumersMax = 3
	if len(s.kafka.consumers) == consumersMax {
		return
	}

	c := s.drawKafkaConsumer()
	s.logf("%s starts", c.id)
	s.allowRebalance()
	s.kafka.consumers = append(s.kafka.consumers, c)
	c.resume()
}

// stopKafkaConsumer lets a member leave or crash. Crashes are rare, because waiting for a session costs real time.
func (s *scenario) stopKafkaConsumer() {
	k := s.kafka
	if len(k.consumers) == 0 {
		return
	}
	i := s.dice.IntN(len(k.consumers))
	c := k.consumers[i]
	k.consumers = slices.Delete(k.consumers, i, i+1)
	s.allowRebalance()

	if s.dice.oneIn(6) {
		s.logf("%s crashes", c.id)
		k.hasCrashed = true
		c.halt()
		s.awaitJoin(c) // Otherwise the group might still be a classic one.
		c.end()
		return
	}

	s.logf("%s leaves", c.id)
	c.leave(leaveEpoch)
}

// restartStaticConsumer brings an instance back with another member ID. Its partitions must wait for it.
func (s *scenario) restartStaticConsumer() {
	i := slices.IndexFunc(s.kafka.consumers, func(c *kafkaConsumer) bool { return c.static })
	if i < 0 {
		return
	}
	c := s.kafka.consumers[i]

	s.logf("%s restarts", c.id)
	c.leave(staticLeaveEpoch)
	time.Sleep(pick(s.dice, 0, 0, 3*time.Second))

	c.id += "+"
	c.epoch = joinEpoch
	s.awaitJoin(c)
	c.resume()
}

// awaitJoin sends the heartbeats of a member until it is in the group.
func (s *scenario) awaitJoin(c *kafkaConsumer) {
	began := time.Now()
	for c.epoch == joinEpoch && !s.failed.Load() {
		if time.Since(began) > 2*recoveryTime {
			s.report(fmt.Errorf("nothing waits: no coordinator lets %s join", c.id))
		}

		time.Sleep(kafkaRetryDelay)
		c.heartbeat()
	}
}

// changeKafkaProtocol is a rolling restart: a member of the other protocol arrives before the old members leave.
func (s *scenario) changeKafkaProtocol() {
	k := s.kafka
	switch {
	case k.hasCrashed: // The model does not know when the group is empty.
	case len(k.consumers) == 0:
		s.changeToConsumerProtocol()
	default:
		s.changeToClassicProtocol()
	}
}

func (s *scenario) changeToConsumerProtocol() {
	s.logf("change to the consumer protocol")
	old := s.joinKafka()
	s.locked(func() { s.kafka.owners.classic = true })

	s.startKafkaConsumer()
	time.Sleep(time.Second)

	s.locked(func() { s.kafka.owners.classic = false })
	s.leaveKafka(old)
}

func (s *scenario) changeToClassicProtocol() {
	k := s.kafka
	s.logf("change to the classic protocol")
	s.allowRebalance()
	m := s.dialKafka()
	defer m.Conn.Close()

	for _, c := range k.consumers {
		c.halt()
		s.awaitJoin(c)

		code := kafkatest.Do[*kmsg.JoinGroupResponse](m.Client, s.joinRequest()).ErrorCode
		if code != coordinatorLoading {
			s.report(fmt.Errorf("one protocol at a time: a classic member beside %s gets Kafka error %d, want %d",
				c.id, code, coordinatorLoading))
		}

		c.leave(leaveEpoch)
	}
	k.consumers = nil

	s.leaveKafka(s.joinKafka())
}

// consumeOwned lets a member read and commit its partitions. Its epoch may be out of date, and they may be revoked.
func (s *scenario) consumeOwned(c *kafkaConsumer) {
	c.halt()
	defer c.resume()

	m := s.dialKafka()
	defer m.Conn.Close()
	m.id, m.generation = c.id, c.epoch

	owned := s.ownedBy(c)
	topicID := s.kafkaTopicID(m)
	for _, partition := range s.showTopic().Offsets {
		if owned[kafkaPartition{topicID, int32(partition.Partition)}] {
			s.consumePartition(m, place{partition.Partition, partition.Low})
		}
	}
}

// commitAsFormerOwners sends commits that were delayed on their way. They must not overwrite those of the next owner.
func (s *scenario) commitAsFormerOwners() {
	k := s.kafka
	if k.hasCrashed { // The broker cannot know yet that this member reads nothing.
		return
	}

	for _, c := range k.consumers {
		c.halt()
		defer c.resume()
	}
	m := s.dialKafka()
	defer m.Conn.Close()

	for _, former := range k.owners.former {
		if former.id == former.consumer.id && former.epoch == former.consumer.epoch {
			continue // With its current epoch, a member may commit any partition.
		}

		m.id, m.generation = former.id, former.epoch
		code := m.commit(s.topic, place{uint32(former.partition), 0})

		// Until the members have settled after a restore, the broker may refuse the commit as one for the removed topic.
		meansRemoved := code == unknownTopicOrPartition && s.wasRestored && k.owners.stable == nil
		if code != staleMemberEpoch && code != unknownMemberID && !meansRemoved {
			s.report(fmt.Errorf("a former owner is fenced: %s commits partition %d with epoch %d: Kafka error %d",
				m.id, former.partition, former.epoch, code))
		}
	}
}

func (s *scenario) kafkaTopicID(m kafkaMember) [16]byte {
	request := &kmsg.MetadataRequest{Version: 12, Topics: []kmsg.MetadataRequestTopic{{Topic: &s.topic}}}
	return kafkatest.Do[*kmsg.MetadataResponse](m.Client, request).Topics[0].TopicID
}

// compareKafka expects the members of the consumer protocol to share the topic evenly, and the broker to say so.
func (s *scenario) compareKafka() error {
	k := s.kafka
	if k == nil || len(k.consumers) == 0 && !k.hasCrashed {
		return nil
	}

	described, err := s.describeKafka()
	if err != nil {
		return err
	}

	wantState := "Stable"
	if len(k.consumers) == 0 {
		wantState = "Empty"
	}
	if described.State != wantState || len(described.Members) != len(k.consumers) {
		return fmt.Errorf("a rebalance ends: %s is %s with %d members, want %s with %d", k.name, described.State,
			len(described.Members), wantState, len(k.consumers))
	}

	total := 0
	for _, c := range k.consumers {
		owned := s.ownedBy(c)
		total += len(owned)

		assigned := assignedIn(described, c.id, s.topic)
		if assigned == nil || !maps.Equal(owned, assigned) {
			return fmt.Errorf("the description is true: %s reads %v, but has %v of %s", c.id, owned, assigned, s.topic)
		}

		least := int(s.spec.Partitions) / len(k.consumers)
		if len(owned) < least || len(owned) > least+1 {
			return fmt.Errorf("members share evenly: %s has %d of %d partitions", c.id, len(owned), s.spec.Partitions)
		}
	}
	if len(k.consumers) > 0 && total != int(s.spec.Partitions) {
		return fmt.Errorf("every partition is read: %d of %d have an owner", total, s.spec.Partitions)
	}

	k.hasCrashed = false
	s.locked(func() { k.owners.stable = maps.Clone(k.owners.current) })
	return nil
}

func (s *scenario) describeKafka() (*kmsg.ConsumerGroupDescribeResponseGroup, error) {
	conn := s.kafka.observer
	response, err := conn.exchange(&kmsg.ConsumerGroupDescribeRequest{Version: 1, Groups: []string{s.kafka.name}})
	if err != nil {
		conn.tryNextNode()
		return nil, fmt.Errorf("ConsumerGroupDescribe: %w", err)
	}

	described := &response.(*kmsg.ConsumerGroupDescribeResponse).Groups[0]
	if described.ErrorCode != 0 {
		conn.tryNextNode()
		return nil, fmt.Errorf("ConsumerGroupDescribe: Kafka error %d", described.ErrorCode)
	}
	return described, nil
}

// assignedIn returns the partitions of a topic that a description gives to a member, or nil if it lacks the member.
func assignedIn(described *kmsg.ConsumerGroupDescribeResponseGroup, memberID, topic string) partitionSet {
	for _, m := range described.Members {
		if m.MemberID != memberID {
			continue
		}

		assigned := partitionSet{}
		for _, t := range m.Assignment.TopicPartitions {
			if t.Topic == topic {
				assigned.add(t.TopicID, t.Partitions)
			}
		}
		return assigned
	}

	return nil
}
