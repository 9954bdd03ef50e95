package groupstate

import (
	"cmp"
	"iter"
	"math"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Limits of the groups of Kafka clients.
const (
	KafkaMembersMax       = 1_000    // members of one group
	KafkaProtocolsMax     = 16       // protocols of one member
	KafkaNameBytesMax     = 255      // an id of a member, instance or client; a host; a name of a protocol
	KafkaMemberBytesMax   = 4 << 20  // the metadata of all protocols of a member; also its assignment
	KafkaChainBytesMax    = 64 << 10 // the certificates of a member
	KafkaMetadataBytesMax = 4 << 10  // the metadata of a committed offset
)

// Times after which the state of a Kafka group without members expires. Time in which the whole cluster was stopped
// does not count.
const (
	KafkaOffsetTTL     = 7 * 24 * time.Hour // an offset whose commit names no other time
	KafkaEmptyGroupTTL = 10 * time.Minute   // the group itself, if it has no offsets

	// KafkaReaderGroupTTL is for a group that is attached to a queue, if only subscribers have used it and it has never
	// committed. A look with a console consumer leaves such a group behind.
	KafkaReaderGroupTTL = 24 * time.Hour
)

// KafkaGroup is a consumer group of Kafka clients. It never changes: each command makes a new value.
type KafkaGroup struct {
	Name      topic.Name
	CreatedMs int64 // log time, unix ms
	CreatedBy string
	ChangedMs int64 // when the generation was stored, or checked; see SetCheckedGeneration
	KafkaGeneration

	offsets  btree.Tree[topic.PartitionID, *CommittedOffset]
	staged   btree.Tree[string, *stagedOffset]  // the offsets in open transactions, by producer and partition
	unstable btree.Tree[topic.PartitionID, int] // the number of staged offsets in each partition
	bytes    int                                // the estimated memory of members and offsets
}

// KafkaGeneration is the outcome of a classic rebalance, or the current members of a consumer group.
type KafkaGeneration struct {
	Generation   int           // The consumer protocol calls it the epoch of the group.
	ProtocolType string        // "consumer", "connect"
	Protocol     string        // the assignor
	Members      []KafkaMember // The first member of a classic group is its leader.

	// SetGeneration does not carry these fields, and resets them.
	Type     KafkaGroupType
	Revision uint64 // how many ChangeConsumers the group has applied
}

// Member returns the member with an id, or nil.
func (g *KafkaGeneration) Member(id string) *KafkaMember {
	for i := range g.Members {
		if g.Members[i].ID == id {
			return &g.Members[i]
		}
	}

	return nil
}

func (g *KafkaGeneration) headFields(f *codec.Fields) {
	codec.UintMax(f, &g.Generation, math.MaxInt32)
	codec.Str(f, &g.ProtocolType, KafkaNameBytesMax)
	codec.Str(f, &g.Protocol, KafkaNameBytesMax)
}

// Bytes estimates the memory of the members.
func (g *KafkaGeneration) Bytes() (n int) {
	for i := range g.Members {
		n += g.Members[i].Bytes()
	}
	return n
}

// KafkaMember is one consumer of a Kafka group.
type KafkaMember struct {
	ID                 string
	InstanceID         string // set for a static member
	Principal          string // the only identity that may use ID and InstanceID
	Chain              []byte // its certificates in DER, for a new cluster leader that has not seen them
	ClientID, Host     string
	SessionTimeoutMs   uint32
	RebalanceTimeoutMs uint32

	// Only classic members have these fields.
	Protocols  []KafkaProtocol // the preferred one first
	Assignment []byte

	KafkaConsumer // zero for a classic member
}

// commonFields visits the fields that members of both protocols have.
func (m *KafkaMember) commonFields(f *codec.Fields) {
	codec.Str(f, &m.ID, KafkaNameBytesMax)
	codec.Str(f, &m.InstanceID, KafkaNameBytesMax)
	codec.Str(f, &m.Principal, field.PrincipalBytesMax)
	f.Bin(&m.Chain, KafkaChainBytesMax)
	codec.Str(f, &m.ClientID, KafkaNameBytesMax)
	codec.Str(f, &m.Host, KafkaNameBytesMax)
	codec.Uint(f, &m.SessionTimeoutMs)
	codec.Uint(f, &m.RebalanceTimeoutMs)
}

// Fields visits a classic member.
func (m *KafkaMember) Fields(f *codec.Fields) {
	m.commonFields(f)
	codec.Packed(f, &m.Protocols, KafkaProtocolsMax, (*KafkaProtocol).Fields)
	f.Require(m.MetadataBytes() <= KafkaMemberBytesMax, codec.ErrRange)
	f.Bin(&m.Assignment, KafkaMemberBytesMax)
}

// MetadataBytes is the size of the member's protocols.
func (m *KafkaMember) MetadataBytes() (n int) {
	for _, p := range m.Protocols {
		n += len(p.Name) + len(p.Metadata)
	}
	return n
}

// Bytes estimates the memory of the member.
func (m *KafkaMember) Bytes() int {
	const structs = 1 << 10
	return structs + len(m.ID) + len(m.InstanceID) + len(m.Principal) + len(m.ClientID) + len(m.Host) +
		len(m.Chain) + m.MetadataBytes() + len(m.Assignment) + m.KafkaConsumer.bytes()
}

// Metadata returns what the member has sent for a protocol, and whether it supports that protocol.
func (m *KafkaMember) Metadata(protocol string) ([]byte, bool) {
	i := slices.IndexFunc(m.Protocols, func(p KafkaProtocol) bool { return p.Name == protocol })
	if i < 0 {
		return nil, false
	}
	return m.Protocols[i].Metadata, true
}

// KafkaProtocol is an assignor that a member supports, with the member's input for it.
type KafkaProtocol struct {
	Name     string
	Metadata []byte
}

func (p *KafkaProtocol) Fields(f *codec.Fields) {
	codec.Str(f, &p.Name, KafkaNameBytesMax)
	f.Bin(&p.Metadata, KafkaMemberBytesMax)
}

// CommittedOffset is where a Kafka group continues in a partition. It may lie outside the partition.
type CommittedOffset struct {
	Partition topic.PartitionID
	Offset    topic.Offset
	Metadata  []byte
	TTLMs     uint64 // 0 means KafkaOffsetTTL

	timeMs   int64 // the log time of the commit
	consumed bool  // The partition is in a queue, and the committer had the right consume or manage on it.
}

// TimeMs is the log time of the commit.
func (o *CommittedOffset) TimeMs() int64 { return o.timeMs }

func (o *CommittedOffset) Fields(f *codec.Fields) {
	codec.Uint(f, &o.Partition)
	f.Int((*int64)(&o.Offset))
	f.Bin(&o.Metadata, KafkaMetadataBytesMax)
	codec.UintMax(f, &o.TTLMs, DelayMsMax)
}

func (o *CommittedOffset) bytes() int {
	const structs = 96
	return structs + len(o.Metadata)
}

// Offset returns what the group has committed in a partition.
func (g *KafkaGroup) Offset(id topic.PartitionID) (*CommittedOffset, bool) {
	return btree.Get(&g.offsets, id)
}

// Offsets yields the committed offsets, by partition id.
func (g *KafkaGroup) Offsets() iter.Seq[*CommittedOffset] { return btree.All(&g.offsets) }

// KafkaPositions yields the committed offsets of a group. It then yields the first offset of each partition in which
// a queue keeps records for the group, and in which the group has no commit.
func (v *GroupView) KafkaPositions(g *KafkaGroup) iter.Seq[*CommittedOffset] {
	return func(yield func(*CommittedOffset) bool) {
		for o := range g.Offsets() {
			if !yield(o) {
				return
			}
		}

		for _, queue := range v.CountingQueues(g.Name) {
			for _, id := range queue.Partitions {
				p, _ := v.Partition(id)
				if _, committed := g.Offset(id); !committed && !yield(&CommittedOffset{Partition: id, Offset: p.Low}) {
					return
				}
			}
		}
	}
}

// KafkaGroup looks a Kafka group up by name.
func (v *GroupView) KafkaGroup(name topic.Name) (*KafkaGroup, bool) {
	return btree.Get(&v.kafkaGroups, name)
}

// KafkaGroupCount is the number of Kafka groups.
func (v *GroupView) KafkaGroupCount() int { return btree.Len(&v.kafkaGroups) }

// KafkaGroups yields the Kafka groups after the name from (exclusive; "" = all), in byte order of their names.
func (v *GroupView) KafkaGroups(from string) iter.Seq[*KafkaGroup] {
	return btree.From(&v.kafkaGroups, topic.Name(from+"\x00")) // the lowest key after from
}

// Expired returns the offsets of a group that have expired at a log time, and whether the whole group has expired.
// Offsets in queues never expire, because they keep queues from deleting records. Nor do attached groups, except as
// KafkaReaderGroupTTL says.
func (v *GroupView) Expired(g *KafkaGroup, nowMs int64) (offsets []*CommittedOffset, whole bool) {
	if len(g.Members) > 0 {
		return nil, false
	}

	for o := range g.Offsets() {
		ttl := cmp.Or(codec.DurationOf(o.TTLMs), KafkaOffsetTTL)
		idleSinceMs := max(o.timeMs, g.ChangedMs)
		if idleSinceMs < v.ExpiryMs(nowMs, ttl) && !v.inQueue(o.Partition) {
			offsets = append(offsets, o)
		}
	}

	unused := g.ChangedMs < v.ExpiryMs(nowMs, KafkaEmptyGroupTTL)
	if len(v.attachments.ofGroup(g.Name)) > 0 {
		unused = !v.attachments.history(g.Name).lasting && g.ChangedMs < v.ExpiryMs(nowMs, KafkaReaderGroupTTL)
	}

	return offsets, unused && len(offsets) == btree.Len(&g.offsets) && btree.Len(&g.staged) == 0
}
