package protocol

import (
	"fmt"
	"time"
)

// Kinds of messages in this file.
const (
	KindGroupReset  Kind = 39 // response: KindGroupPlan
	KindGroupCreate Kind = 40 // response: KindGroup
	KindGroupGet    Kind = 41 // response: KindGroup
	KindGroupList   Kind = 42 // response: KindGroups
	KindGroupPause  Kind = 43 // response: KindGroup
	KindGroupDelete Kind = 44 // response: KindOK
	KindGroup       Kind = 45
	KindGroups      Kind = 46
	KindGroupAlter  Kind = 47 // response: KindGroup
	KindGroupPlan   Kind = 95
)

var groupKinds = []kindInfo{
	requestOf[GroupCreate]("GROUP_CREATE"),
	requestOf[GroupGet]("GROUP_GET"),
	requestOf[GroupList]("GROUP_LIST"),
	requestOf[GroupPause]("GROUP_PAUSE"),
	requestOf[GroupDelete]("GROUP_DELETE"),
	answerOf[ConsumerGroup]("GROUP"),
	answerOf[ConsumerGroups]("GROUPS"),
	requestOf[GroupReset]("GROUP_RESET"),
	requestOf[GroupAlter]("GROUP_ALTER"),
	answerOf[GroupPlan]("GROUP_PLAN"),
}

// Limits of the messages of consumer groups.
const (
	SettlementsMax = 1_000 // items of a SETTLE
	deadReasonMax  = 1_024
	SettledMax     = 10_000 // records that a SETTLE may name, all items together
	HeldMax        = 10_000 // records that a message lists as held by a member
	leasedBytes    = RecordBytesMax
	originsMax     = 3 // brokers send at most one so far
)

// GroupCreate creates a consumer group. It requires `manage` on the group. Repeating it with the same settings
// succeeds, and different settings fail with `exists`. Naming a missing topic fails with `not_found` if the caller has
// any permission on that topic, but patterns may match nothing.
//
// A dead-letter topic is created if it is missing. It requires `publish` on that topic, and also `manage` unless the
// group already uses it.
//
// Each queue among the topics requires `consume` or `manage`, or the request is `denied`. A wildcard skips a queue that
// is hidden from or denied to the caller, provided that it also matches a topic on which the caller has one of these
// permissions, and that no past user of the group has one on the queue. From cluster version 4, the group does not
// receive records that all attached groups have finished.
type GroupCreate struct {
	Name string    `json:"name" max:"255"`
	Spec GroupSpec `json:"spec"`

	// Where the group starts in existing partitions. Later partitions are consumed from offset 0.
	Start StartKind `json:"start"`

	Value int64 `json:"value"` // The argument of `start`.
}

func (*GroupCreate) Kind() Kind { return KindGroupCreate }

func (m *GroupCreate) AuditDetail() (resource, detail string) { return m.Name, describe(&m.Spec, nil) }

// GroupGet describes a group. It requires `describe` or `consume` on the group.
type GroupGet struct {
	Name  string `json:"name" max:"255"`
	After uint64 `json:"after"`
}

func (*GroupGet) Kind() Kind { return KindGroupGet }

func (m *GroupGet) AfterIndex() uint64 { return m.After }

// GroupList lists the groups that the caller may describe or consume, sorted by name and without positions.
type GroupList struct {
	From  string `json:"from" max:"255"` // List the names after this one.
	Max   uint32 `json:"max"`            // The page size. 0 means 1,000.
	After uint64 `json:"after"`
	Lag   bool   `json:"lag"` // Also report lag, members and dead records, which may shorten the page.
}

func (*GroupList) Kind() Kind { return KindGroupList }

func (m *GroupList) AfterIndex() uint64 { return m.After }

// GroupPause pauses or resumes a group's deliveries. It requires `manage` on the group. Members of a paused group can
// still settle the records that they hold.
type GroupPause struct {
	Name   string `json:"name" max:"255"`
	Paused bool   `json:"paused"`
}

func (*GroupPause) Kind() Kind { return KindGroupPause }

func (m *GroupPause) AuditDetail() (resource, detail string) {
	return m.Name, fmt.Sprintf("paused %v", m.Paused)
}

// GroupDelete removes a group. It requires `manage` on the group. Members receive a `sub_closed` event with
// `not_found`.
type GroupDelete struct {
	Name string `json:"name" max:"255"`

	// Bring a native group back when a topic that the same identity removed earlier is restored.
	Prune bool `json:"prune"`

	Confirm string `json:"confirm" max:"400000"` // The token from TOPIC_LOSS, or empty.
}

