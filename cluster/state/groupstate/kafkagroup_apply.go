package groupstate

import (
	"fmt"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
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

func (c *SetGeneration) Fields(f *codec.Fields) {
	codec.Str(f, &c.Group, topic.MaxBytes)
	c.headFields(f)
	codec.Packed(f, &c.Members, KafkaMembersMax, (*KafkaMember).Fields)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
}

// SetCheckedGeneration is a SetGeneration that dates a generation with members from the time at which the coordinator
// checked their topics. A later leader then notices a topic that was replaced while the command was on its way.
type SetCheckedGeneration struct {
	SetGeneration
	CheckedMs int64 // log time, unix ms
}

func (c *SetCheckedGeneration) Fields(f *codec.Fields) {
	c.SetGeneration.Fields(f)
	codec.UintMax(f, &c.CheckedMs, field.TimeMsMax)
}

// CheckGeneration returns the group as the command would leave it. If it returns nil, the Result is the refusal.
func (k *Checker) CheckGeneration(c *SetCheckedGeneration) (*KafkaGroup, apply.Result) {
	g, r := k.editKafkaGroup(c.Group, c.By)
	if g == nil {
		return nil, r
	}
	if r, ok := g.admits(KafkaClassicGroup); !ok {
		return nil, r
	}
	if c.Generation < g.Generation {
		return nil, apply.Result{Status: apply.StatusFenced,
			Text: fmt.Sprintf("group %s is at generation %d", g.Name, g.Generation)}
	}

	// The offsets of an empty group expire some time after this, so an earlier time would shorten their life.
	changedMs := k.TimeMs()
	if len(c.Members) > 0 {
		changedMs = min(changedMs, c.CheckedMs)
	}

	return k.withGeneration(g, c.KafkaGeneration, changedMs)
}

// SetCheckedGeneration applies the command.
func (m *Machine) SetCheckedGeneration(c *SetCheckedGeneration, _ *apply.Effects) apply.Result {
	g, r := m.CheckGeneration(c)
	if g == nil {
		return r
	}
	return m.storeGeneration(g, c.Members)
}

// admits checks that the group has no members of another protocol.
func (g *KafkaGroup) admits(t KafkaGroupType) (apply.Result, bool) {
	if g.Type == t || len(g.Members) == 0 {
		return apply.Result{}, true
	}

	return apply.Result{Status: apply.StatusConflict,
		Text: fmt.Sprintf("group %s has members with group.protocol=%s; wait until they have left", g.Name, g.Type)}, false
}

// withGeneration gives g, which must be a copy, another generation. It returns nil if that exceeds a limit.
func (k *Checker) withGeneration(g *KafkaGroup, next KafkaGeneration, changedMs int64) (*KafkaGroup, apply.Result) {
	g.bytes += next.Bytes() - g.Bytes()
	g.KafkaGeneration = next
	g.ChangedMs = changedMs
	return k.checkSize(g)
}

// storeGeneration stores a result of withGeneration. joined must include the members that are new.
func (m *Machine) storeGeneration(g *KafkaGroup, joined []KafkaMember) apply.Result {
	before := &KafkaGeneration{}
	if old, exists := m.KafkaGroup(g.Name); exists {
		before = &old.KafkaGeneration
	}

	r := m.store(g)
	m.rememberMembers(g.Name, joined)
	m.rememberSubscriptions(g, before)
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

func (c *CommitOffsets) Fields(f *codec.Fields) {
	codec.Str(f, &c.Group, topic.MaxBytes)
	codec.UintMax(f, &c.Generation, math.MaxInt32)
	codec.Str(f, &c.Member, KafkaNameBytesMax)
	codec.Packed(f, &c.Offsets, field.PositionsMax, (*CommittedOffset).Fields)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
}

// CheckCommit returns the group as the command would leave it. If it returns nil, the Result is the refusal.
func (k *Checker) CheckCommit(c *CommitOffsets) (*KafkaGroup, apply.Result) {
	return k.withCommit(c, func(...topic.PartitionID) {})
}

// withCommit is CheckCommit with a function for prepareCommit.
func (k *Checker) withCommit(c *CommitOffsets, beforeRewind func(...topic.PartitionID)) (*KafkaGroup, apply.Result) {
	g, r := k.editKafkaGroup(c.Group, c.By)
	switch {
	case g == nil:
		return nil, r
	case c.Member == "" && len(g.Members) > 0:
		return nil, g.notEmpty()
	case c.Member != "" && !g.hasCommitter(c):
		return nil, apply.Result{Status: apply.StatusFenced,
			Text: fmt.Sprintf("group %s has rebalanced; join it again", g.Name)}
	}

	// g is a copy, so these changes are dropped if checkSize refuses its new size.
	for _, o := range c.Offsets {
		if k.parts.Find(o.Partition) != nil {
			o.timeMs = k.TimeMs()
			o.consumed = k.commitConsumes(g.Name, c.By, o.Partition)
			k.prepareCommit(g, &o, beforeRewind)
			g.setOffset(&o)
		}
	}

	return k.checkSize(g)
}

// CommitOffsets applies the command.
func (m *Machine) CommitOffsets(c *CommitOffsets, _ *apply.Effects) apply.Result {
	g, r := m.withCommit(c, m.rememberFinished)
	if g == nil {
		return r
	}

	r = m.store(g)
	m.rememberUser(g.Name, c.By)
	if len(c.Offsets) > 0 {
		m.makeLasting(g.Name)
	}
	return r
}

// ResetOffsets is a CommitOffsets of an administrator.
type ResetOffsets struct{ CommitOffsets }

// CheckResetOffsets is CheckCommit for a reset.
func (k *Checker) CheckResetOffsets(c *ResetOffsets) (*KafkaGroup, apply.Result) {
	if err := k.checkKafkaReset(c); err != nil {
		return nil, ProtectionRefusal(err)
	}
	return k.CheckCommit(&c.CommitOffsets)
}

// ResetOffsets applies the command.
func (m *Machine) ResetOffsets(c *ResetOffsets, e *apply.Effects) apply.Result {
	if err := m.checkKafkaReset(c); err != nil {
		return ProtectionRefusal(err)
	}

	m.rememberOffsets(c.Offsets)
	return m.CommitOffsets(&c.CommitOffsets, e)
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

func (c *DeleteKafkaGroup) Fields(f *codec.Fields) {
	codec.Str(f, &c.Group, topic.MaxBytes)
	f.Bool(&c.OnlyExpired)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
}

// findKafkaGroup finds the group that a command names. If it returns nil, the Result is the refusal.
func (v *GroupView) findKafkaGroup(name topic.Name) (*KafkaGroup, apply.Result) {
	g, ok := v.KafkaGroup(name)
	if !ok {
		return nil, apply.Result{Status: apply.StatusNotFound, Text: fmt.Sprintf("no Kafka group %q", name)}
	}
	return g, apply.Result{}
}

// CheckDeleteKafkaGroup checks the command, and returns its group. If it returns nil, the Result is the refusal.
func (k *Checker) CheckDeleteKafkaGroup(c *DeleteKafkaGroup) (*KafkaGroup, apply.Result) {
	g, r := k.findKafkaGroup(c.Group)
	if g != nil && len(g.Members) > 0 {
		return nil, g.notEmpty()
	}
	return g, r
}

// DeleteKafkaGroup applies the command.
func (m *Machine) DeleteKafkaGroup(c *DeleteKafkaGroup, _ *apply.Effects) apply.Result {
	g, r := m.CheckDeleteKafkaGroup(c)
	if g == nil {
		return r
	}

	if expired, whole := m.Expired(g, m.TimeMs()); c.OnlyExpired && !whole {
		return m.setKafkaGroup(g.without(expired))
	}

	m.rememberQueuesOf(g.Name)
	m.forgetGroup(g.Name)
	btree.Delete(&m.kafkaGroups, g.Name)
	m.usage.countKafkaGroup(g, -1)
	return apply.Result{}
}

// DeleteOffsets removes offsets of a Kafka group.
type DeleteOffsets struct {
	Group   topic.Name
	Offsets []CommittedOffset // Only the field Partition is used.
	By      string
}

func (c *DeleteOffsets) Fields(f *codec.Fields) {
	codec.Str(f, &c.Group, topic.MaxBytes)
	codec.Packed(f, &c.Offsets, field.PositionsMax,
		func(o *CommittedOffset, f *codec.Fields) { codec.Uint(f, &o.Partition) })
	codec.Str(f, &c.By, field.PrincipalBytesMax)
}

// CheckDeleteOffsets finds the group of the command. If it returns nil, the Result is the refusal.
func (k *Checker) CheckDeleteOffsets(c *DeleteOffsets) (*KafkaGroup, apply.Result) {
	return k.findKafkaGroup(c.Group)
}

// DeleteOffsets applies the command.
func (m *Machine) DeleteOffsets(c *DeleteOffsets, _ *apply.Effects) apply.Result {
	g, r := m.CheckDeleteOffsets(c)
	if g == nil {
		return r
	}

	m.rememberOffsets(c.Offsets)

	g = g.clone()
	for _, asked := range c.Offsets {
		if o, ok := g.Offset(asked.Partition); ok {
			btree.Delete(&g.offsets, o.Partition)
			g.bytes -= o.bytes()
		}
	}
	return m.setKafkaGroup(g)
}

// NotNative is the answer if a Kafka group is used like a native one.
func NotNative(name topic.Name) apply.Result {
	return apply.Result{Status: apply.StatusInvalid,
		Text: fmt.Sprintf("group %s is a Kafka group; other clients can only show, reset and remove it", name)}
}

func (g *KafkaGroup) notEmpty() apply.Result {
	text := fmt.Sprintf("Kafka group %s has members; stop them first", g.Name)
	if slices.ContainsFunc(g.Members, func(m KafkaMember) bool { return m.InstanceID != "" }) {
		text += ", and wait for their session timeout, because a stopped static member stays until then"
	}

	return apply.Result{Status: apply.StatusConflict, Text: text}
}

// dropCommittedOffsets removes the offsets in a topic from all Kafka groups.
func (m *Machine) dropCommittedOffsets(t *topicstate.Topic) {
	// Partitions of other topics lie in between if the topic got more partitions later.
	first := slices.Min(t.Partitions)
	last := slices.Max(t.Partitions)
	inTopic := map[topic.PartitionID]bool{}
	for _, id := range t.Partitions {
		inTopic[id] = true
	}

	// The groups are stored after the walk, because their tree must not change while it is iterated.
	var changed []*KafkaGroup
	for g := range m.KafkaGroups("") {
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
		m.setKafkaGroup(g)
	}
}

// editKafkaGroup returns a copy of a group, or a new group, for setKafkaGroup. If it returns nil, r is the answer.
func (k *Checker) editKafkaGroup(name topic.Name, by string) (g *KafkaGroup, r apply.Result) {
	if g, ok := k.KafkaGroup(name); ok {
		return g.clone(), r
	}

	if _, err := topic.ParseID(string(name)); err != nil {
		return nil, apply.Result{Status: apply.StatusInvalid, Text: err.Error()}
	}
	if _, ok := k.Group(name); ok {
		return nil, apply.Result{Status: apply.StatusExists,
			Text: fmt.Sprintf("group %s is a native group; give the Kafka client another group id", name)}
	}

	if r, ok := k.groupCounts.Check(by, 1, k.limits.Groups, apply.IdentityLimit(k.limits.Groups), apply.LimitGroups,
		"groups"); !ok {
		return nil, r
	}
	return &KafkaGroup{Name: name, CreatedMs: k.TimeMs(), CreatedBy: by, ChangedMs: k.TimeMs()}, r
}

// checkSize returns g, or nil if it has grown beyond a limit.
func (k *Checker) checkSize(g *KafkaGroup) (*KafkaGroup, apply.Result) {
	growth := g.bytes
	if old, exists := k.KafkaGroup(g.Name); exists {
		growth -= old.bytes
	}

	if growth > 0 && g.bytes > k.limits.OneGroupBytes {
		return nil, apply.LimitReached(apply.LimitGroupBytes, "at most %d bytes for the members and offsets of group %s",
			k.limits.OneGroupBytes, g.Name)
	}
	if r, ok := k.checkGroupShare(k.limits, g.Name, g.CreatedBy, g.bytes-growth, growth); !ok {
		return nil, r
	}

	return g, apply.Result{}
}

// setKafkaGroup stores a group, unless it has grown beyond a limit.
func (m *Machine) setKafkaGroup(g *KafkaGroup) apply.Result {
	if fits, r := m.checkSize(g); fits == nil {
		return r
	}
	return m.store(g)
}

// store adds the group to a machine, or replaces it. It checks no limit.
func (m *Machine) store(g *KafkaGroup) apply.Result {
	m.usage.countKafkaGroup(g, 1)
	old, exists := m.KafkaGroup(g.Name)
	if exists {
		m.usage.countKafkaGroup(old, -1)
	}

	btree.Set(&m.kafkaGroups, g.Name, g)
	return apply.Result{Created: !exists}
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

// EndMemberships empties all Kafka groups. Their consumers then join again, and continue at the committed offsets.
func (m *Machine) EndMemberships() {
	for _, old := range slices.Collect(m.KafkaGroups("")) {
		if len(old.Members) > 0 {
			empty := old.KafkaGeneration
			empty.Generation = min(old.Generation+1, math.MaxInt32)
			empty.Protocol = ""
			empty.Members = nil

			g, _ := m.withGeneration(old.clone(), empty, m.TimeMs()) // A group can always shrink.
			m.storeGeneration(g, nil)
		}
	}
}
