package groupstate

import (
	"cmp"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/protocol/topicregex"
)

// Limits of a member of the consumer protocol.
const (
	KafkaSubscribedMax = 10_000              // topics that it subscribes to by name
	KafkaRegexBytesMax = topicregex.BytesMax // its regular expression
	KafkaOwnedMax      = 1_000_000           // its partitions
)

// KafkaGroupType says which protocol the members of a Kafka group speak. An empty group keeps its last type.
type KafkaGroupType uint8

// Types of Kafka groups.
const (
	KafkaClassicGroup  KafkaGroupType = iota // One of the members assigns the partitions.
	KafkaConsumerGroup                       // The broker assigns the partitions (Kafka's KIP-848).
)

// String returns the value of the setting group.protocol in Kafka's clients.
func (t KafkaGroupType) String() string {
	if t == KafkaConsumerGroup {
		return "consumer"
	}

	return "classic"
}

// KafkaConsumer is the part of a KafkaMember that only the consumer protocol uses. Views share its slices, so copy them
// before you change them.
type KafkaConsumer struct {
	Epoch         int  // the epoch of the group that the member has reached
	PreviousEpoch int  // the epoch that the member still uses if it has missed an answer
	Away          bool // This static member has left, and keeps its partitions for its next instance.

	Rack       string
	Assignor   string           // the assignor that it asks for; empty if any will do
	Subscribed []topic.Name     // the topics that it subscribes to by name; they need not exist
	Regex      string           // It also subscribes to the topics that match this expression, unless it is empty.
	Owned      []OwnedPartition // by ID; partitions of a removed topic stay until the coordinator drops them
}

// consumerFields visits a member of the consumer protocol.
func (m *KafkaMember) consumerFields(f *codec.Fields) {
	m.commonFields(f)
	codec.UintMax(f, &m.Epoch, math.MaxInt32)
	codec.UintMax(f, &m.PreviousEpoch, math.MaxInt32)
	f.Bool(&m.Away)

	codec.Str(f, &m.Rack, KafkaNameBytesMax)
	codec.Str(f, &m.Assignor, KafkaNameBytesMax)
	codec.List(f, &m.Subscribed, KafkaSubscribedMax, field.TopicName)
	codec.Str(f, &m.Regex, KafkaRegexBytesMax)
	codec.Packed(f, &m.Owned, KafkaOwnedMax, (*OwnedPartition).Fields)
}

// bytes estimates the memory that the fields refer to.
func (c *KafkaConsumer) bytes() int {
	const perName, perPartition = 16, 24

	n := len(c.Rack) + len(c.Assignor) + len(c.Regex) + perPartition*len(c.Owned)
	for _, name := range c.Subscribed {
		n += perName + len(name)
	}

	return n
}

// OwnedPartition is a partition that one member has, and that no other member of its group can get.
type OwnedPartition struct {
	ID       topic.PartitionID
	Epoch    int  // the epoch of the member when it got the partition
	Revoking bool // The member must give the partition up, and has not confirmed that yet.
}

func (p *OwnedPartition) Fields(f *codec.Fields) {
	codec.Uint(f, &p.ID)
	codec.UintMax(f, &p.Epoch, math.MaxInt32)
	f.Bool(&p.Revoking)
}

// Owns looks a partition up among those of the member, which include those that it must give up.
func (c *KafkaConsumer) Owns(id topic.PartitionID) (OwnedPartition, bool) {
	i, ok := slices.BinarySearchFunc(c.Owned, id, func(p OwnedPartition, id topic.PartitionID) int {
		return cmp.Compare(p.ID, id)
	})
	if !ok {
		return OwnedPartition{}, false
	}

	return c.Owned[i], true
}

// MayCommit reports whether the member may commit offsets with an epoch. A commit can cross the heartbeat that raises
// the epoch. So an older epoch counts too, if the member has owned all those partitions since then (Kafka's KIP-1251).
func (c *KafkaConsumer) MayCommit(epoch int, offsets []CommittedOffset) bool {
	if c.Away || epoch > c.Epoch {
		return false
	}
	if epoch == c.Epoch {
		return true
	}

	for _, o := range offsets {
		owned, ok := c.Owns(o.Partition)
		if !ok || epoch < owned.Epoch {
			return false
		}
	}

	return true
}

// KafkaEpoch returns the epoch from which a group, which need not exist, continues with the consumer protocol. That is
// its generation, except for the first members after a Recover.
//
// Clients choose their member ids, and keep them when they join again. If the group repeated the epochs of lost
// entries, a late commit from before the recovery would be valid again, and could skip records. Those epochs are
// unknown, and the whole group may be lost. So the Epoch of the cluster selects a range of epochs for all its groups.
func (v *GroupView) KafkaEpoch(name topic.Name) int {
	const (
		firstRange = 1 << 26 // more than a group reaches in two years with a rebalance every second
		rangeSize  = 1 << 16
		ranges     = 16_381 // a prime, since the Epoch follows the clock and recoveries may be periodic
	)

	g, ok := v.KafkaGroup(name)
	if !ok {
		g = &KafkaGroup{}
	}

	start := firstRange + int(v.Epoch()%ranges)*rangeSize
	inRange := g.Generation >= start && g.Generation < start+rangeSize
	if v.Epoch() == timeline.FirstEpoch || len(g.Members) > 0 || inRange {
		return g.Generation
	}

	return start
}