func (*GroupDelete) Kind() Kind { return KindGroupDelete }

func (m *GroupDelete) AuditDetail() (resource, detail string) { return m.Name, "" }

// GroupPosition is a group's position in a partition.
//
// The group's filters apply to these figures only if the caller has `subscribe` or `consume` on the topic, or
// `observe`. Other callers see the unfiltered lag of such a group, and 0 for `retries`, `parked`, `replayed`, `expired`
// and `filtered`.
type GroupPosition struct {
	Topic     string `json:"topic"`
	Partition uint32 `json:"partition"`
	AckFloor  int64  `json:"ack_floor" doc:"All records below it are settled. For Kafka groups, the committed offset."`
	End       int64  `json:"end" doc:"The offset that the next record will receive."`
	Pending   uint64 `json:"pending" doc:"Unsettled records. When lag is measured, only readable ones count."`
	Retries   uint64 `json:"retries" doc:"Failed deliveries."`
	Parked    uint64 `json:"parked" doc:"Dead records that remain in their topic."`

	// From cluster version 4, this includes a queue's dead records whose dead letters or originals were deleted.
	Lost uint64 `json:"lost" doc:"Records that were deleted or given up before they were settled."`

	Replayed uint64    `json:"replayed" doc:"Dead records awaiting redelivery. They count as pending."`
	Oldest   time.Time `json:"oldest,omitzero" doc:"The append time of the first pending record, if it was looked up."`
	AgeMs    int64     `json:"age_ms,omitzero" doc:"The age of the first pending record, in log time."`

	Expired uint64 `json:"expired,omitzero" doc:"Records whose TTL ended before they were first started."`

	// This includes dead letters that only a wildcard matches, if the group consumes their original topic.
	Filtered uint64 `json:"filtered,omitzero" doc:"Records skipped by the group's filters."`

	Removed uint64 `json:"removed,omitzero" doc:"Records that compaction or erasure removed before they were settled."`

	Blocked bool `json:"blocked,omitzero" doc:"The first pending record is a dead letter that members may not read."`
}

// GroupKind identifies the clients that a group serves.
type GroupKind string

// Kinds of groups.
const (
	GroupNative GroupKind = "native" // a group of native or HTTPS clients
	GroupKafka  GroupKind = "kafka"  // a group of Kafka clients
)

// GroupInfo describes a group. A Kafka group's only setting is `topics`, which lists the first few topics in which it
// has committed offsets. In its queues, the first offset stands in for a missing commit.
type GroupInfo struct {
	Name      string    `json:"name"`
	Kind      GroupKind `json:"kind" enum:"native,kafka" doc:"A Kafka group has no settings except topics."`
	Created   time.Time `json:"created,omitzero"`
	CreatedBy string    `json:"created_by"`
	Paused    bool      `json:"paused" doc:"Delivery is paused."`
	GroupSpec

	Positions []GroupPosition `json:"positions,omitempty" doc:"At most 10,000, by topic and partition. Not in lists."`
	Lag       *GroupLag       `json:"lag,omitempty" doc:"Set when one group is described, and in lists on request."`

	Members GroupMembers `json:"members,omitzero" doc:"Set with lag, if the leader responds. Lists only count members."`

	Retries   GroupRetries   `json:"retries,omitzero" doc:"Failed or postponed records awaiting a retry. Not in lists."`
	Scheduled GroupScheduled `json:"scheduled,omitzero" doc:"Scheduled records for the group's topics. Not in lists."`

	// At most 250, and only those that the caller may describe. Not in lists.
	Unattached []string `json:"unattached,omitempty" doc:"Matching queues that retain no records for the group."`

	KafkaInfo *KafkaGroupInfo `json:"kafka,omitempty" doc:"Set only for a Kafka group."`

	Troubles []GroupTrouble `json:"troubles,omitempty" doc:"Health issues, the most urgent first. Set with lag."`

	RankLags []RankLag `json:"rank_lags,omitempty" doc:"The lag of each priority, the highest first. Set with lag."`
}

// RankLag is a group's lag in the topics of one priority.
type RankLag struct {
	Rank    string  `json:"rank" doc:"The entry in the setting ranks. Empty for topics that match no entry."`
	Records uint64  `json:"records" doc:"Unsettled records."`
	Seconds float64 `json:"seconds" doc:"The age of the oldest unsettled record."`
}

