package protocol

import (
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Kinds of messages in this file. A comment names the answer.
const (
	KindGroupReset  Kind = 39 // (KindGroupPlan)
	KindGroupCreate Kind = 40 // (KindGroup)
	KindGroupGet    Kind = 41 // (KindGroup)
	KindGroupList   Kind = 42 // (KindGroups)
	KindGroupPause  Kind = 43 // (KindGroup)
	KindGroupDelete Kind = 44 // (KindOK)
	KindGroup       Kind = 45
	KindGroups      Kind = 46
	KindGroupAlter  Kind = 47 // (KindGroup)
	KindGroupPlan   Kind = 95
)

var groupKinds = []kindInfo{
	kindOf[GroupCreate]("GROUP_CREATE"),
	kindOf[GroupGet]("GROUP_GET"),
	kindOf[GroupList]("GROUP_LIST"),
	kindOf[GroupPause]("GROUP_PAUSE"),
	kindOf[GroupDelete]("GROUP_DELETE"),
	kindOf[ConsumerGroup]("GROUP"),
	kindOf[ConsumerGroups]("GROUPS"),
	kindOf[GroupReset]("GROUP_RESET"),
	kindOf[GroupAlter]("GROUP_ALTER"),
	kindOf[GroupPlan]("GROUP_PLAN"),
}

// Limits of the messages of consumer groups.
const (
	groupsMax      = 1_000
	backoffsMax    = 32
	filtersMax     = 16
	filterBytes    = 255
	settlementsMax = 1_000
	SettledMax     = 10_000 // records that a SETTLE may name, all items together
	heldMax        = 10_000
	leasedBytes    = RecordBytesMax
	originsMax     = 3 // one, so far
)

// GroupCreate creates a group. If a group with the same settings exists, it succeeds. Start and Value are as in
// Subscribe.
type GroupCreate struct {
	Name  string
	Spec  GroupSpec
	Start StartKind
	Value int64
}

func (*GroupCreate) Kind() Kind { return KindGroupCreate }
func (m *GroupCreate) fields(f *codec.Fields) {
	codec.Str(f, &m.Name, topic.MaxBytes)
	f.Struct(m.Spec.fields)
	codec.Uint(f, &m.Start)
	f.Int(&m.Value)
}

func (m *GroupCreate) AuditDetail() (resource, detail string) {
	return m.Name, fmt.Sprintf("%+v", m.Spec)
}

// GroupGet asks for one group.
type GroupGet struct {
	Name  string
	After uint64
}

func (*GroupGet) Kind() Kind { return KindGroupGet }
func (m *GroupGet) fields(f *codec.Fields) {
	codec.Str(f, &m.Name, topic.MaxBytes)
	codec.Uint(f, &m.After)
}

func (m *GroupGet) AfterIndex() uint64 { return m.After }

// GroupList asks for the groups that the caller may use, sorted by name, after the name From, at most Max (0 = 1000).
type GroupList struct {
	From  string
	Max   uint32
	After uint64
}

func (*GroupList) Kind() Kind { return KindGroupList }
func (m *GroupList) fields(f *codec.Fields) {
	codec.Str(f, &m.From, topic.MaxBytes)
	codec.Uint(f, &m.Max)
	codec.Uint(f, &m.After)
}

func (m *GroupList) AfterIndex() uint64 { return m.After }

// GroupPause stops the deliveries of a group, or resumes them.
type GroupPause struct {
	Name   string
	Paused bool
}

func (*GroupPause) Kind() Kind { return KindGroupPause }
func (m *GroupPause) fields(f *codec.Fields) {
	codec.Str(f, &m.Name, topic.MaxBytes)
	f.Bool(&m.Paused)
}

func (m *GroupPause) AuditDetail() (resource, detail string) {
	return m.Name, fmt.Sprintf("paused %v", m.Paused)
}

// GroupDelete removes a group.
type GroupDelete struct{ Name string }

func (*GroupDelete) Kind() Kind               { return KindGroupDelete }
func (m *GroupDelete) fields(f *codec.Fields) { codec.Str(f, &m.Name, topic.MaxBytes) }

func (m *GroupDelete) AuditDetail() (resource, detail string) { return m.Name, "" }

// GroupPosition is the position of a group in a partition.
type GroupPosition struct {
	Topic     string
	Partition uint32
	AckFloor  int64     // every record below is settled
	End       int64     // next offset to be written
	Pending   uint64    // records that are not settled
	Retries   uint64    // deliveries that failed
	Parked    uint64    // parked records
	Lost      uint64    // records that retention deleted before they were settled
	Replayed  uint64    // dead records that are to be delivered again; also below the ack floor
	Oldest    time.Time // append time of the record at the ack floor; zero = none, or not looked up
	AgeMs     int64     // how long ago that was
}

func (p *GroupPosition) fields(f *codec.Fields) {
	codec.Str(f, &p.Topic, topic.MaxBytes)
	codec.Uint(f, &p.Partition)
	f.Int(&p.AckFloor)
	f.Int(&p.End)
	f.Uints(&p.Pending, &p.Retries, &p.Parked, &p.Lost, &p.Replayed)
	f.Time(&p.Oldest)
	f.Int(&p.AgeMs)
}

// GroupInfo describes a group.
type GroupInfo struct {
	Name      string
	Created   time.Time
	CreatedBy string
	Spec      GroupSpec
	Paused    bool
	Positions []GroupPosition // of GroupGet; by topic and partition

	// Kafka says that the group belongs to Kafka clients. Spec then has only Topics, the first few in which the group
	// has committed offsets. The AckFloor of a position is the committed offset.
	Kafka bool
}

func (g *GroupInfo) fields(f *codec.Fields) {
	codec.Str(f, &g.Name, topic.MaxBytes)
	f.Time(&g.Created)
	codec.Str(f, &g.CreatedBy, identityBytes)
	f.Struct(g.Spec.fields)
	f.Bool(&g.Paused)
	codec.Structs(f, &g.Positions, CursorsMax, (*GroupPosition).fields)
	if !f.Missing() {
		f.Bool(&g.Kafka)
	}
}

// ConsumerGroup answers GroupCreate, GroupGet and GroupPause.
type ConsumerGroup struct {
	Applied uint64
	Created bool
	Info    GroupInfo
	Leases  GroupLeases // of GroupGet
}

func (*ConsumerGroup) Kind() Kind { return KindGroup }
func (m *ConsumerGroup) fields(f *codec.Fields) {
	codec.Uint(f, &m.Applied)
	f.Bool(&m.Created)
	f.Struct(m.Info.fields)
	f.Struct(m.Leases.fields)
}

// ConsumerGroups answers GroupList. More is set if the list continues after the last name.
type ConsumerGroups struct {
	Groups []GroupInfo
	More   bool
}

func (*ConsumerGroups) Kind() Kind { return KindGroups }
func (m *ConsumerGroups) fields(f *codec.Fields) {
	codec.Structs(f, &m.Groups, groupsMax, (*GroupInfo).fields)
	f.Bool(&m.More)
}

// GroupMembersMax is the most members of one answer.
const GroupMembersMax = 500

// GroupLeases says which members hold records of a group. Only the leader knows.
type GroupLeases struct {
	Known    bool          // else the leader could not be asked
	InFlight uint64        // records that are held
	Count    uint64        // members
	Members  []GroupMember // those that hold most, if there are more
}

func (l *GroupLeases) fields(f *codec.Fields) {
	f.Bool(&l.Known)
	codec.Uint(f, &l.InFlight)
	codec.Uint(f, &l.Count)
	codec.Structs(f, &l.Members, GroupMembersMax, (*GroupMember).fields)
}

// GroupMember is a member of a group.
type GroupMember struct {
	Identity string
	Node     string // to which it is connected
	Held     uint64 // records
}

func (m *GroupMember) fields(f *codec.Fields) {
	codec.Str(f, &m.Identity, identityBytes)
	codec.Str(f, &m.Node, nameBytes)
	codec.Uint(f, &m.Held)
}

// GroupAlter changes the settings in Mask.
type GroupAlter struct {
	Name string
	Mask uint8
	Spec GroupSpec
}

func (*GroupAlter) Kind() Kind { return KindGroupAlter }
func (m *GroupAlter) fields(f *codec.Fields) {
	codec.Str(f, &m.Name, topic.MaxBytes)
	codec.Uint(f, &m.Mask)
	f.Struct(m.Spec.fields)
}

func (m *GroupAlter) AuditDetail() (resource, detail string) {
	return m.Name, fmt.Sprintf("mask %#x %+v", m.Mask, m.Spec)
}

// GroupReset moves a group to other positions. Start and Value are as in Subscribe.
type GroupReset struct {
	Name         string
	Topic        string // "" = all of the group
	HasPartition bool   // only Partition
	Partition    uint32
	Start        StartKind
	Value        int64
	Dry          bool   // only return the plan
	Resets       uint64 // from the reviewed plan; not for Dry
}

func (*GroupReset) Kind() Kind { return KindGroupReset }
func (m *GroupReset) fields(f *codec.Fields) {
	codec.Str(f, &m.Name, topic.MaxBytes)
	codec.Str(f, &m.Topic, topic.MaxBytes)
	f.Bool(&m.HasPartition)
	codec.Uint(f, &m.Partition)
	codec.Uint(f, &m.Start)
	f.Int(&m.Value)
	f.Bool(&m.Dry)
	codec.Uint(f, &m.Resets)
}

func (m *GroupReset) AuditDetail() (resource, detail string) {
	return m.Name, fmt.Sprintf("topic %q start %d value %d dry %v", m.Topic, m.Start, m.Value, m.Dry)
}

// GroupMove says how a reset moves a group in one partition.
type GroupMove struct {
	Topic     string
	Partition uint32
	From      int64 // the ack floor before
	To        int64
	End       int64 // next offset to be written
}

func (g *GroupMove) fields(f *codec.Fields) {
	codec.Str(f, &g.Topic, topic.MaxBytes)
	codec.Uint(f, &g.Partition)
	f.Int(&g.From)
	f.Int(&g.To)
	f.Int(&g.End)
}

// GroupPlan answers GroupReset.
type GroupPlan struct {
	Applied uint64
	Resets  uint64 // how often the group was reset: to be sent back with the same request, without Dry
	Moves   []GroupMove
	Kafka   bool // as in GroupInfo
}

func (*GroupPlan) Kind() Kind { return KindGroupPlan }
func (m *GroupPlan) fields(f *codec.Fields) {
	codec.Uint(f, &m.Applied)
	codec.Uint(f, &m.Resets)
	codec.Structs(f, &m.Moves, CursorsMax, (*GroupMove).fields)
	if !f.Missing() {
		f.Bool(&m.Kafka)
	}
}
