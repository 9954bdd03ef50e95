package state

import (
	"fmt"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// SetGeneration stores the members of a classic Kafka group and their assignments. It creates the group if necessary.
// It is refused with StatusConflict if the group has members of the consumer protocol, and with StatusFenced if the
// stored generation is newer.
type SetGeneration struct {
	Group topic.Name
	KafkaGeneration
	By string
}

func (c *SetGeneration) fields(f *codec.Fields) {
	codec.Str(f, &c.Group, topic.MaxBytes)
	c.headFields(f)
	codec.Packed(f, &c.Members, KafkaMembersMax, (*KafkaMember).fields)
	codec.Str(f, &c.By, principalBytesMax)
}

// SetCheckedGeneration is a SetGeneration that dates a generation with members from the time at which the coordinator
// checked their topics. A later leader then notices a topic that was replaced while the command was on its way.
type SetCheckedGeneration struct {
	SetGeneration
	CheckedMs int64 // log time, unix ms
}

func (c *SetCheckedGeneration) fields(f *codec.Fields) {
	c.SetGeneration.fields(f)
	codec.UintMax(f, &c.CheckedMs, timeMsMax)
}

func (km *kafkaGroupMachine) onSetGeneration(c *SetGeneration, e *Effects) Result {
	return km.onSetCheckedGeneration(&SetCheckedGeneration{SetGeneration: *c, CheckedMs: km.m.next.timeMs}, e)
}

func (km *kafkaGroupMachine) onSetCheckedGeneration(c *SetCheckedGeneration, _ *Effects) Result {
	g, r := km.editKafkaGroup(c.Group, c.By)
	if g == nil {
		return r
	}
	if r, ok := g.admits(KafkaClassicGroup); !ok {
		return r
	}
	if c.Generation < g.Generation {
		return Result{Status: StatusFenced, Text: fmt.Sprintf("group %s is at generation %d", g.Name, g.Generation)}
	}

	// The offsets of an empty group expire some time after this, so an earlier time would shorten their life.
	changedMs := km.m.next.timeMs
	if len(c.Members) > 0 {
		changedMs = min(changedMs, c.CheckedMs)
	}

	return km.storeGeneration(g, c.KafkaGeneration, c.Members, changedMs)
}

// admits checks that the group has no members of another protocol.
func (g *KafkaGroup) admits(t KafkaGroupType) (Result, bool) {
	if g.Type == t || len(g.Members) == 0 {
		return Result{}, true
	}

	return Result{Status: StatusConflict,
		Text: fmt.Sprintf("group %s has members with group.protocol=%s; wait until they have left", g.Name, g.Type)}, false
}

// storeGeneration stores g, which must be a copy, with another generation, unless that exceeds a limit. joined must
// include the members that are new.
func (km *kafkaGroupMachine) storeGeneration(g *KafkaGroup, next KafkaGeneration, joined []KafkaMember,
	changedMs int64) Result {
	g.bytes += next.Bytes() - g.Bytes()
	before := g.KafkaGeneration
	g.KafkaGeneration = next
	g.ChangedMs = changedMs

	r := km.setKafkaGroup(g)
	if r.Status.Done() {
		km.m.queues.rememberMembers(g.Name, joined)
		km.m.queues.rememberSubscriptions(g, &before)
	}

	return r
}

// CommitOffsets sets offsets of a Kafka group. If it names a member, that member must be in the stored generation and
// belong to the identity By. If it names none, the group must be empty, and is created if necessary. Offsets of deleted
// partitions are left out.
type CommitOffsets struct {
	Group      topic.Name
	Generation int // In a consumer group, it is an epoch of the member; see KafkaConsumer.MayCommit.
	Member     string
	Offsets    []CommittedOffset
	By         string
}

func (c *CommitOffsets) fields(f *codec.Fields) {
	codec.Str(f, &c.Group, topic.MaxBytes)
	codec.UintMax(f, &c.Generation, math.MaxInt32)
	codec.Str(f, &c.Member, KafkaNameBytesMax)
	codec.Packed(f, &c.Offsets, PositionsMax, (*CommittedOffset).fields)
	codec.Str(f, &c.By, principalBytesMax)
}

func (km *kafkaGroupMachine) onCommitOffsets(c *CommitOffsets, _ *Effects) Result {
	m := km.m
	g, r := km.editKafkaGroup(c.Group, c.By)
	switch {
	case g == nil:
		return r
	case c.Member == "" && len(g.Members) > 0:
		return g.notEmpty()
	case c.Member != "" && !g.hasCommitter(c):
		return Result{Status: StatusFenced, Text: fmt.Sprintf("group %s has rebalanced; join it again", g.Name)}
	}

	// g is a copy, so these changes are dropped if setKafkaGroup refuses its new size.
	for _, o := range c.Offsets {
		if m.parts[o.Partition] != nil {
			o.timeMs = m.next.timeMs
			o.consumed = m.queues.commitConsumes(g.Name, c.By, o.Partition)
			m.queues.prepareCommit(g, &o)
			g.setOffset(&o)
		}
	}

	r = km.setKafkaGroup(g)
	if r.Status.Done() {
		m.queues.rememberUser(g.Name, c.By)
		if len(c.Offsets) > 0 {
			m.queues.makeLasting(g.Name)
		}
	}

	return r
}

// ResetOffsets is a CommitOffsets of an administrator.
type ResetOffsets struct{ CommitOffsets }

func (km *kafkaGroupMachine) onResetOffsets(c *ResetOffsets, e *Effects) Result {
	if err := (protector{km.m}).checkKafkaReset(c); err != nil {
		return protectionRefusal(err)
	}

	km.m.queues.rememberOffsets(c.Offsets)
	return km.onCommitOffsets(&c.CommitOffsets, e)
}

// hasCommitter reports whether the member of a commit is in the group, and may commit with that generation.
func (g *KafkaGroup) hasCommitter(c *CommitOffsets) bool {
	member := g.Member(c.Member)
	if member == nil || member.Principal != c.By {
		return false
	}
	if g.Type == KafkaConsumerGroup {
		return member.MayCommit(c.Generation, c.Offsets)
	}

	return c.Generation == g.Generation
}

// DeleteKafkaGroup removes a Kafka group that has no members, with its offsets.
type DeleteKafkaGroup struct {
	Group       topic.Name
	OnlyExpired bool // remove only what View.Expired returns
	By          string
}

func (c *DeleteKafkaGroup) fields(f *codec.Fields) {
	codec.Str(f, &c.Group, topic.MaxBytes)
	f.Bool(&c.OnlyExpired)
	codec.Str(f, &c.By, principalBytesMax)
}

func (km *kafkaGroupMachine) onDeleteKafkaGroup(c *DeleteKafkaGroup, _ *Effects) Result {
	m := km.m
	g, ok := km.KafkaGroup(c.Group)
	switch {
	case !ok:
		return Result{Status: StatusNotFound, Text: fmt.Sprintf("no Kafka group %q", c.Group)}
	case len(g.Members) > 0:
		return g.notEmpty()
	case m.dryRun:
		return Result{}
	}

	if expired, whole := m.next.Expired(g, m.next.timeMs); c.OnlyExpired && !whole {
		return km.setKafkaGroup(g.without(expired))
	}

	m.queues.rememberQueuesOf(g.Name)
	m.queues.forgetGroup(g.Name)
	btree.Delete(&km.kafkaGroups, g.Name)
	m.usage.countKafkaGroup(g, -1)
	return Result{}
}

// DeleteOffsets removes offsets of a Kafka group.
type DeleteOffsets struct {
	Group   topic.Name
	Offsets []CommittedOffset // Only the field Partition is used.
	By      string
}

func (c *DeleteOffsets) fields(f *codec.Fields) {
	codec.Str(f, &c.Group, topic.MaxBytes)
	codec.Packed(f, &c.Offsets, PositionsMax, func(o *CommittedOffset, f *codec.Fields) { codec.Uint(f, &o.Partition) })
	codec.Str(f, &c.By, principalBytesMax)
}

func (km *kafkaGroupMachine) onDeleteOffsets(c *DeleteOffsets, _ *Effects) Result {
	g, ok := km.KafkaGroup(c.Group)
	if !ok {
		return Result{Status: StatusNotFound, Text: fmt.Sprintf("no Kafka group %q", c.Group)}
	}

	km.m.queues.rememberOffsets(c.Offsets)

	g = g.clone()
	for _, asked := range c.Offsets {
		if o, ok := g.Offset(asked.Partition); ok {
			btree.Delete(&g.offsets, o.Partition)
			g.bytes -= o.bytes()
		}
	}
	return km.setKafkaGroup(g)
}

// NotNative is the answer if a Kafka group is used like a native one.
func NotNative(name topic.Name) Result {
	return Result{Status: StatusInvalid,
		Text: fmt.Sprintf("group %s is a Kafka group; other clients can only show, reset and remove it", name)}
}

func (g *KafkaGroup) notEmpty() Result {
	text := fmt.Sprintf("Kafka group %s has members; stop them first", g.Name)
	if slices.ContainsFunc(g.Members, func(m KafkaMember) bool { return m.InstanceID != "" }) {
		text += ", and wait for their session timeout, because a stopped static member stays until then"
	}

	return Result{Status: StatusConflict, Text: text}
}

// dropCommittedOffsets removes the offsets in a topic from all Kafka groups.
func (km *kafkaGroupMachine) dropCommittedOffsets(t *Topic) {
	// Partitions of other topics lie in between if the topic got more partitions later.
	first := slices.Min(t.Partitions)
	last := slices.Max(t.Partitions)
	inTopic := map[topic.PartitionID]bool{}
	for _, id := range t.Partitions {
		inTopic[id] = true
	}

	// The groups are stored after the walk, because their tree must not change while it is iterated.
	var changed []*KafkaGroup
	for g := range km.KafkaGroups("") {
		if o, ok := btree.First(&g.offsets, first); !ok || o.Partition > last {
			continue
		}

		c := g.clone()
		btree.DeleteBetween(&c.offsets, first, last, func(id topic.PartitionID, o *CommittedOffset) bool {
			if !inTopic[id] {
				return false
			}
			c.bytes -= o.bytes()
			return true
		})
		if c.bytes < g.bytes {
			changed = append(changed, c)
		}
	}

	for _, g := range changed {
		km.setKafkaGroup(g)
	}
}

// editKafkaGroup returns a copy of a group, or a new group, for setKafkaGroup. If it returns nil, r is the answer.
func (km *kafkaGroupMachine) editKafkaGroup(name topic.Name, by string) (g *KafkaGroup, r Result) {
	m := km.m
	if g, ok := km.KafkaGroup(name); ok {
		return g.clone(), r
	}

	if _, err := topic.ParseID(string(name)); err != nil {
		return nil, Result{Status: StatusInvalid, Text: err.Error()}
	}
	if _, ok := m.next.Group(name); ok {
		return nil, Result{Status: StatusExists,
			Text: fmt.Sprintf("group %s is a native group; give the Kafka client another group id", name)}
	}

	if r, ok := m.usage.groups.check(by, 1, m.limits.Groups, identityLimit(m.limits.Groups), LimitGroups, "groups"); !ok {
		return nil, r
	}
	return &KafkaGroup{Name: name, CreatedMs: m.next.timeMs, CreatedBy: by, ChangedMs: m.next.timeMs}, r
}

// setKafkaGroup stores a group, unless it has grown beyond a limit.
func (km *kafkaGroupMachine) setKafkaGroup(g *KafkaGroup) Result {
	m := km.m
	growth := g.bytes
	old, exists := km.KafkaGroup(g.Name)
	if exists {
		growth -= old.bytes
	}

	if growth > 0 && g.bytes > m.limits.OneGroupBytes {
		return limitReached(LimitGroupBytes, "at most %d bytes for the members and offsets of group %s",
			m.limits.OneGroupBytes, g.Name)
	}
	if r, ok := m.checkGroupShare(&m.limits, g.Name, g.CreatedBy, g.bytes-growth, growth); !ok || m.dryRun {
		return r
	}

	km.store(g)
	return Result{Created: !exists}
}

// store adds the group to a machine, or replaces it. It checks no limit.
func (km *kafkaGroupMachine) store(g *KafkaGroup) {
	km.m.usage.countKafkaGroup(g, 1)
	if old, exists := km.KafkaGroup(g.Name); exists {
		km.m.usage.countKafkaGroup(old, -1)
	}

	btree.Set(&km.kafkaGroups, g.Name, g)
}

// clone returns a copy of the group. Changes of the copy leave g as it is.
func (g *KafkaGroup) clone() *KafkaGroup {
	c := *g
	btree.Freeze(&c.offsets)
	btree.Freeze(&c.staged)
	btree.Freeze(&c.unstable)
	return &c
}

// without returns a clone of the group that lacks some of its offsets.
func (g *KafkaGroup) without(offsets []*CommittedOffset) *KafkaGroup {
	c := g.clone()
	for _, o := range offsets {
		btree.Delete(&c.offsets, o.Partition)
		c.bytes -= o.bytes()
	}
	return c
}

func (g *KafkaGroup) setOffset(o *CommittedOffset) {
	if old, ok := g.Offset(o.Partition); ok {
		g.bytes -= old.bytes()
	}
	btree.Set(&g.offsets, o.Partition, o)
	g.bytes += o.bytes()
}

// endMemberships empties all Kafka groups. Their consumers then join again, and continue at the committed offsets.
func (km *kafkaGroupMachine) endMemberships() {
	for _, old := range slices.Collect(km.KafkaGroups("")) {
		if len(old.Members) > 0 {
			empty := old.KafkaGeneration
			empty.Generation = min(old.Generation+1, math.MaxInt32)
			empty.Protocol = ""
			empty.Members = nil
			km.storeGeneration(old.clone(), empty, nil, km.m.next.timeMs)
		}
	}
}