// GroupRecordsMax is the most records in each list of a GroupInfo.
const GroupRecordsMax = 50

// GroupRecord is a record that a group has not settled.
type GroupRecord struct {
	Topic     string `json:"topic"`
	Partition uint32 `json:"partition"`
	Offset    int64  `json:"offset"`
	Attempt   uint64 `json:"attempt" doc:"The number of the latest delivery, not counting earlier postponed ones."`
}

// GroupWork is a record that a member holds.
type GroupWork struct {
	GroupRecord
	Identity string `json:"identity" doc:"The member's identity."`
	Member   string `json:"member" doc:"The member's ID."`
	AgeMs    int64  `json:"age_ms" doc:"How long the member has held the record, at most since the last election."`
}

// GroupRetries describes a group's failed and postponed records that no member holds.
type GroupRetries struct {
	Count uint64       `json:"count"`
	List  []GroupRetry `json:"list" doc:"The 50 records that are due first."`
}

// GroupRetry is a record whose delivery failed or was postponed.
type GroupRetry struct {
	GroupRecord
	Due time.Time `json:"due"`

	// It is also empty if the record is not on the node's disk, and cut to 200 bytes before cluster version 4.
	Reason string `json:"reason" doc:"Empty without the consume permission, or if thousands of records are waiting."`

	Postponed bool `json:"postponed,omitempty" doc:"The delivery was postponed and did not use an attempt."`
}

// GroupScheduled describes the scheduled records for a group's topics.
type GroupScheduled struct {
	Count uint64            `json:"count"`
	List  []ScheduledRecord `json:"list" doc:"The 50 records that are due first. Requires the consume permission."`
}

// Kafka reports whether the group belongs to Kafka clients.
func (g GroupInfo) Kafka() bool { return g.Kind == GroupKafka }

// MarshalJSON writes durations as text, and only the settings that the kind of group has.
func (g GroupInfo) MarshalJSON() ([]byte, error) {
	return marshal(&g, func(f *jsonField) bool {
		nativeSetting := f.embedded() && f.Name != "Topics"
		unknownMembers := f.Name == "Members" && !g.Members.Known
		return g.Kafka() && nativeSetting || unknownMembers
	})
}

// UnmarshalJSON reads what MarshalJSON writes.
func (g *GroupInfo) UnmarshalJSON(b []byte) error { return unmarshal(b, g, false) }

// GroupLag is the consumer lag: how far a group is behind the ends of its partitions.
type GroupLag struct {
	Records uint64  `json:"records" doc:"Unsettled records."`
	Seconds float64 `json:"seconds" doc:"The age of the oldest unsettled record."`
	Dead    uint64  `json:"dead" doc:"Parked records and dead letters that were neither replayed nor purged."`

	Incomplete bool   `json:"incomplete,omitzero" doc:"Some topics are hidden, or there are over 10,000 partitions."`
	Parked     uint64 `json:"parked,omitzero" doc:"The dead records that remain in their own topic."`
}

// ConsumerGroup is the response to requests that create, describe or change a group.
type ConsumerGroup struct {
	Applied uint64    `json:"applied"` // The state is at least as new as this index.
	Created bool      `json:"created"` // Whether this request created the group.
	Info    GroupInfo `json:"info"`
}

func (*ConsumerGroup) Kind() Kind { return KindGroup }

// ConsumerGroups is the response to GROUP_LIST.
type ConsumerGroups struct {
	Groups []GroupInfo `json:"groups"`
	More   bool        `json:"more"`
}

func (*ConsumerGroups) Kind() Kind { return KindGroups }

// GroupMembersMax is the most members of one answer.
const GroupMembersMax = 500

// GroupMembers describes a group's members and the records that they hold, which only the leader knows.
type GroupMembers struct {
	Known    bool          `json:"known" doc:"Whether the leader responded."`
	InFlight uint64        `json:"in_flight" doc:"Records that members hold."`
	Count    uint64        `json:"count" doc:"The number of members."`
	List     []GroupMember `json:"list" doc:"The 500 members that hold the most records."`
	Work     []GroupWork   `json:"work" doc:"The 50 records that have been held longest."`

	Limit string `json:"limit,omitempty" doc:"The limit that throttled the group in the last 30 s, and the remedy."`
}

// GroupMember is a member of a group, or an identity that holds detached leases.
type GroupMember struct {
	ID       string `json:"id" doc:"Distinguishes members of one identity. In a Kafka group, the member ID."`
	Identity string `json:"identity" doc:"For detached leases, empty from an election until the next request."`
	Node     string `json:"node" doc:"The node to which the member is connected, if any."`
	Held     uint64 `json:"held" doc:"Records that the member holds."`

	InstanceID string `json:"instance_id,omitempty" doc:"The group.instance.id of a static Kafka member."`
	ClientID   string `json:"client_id,omitempty" doc:"The client.id of a Kafka member."`
	Host       string `json:"host,omitempty" doc:"The host from which a Kafka member joined."`
	Away       bool   `json:"away,omitempty" doc:"A static Kafka member has stopped, and its partitions await its return."`
	Revoking   bool   `json:"revoking,omitempty" doc:"A Kafka member still holds partitions that it must give up."`

	Address string `json:"address,omitempty" doc:"The host and port from which a native member connects or takes records."`
}

// GroupAlter changes a group's settings for later deliveries. It requires `manage` on the group. New topics and a new
// dead-letter topic are checked as in GROUP_CREATE, and `topics` replaces the whole list. See
// "Settings" in PROTOCOL.md.
type GroupAlter struct {
	Name    string    `json:"name" max:"255"`
	Spec    GroupSpec `json:"spec"`                 // The settings to change. Zero values are ignored.
	Reset   []string  `json:"reset" max:"64,64"`    // The keys of the settings to restore to their defaults.
	Confirm string    `json:"confirm" max:"400000"` // The token from TOPIC_LOSS, or empty.
}

func (*GroupAlter) Kind() Kind { return KindGroupAlter }

func (m *GroupAlter) AuditDetail() (resource, detail string) {
	return m.Name, describe(&m.Spec, m.Reset)
}

// GroupReset moves a group to other positions. It requires `manage` on the group. Send it first with `dry`, and then
// with `resets` from the response. It fails with `conflict` if the group was reset in between.
//
// Members continue at the new positions, and acknowledgements of earlier deliveries are void. From cluster version 4, a
// queue does not redeliver records that all its attached groups have finished.
type GroupReset struct {
	Name         string    `json:"name" max:"255"`
	Topic        string    `json:"topic" max:"255"` // Empty means all of the group's topics.
	HasPartition bool      `json:"has_partition"`   // Reset only `partition`.
	Partition    uint32    `json:"partition"`
	Start        StartKind `json:"start"`
	Value        int64     `json:"value"`  // The argument of `start`.
	Dry          bool      `json:"dry"`    // Return the plan and change nothing.
	Resets       uint64    `json:"resets"` // The value from the dry run's GROUP_PLAN.

	// The token from GROUP_PLAN, or empty. With it, the group moves to exactly the planned positions, or the request fails
	// with `conflict` if it would lose more than planned.
	Confirm string `json:"confirm" max:"400000"`
}

func (*GroupReset) Kind() Kind { return KindGroupReset }

func (m *GroupReset) AuditDetail() (resource, detail string) {
	return m.Name, fmt.Sprintf("topic %q start %d value %d dry %v", m.Topic, m.Start, m.Value, m.Dry)
}

// GroupMove describes how a reset moves a group in one partition.
type GroupMove struct {
	Topic     string `json:"topic"`
	Partition uint32 `json:"partition"`
	From      int64  `json:"from" doc:"The ack floor before the reset."`
	To        int64  `json:"to" doc:"The ack floor after the reset."`
	End       int64  `json:"end" doc:"The offset that the next record will receive."`
	Again     int64  `json:"again" doc:"At most this many records are delivered again."`
	Skipped   int64  `json:"skipped" doc:"At most this many unfinished records are skipped."`
}

// GroupPlan is the response to GROUP_RESET.
type GroupPlan struct {
	Applied uint64      `json:"applied"`
	Resets  uint64      `json:"resets"` // How many times the group has been reset.
	Moves   []GroupMove `json:"moves"`  // At most 10,000.

	// The group is a Kafka group, which can be reset only while it has no members.
	Kafka bool `json:"kafka"`

	// The group may have topics that the caller may not see. They are not reset.
	Partial bool `json:"partial"`

	// After a dry run, a human-readable summary of what is redelivered, skipped and deleted.
	Lines []string `json:"lines"`

	// After a dry run, an opaque token for the reset. Brokers before 0.4.0 send none.
	Confirm string `json:"confirm"`
}

func (*GroupPlan) Kind() Kind { return KindGroupPlan }
