package manage

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// CreateGroup creates a group. It succeeds if the group exists with the same settings.
func CreateGroup(c *session.Caller, auth cluster.AuthVersion,
	m *protocol.GroupCreate) (protocol.Message, *apierror.Error) {
	name := topic.Name(m.Name)
	slices.SortFunc(m.Spec.Filters, protocol.CompareFilters) // The order of filters must not make settings differ.

	// Check a copy with the defaults filled in. The command keeps the settings as given, because the state machine fills
	// in the defaults of the cluster's version.
	complete := m.Spec
	if err := setting.Group.Complete(&complete, format.Latest); err != nil {
		return nil, apierror.Invalid("%v", err)
	}
	if fail := requireClusterVersion(c, &m.Spec); fail != nil {
		return nil, fail
	}
	if fail := requireTopics(c, name, m.Spec.Topics); fail != nil {
		return nil, fail
	}
	if fail := refuseDeepPatterns(c, name, &m.Spec); fail != nil {
		return nil, fail
	}
	if fail := mayAddTopics(c, name, m.Spec.Topics, true); fail != nil {
		return nil, fail
	}

	cmd := groupstate.CreateGroup{Name: name, Spec: m.Spec, By: string(c.Peer.Principal)}
	if fail := startPositions(c, &cmd, m); fail != nil {
		return nil, fail
	}
	if fail := ensureDeadLetterTopic(c, auth, name, m.Spec.DeadLetterTopic()); fail != nil {
		return nil, fail
	}

	r, index, fail := c.Do(auth, createCommand(c, &cmd, &complete))
	if fail != nil {
		return nil, fail
	}
	return groupAnswer(c, index, r.Created, name)
}

// requireClusterVersion refuses settings that must wait until an upgrade is finalized. The leader would refuse them
// too, but only after the dead-letter topic was created, and a leader with an older release cannot name the remedy.
func requireClusterVersion(c *session.Caller, spec *protocol.GroupSpec) *apierror.Error {
	if c.Node.Replica.CheckGroupSettings(spec) == nil {
		return nil
	}
	if fail := c.After(protocol.AfterLinearizable); fail != nil { // The upgrade may just have been finalized.
		return fail.WithOutcome(protocol.OutcomeRejected)
	}

	if err := c.Node.Replica.CheckGroupSettings(spec); err != nil {
		return apierror.Rejected(protocol.CodeUnsupported, err.Error())
	}
	return nil
}

// requireTopics refuses to give a group a topic that is missing, which is usually a typing error. The group may keep
// one that was deleted.
func requireTopics(c *session.Caller, name topic.Name, topics []string) *apierror.Error {
	if missingTopic(c, name, topics) == nil {
		return nil
	}
	if fail := c.After(protocol.AfterLinearizable); fail != nil { // this node may be behind
		return fail
	}
	return missingTopic(c, name, topics)
}

// missingTopic skips patterns, and topics that the caller has no right to: an error would reveal which of them exist.
func missingTopic(c *session.Caller, groupName topic.Name, topics []string) *apierror.Error {
	view := c.Node.Replica.View()
	g, _ := view.Group(groupName)
	for _, text := range topics {
		if g != nil && slices.Contains(g.Spec.Topics, text) {
			continue
		}
		name, err := topic.ParseName(text)
		if _, exists := view.Topic(name); err == nil && !exists && session.MayUse(c.Subject(), name) {
			return topicNotFound(name).WithOutcome(protocol.OutcomeRejected)
		}
	}

	return nil
}

// refuseDeepPatterns refuses the patterns that cannot be matched cheaply. A group may keep those that it has.
func refuseDeepPatterns(c *session.Caller, name topic.Name, spec *protocol.GroupSpec) *apierror.Error {
	var kept protocol.GroupSpec
	if g, exists := c.Node.Replica.View().Group(name); exists {
		kept = g.Spec
	}

	return cmp.Or(checkDepth(spec.Topics, kept.Topics), checkDepth(spec.Ranks, kept.Ranks))
}

func checkDepth(patterns, kept []string) *apierror.Error {
	for _, pattern := range patterns {
		if err := topic.CheckDepth(pattern); err != nil && !slices.Contains(kept, pattern) {
			return apierror.Invalid("%v", err)
		}
	}

	return nil
}

// startPositions sets where a new group starts. The state machine fills in the first and last offsets; other positions
// are looked up here.
func startPositions(c *session.Caller, cmd *groupstate.CreateGroup, m *protocol.GroupCreate) *apierror.Error {
	switch m.Start {
	case protocol.StartLatest:
		cmd.Start = groupstate.StartAtEnd
		return nil
	case protocol.StartEarliest:
		cmd.Start = groupstate.StartAtEarliest
		return nil
	}

	view := c.Node.Replica.View()
	topics := c.TopicsOf(view, &cmd.Spec)

	var partitions []topic.PartitionID
	for _, t := range topics {
		partitions = append(partitions, t.Partitions...)
	}

	matched := 0
	var hidden []topic.Position
	starts := c.Starts(m.Start, m.Value, slices.Values(partitions))
	for _, t := range topics {
		// Topics that the caller may not see get positions too. But they are not counted and their errors are ignored,
		// because an error would reveal that they exist. The exception is a bucket that does not answer, where another try
		// finds the right position.
		visible := session.MayUse(c.Subject(), t.Name)
		if visible {
			matched += len(t.Partitions)
		} else if m.Start == protocol.StartOffset {
			continue
		}

		for _, id := range t.Partitions {
			p, _ := view.Partition(id)
			at, startFail := starts.Of(p)
			if startFail != nil && (visible || startFail == apierror.ErrPending) {
				return startFail
			}

			switch position := (topic.Position{Partition: id, Offset: at}); {
			case startFail != nil || at == 0: // A partition without a position starts at its first record.
			case visible:
				cmd.Starts = append(cmd.Starts, position)
			default:
				hidden = append(hidden, position)
			}
		}
	}

	switch {
	case m.Start == protocol.StartOffset && matched != 1:
		return apierror.Invalid("a start offset needs exactly one partition, but the group has %d; start at earliest, "+
			"latest or a time, then set each partition's offset with 'waxwing group reset'", matched)
	case len(cmd.Starts) > field.PositionsMax:
		return tooManyPositions()
	}

	cmd.Starts = append(cmd.Starts, hidden[:min(len(hidden), field.PositionsMax-len(cmd.Starts))]...)
	return nil
}

func tooManyPositions() *apierror.Error {
	return apierror.New(protocol.CodeLimit,
		fmt.Sprintf("more than %d partitions would start at their own position; start at the earliest or latest "+
			"record, and then reset one topic at a time", field.PositionsMax)).WithLimit("group_partitions")
}

// GetGroup shows a group, its positions, and its leased, retried and scheduled records.
func GetGroup(c *session.Caller, q *protocol.GroupGet) (protocol.Message, *apierror.Error) {
	view := c.Node.Replica.View()
	if g, ok := view.KafkaGroup(topic.Name(q.Name)); ok {
		return describeKafkaGroup(c, view, g), nil
	}

	m, fail := measureGroup(c, topic.Name(q.Name))
	view = c.Node.Replica.View()
	if g, ok := view.Group(topic.Name(q.Name)); ok && fail == nil {
		addWork(c, view, g, &m.(*protocol.ConsumerGroup).Info)
	}
	return m, fail
}

// measureGroup returns a group with its positions, its lag and its members.
func measureGroup(c *session.Caller, name topic.Name) (protocol.Message, *apierror.Error) {
	view := c.Node.Replica.View()
	if g, ok := view.KafkaGroup(name); ok {
		return kafkaGroupAnswer(c, view, g), nil
	}

	g, ok := view.Group(name)
	if !ok {
		return nil, group.NotFound(name)
	}

	m, fail := groupAnswer(c, 0, false, name)
	if fail != nil {
		return nil, fail
	}

	info := &m.(*protocol.ConsumerGroup).Info
	info.Members = c.Node.Groups.Leases(c.Context(), g)
	hideLeases(c.Subject(), g, &info.Members)

	// Only the counts know of a worker that is between two requests over HTTPS. Without them, fewer troubles are found.
	var leases *group.LeaseCounts
	if info.Members.Known {
		leases, _ = c.Node.Groups.CountLeases(c.Context(), []uint64{uint64(g.ID)})
	}

	reader := lagReader(c, view)
	measure := func(id topic.PartitionID) group.Lag { return reader.Native(g, id) }
	lag := measureLag(c, view, anyGroup{Native: g}, info, measure)
	info.RankLags = rankLags(&g.Spec, info.Positions)

	dead, troubles := judgeNative(c, view, g, lag, leases)
	info.Lag.Dead = dead.All
	info.Lag.Parked = dead.Parked
	info.Lag.Incomplete = info.Lag.Incomplete || !dead.Complete
	info.Troubles = troubles
	return m, nil
}

// judgeNative returns the dead records and the troubles of a group, as far as the caller may know them.
func judgeNative(c *session.Caller, view *state.View, g *groupstate.Group, lag group.Lag,
	leases *group.LeaseCounts) (group.DeadCount, []protocol.GroupTrouble) {
	viewer := deadViewer(c.Subject(), g)
	dead := group.CountDead(view, g, viewer)
	facts := &group.Facts{Group: group.Any{Native: g}, Lag: lag, Dead: dead.All, Leases: leases,
		SeesAllWork: viewer.SeesAllWork, SeesDeadLetters: viewer.SeesDeadLetters}
	return dead, c.Node.Groups.Troubles(view, facts)
}

// countDead counts those dead records of a group that a subject may know of.
func countDead(subject *policy.Subject, view *state.View, g *groupstate.Group) group.DeadCount {
	return group.CountDead(view, g, deadViewer(subject, g))
}

func deadViewer(subject *policy.Subject, g *groupstate.Group) group.DeadViewer {
	return group.DeadViewer{
		SeesWork:        func(name topic.Name) bool { return seesWork(subject, g, name) },
		SeesAllWork:     seesAllWork(subject, g),
		SeesDeadLetters: seesDeadLetters(subject, g),
	}
}

// measuringMax limits the time for one page of groups with their lag. Each group may have many partitions.
const measuringMax = time.Second

// ListGroups lists the groups that the client may describe, a page at a time.
func ListGroups(c *session.Caller, m *protocol.GroupList) (protocol.Message, *apierror.Error) {
	limit := pageOf(m.Max, pageEntriesMax)
	answer := &protocol.ConsumerGroups{}
	subject := c.Subject()
	view := c.Node.Replica.View()
	began := time.Now()

	for name, g := range allGroups(view, m.From) {
		if !session.DescribingGroup.Decide(subject, name).Allow {
			continue
		}

		// A page has at least one group, so that the client always advances.
		outOfTime := m.Lag && len(answer.Groups) > 0 && time.Since(began) > measuringMax
		if len(answer.Groups) == limit || outOfTime {
			answer.More = true
			break
		}

		if !m.Lag {
			answer.Groups = append(answer.Groups, g.info(subject, view))
		} else if one, fail := measureGroup(c, name); fail == nil { // It fails if the group was just deleted.
			// A list has only the totals of each group.
			info := one.(*protocol.ConsumerGroup).Info
			info.Positions = nil
			info.Members.List = nil
			info.Members.Work = nil
			info.Unattached = nil
			answer.Groups = append(answer.Groups, info)
		}
	}

	return answer, nil
}

// PauseGroup stops or resumes deliveries.
func PauseGroup(c *session.Caller, auth cluster.AuthVersion,
	m *protocol.GroupPause) (protocol.Message, *apierror.Error) {
	name := topic.Name(m.Name)
	cmd := &groupstate.PauseGroup{Name: name, Paused: m.Paused, By: string(c.Peer.Principal)}
	_, index, fail := c.Do(auth, state.Encode(cmd))
	if fail != nil {
		return nil, fail
	}
	return groupAnswer(c, index, false, name)
}

// DeleteGroup removes a group. A Kafka group must have no members.
func DeleteGroup(c *session.Caller, auth cluster.AuthVersion,
	m *protocol.GroupDelete) (protocol.Message, *apierror.Error) {
	name := topic.Name(m.Name)
	if fail := mayRemoveGroup(c, name); fail != nil {
		return nil, fail
	}

	if m.Confirm != "" {
		loss, fail := removalLoss(c, c.Node.Replica.View(), name)
		if fail != nil {
			return nil, fail
		}
		if fail := loss.extent().checkWithin(m.Confirm, "group "+m.Name); fail != nil {
			return nil, fail
		}
	}

	removal := groupstate.DeleteGroup{Name: name, By: string(c.Peer.Principal)}
	cmd := state.Encode(&removal)
	if m.Prune {
		cmd = state.Encode(&state.PruneGroup{DeleteGroup: removal})
	}
	if _, ok := c.Node.Replica.View().KafkaGroup(name); ok {
		cmd = state.Encode(&groupstate.DeleteKafkaGroup{Group: name, By: string(c.Peer.Principal)})
	}

	_, index, fail := c.Do(auth, cmd)
	if fail != nil {
		return nil, fail
	}

	c.Node.Logger.Info("group deleted", "group", name, "by", c.Peer.Principal)
	return &protocol.OK{Applied: index}, nil
}

// groupAnswer returns the current state of a group, with its positions in the topics that the client may see.
func groupAnswer(c *session.Caller, index uint64, created bool, name topic.Name) (protocol.Message, *apierror.Error) {
	view := c.Node.Replica.View()
	g, ok := view.Group(name)
	if !ok {
		return nil, group.NotFound(name)
	}

	subject := c.Subject()
	a := &protocol.ConsumerGroup{Applied: max(index, view.Applied()), Created: created, Info: groupInfo(g)}
	c.Search(func() { a.Info.Unattached = unattachedQueues(subject, view, name) })

	for _, t := range c.TopicsOf(view, &g.Spec) {
		if !session.MayUse(subject, t.Name) {
			continue
		}

		showsWork := seesWork(subject, g, t.Name)
		for i, id := range t.Partitions {
			part, _ := view.Partition(id)
			cur, _ := view.Cursor(g.ID, id)
			position := protocol.GroupPosition{Topic: string(t.Name), Partition: uint32(i), AckFloor: int64(cur.AckFloor),
				End: int64(part.Next), Pending: aboveFloor(cur, part.Next), Lost: cur.Lost, Removed: cur.Skipped.Removed}

			if showsWork {
				position.Pending = cur.Pending(part.Next)
				position.Retries = cur.Retries
				position.Parked = uint64(cur.ParkedCount())
				position.Replayed = uint64(cur.PendingReplayCount())
				position.Expired = cur.Skipped.Expired
				position.Filtered = cur.Skipped.Filtered
			}
			a.Info.Positions = append(a.Info.Positions, position)
		}

		if len(a.Info.Positions) >= field.PositionsMax {
			break
		}
	}

	// The loop stops only between topics, so the last one may have exceeded the limit.
	a.Info.Positions = a.Info.Positions[:min(len(a.Info.Positions), field.PositionsMax)]
	return a, nil
}

func groupInfo(g *groupstate.Group) protocol.GroupInfo {
	return protocol.GroupInfo{Name: string(g.Name), Created: codec.TimeOf(g.CreatedMs), CreatedBy: g.CreatedBy,
		Kind: protocol.GroupNative, Paused: g.Paused, GroupSpec: g.Spec}
}

// measureLag adds the lag to each position of a group, and sums it up.
func measureLag(c *session.Caller, view *state.View, g anyGroup, info *protocol.GroupInfo,
	measure func(topic.PartitionID) group.Lag) (total group.Lag) {
	n := c.Node
	list := info.Positions
	sum := &protocol.GroupLag{Incomplete: len(list) == field.PositionsMax || !g.isVisible(c.Subject(), view)}

	// One answer may read only a limited amount. A random order keeps the same busy partitions from using it up every
	// time.
	for _, i := range rand.Perm(len(list)) {
		p := &list[i]
		if t, ok := view.Topic(topic.Name(p.Topic)); ok && int(p.Partition) < len(t.Partitions) {
			lag := measure(t.Partitions[p.Partition])
			total.Add(lag)
			p.Pending = lag.Records
			p.Blocked = isBlocked(n.Authority.Policy(), view, info, t, lag.Origin)
			if lag.OldestMs != 0 {
				p.Oldest, p.AgeMs = codec.TimeOf(lag.OldestMs), max(n.Replica.LogTimeMs()-lag.OldestMs, 0)
			}
		}

		sum.Records += p.Pending
		sum.Seconds = max(sum.Seconds, float64(p.AgeMs)/1000)
	}

	info.Lag = sum
	return total
}

// rankLags sums up measured positions by their rank. The rank of the unlisted topics appears only if it has a topic.
func rankLags(spec *protocol.GroupSpec, positions []protocol.GroupPosition) (lags []protocol.RankLag) {
	if len(spec.Ranks) == 0 {
		return nil
	}

	for _, pattern := range spec.Ranks {
		lags = append(lags, protocol.RankLag{Rank: pattern})
	}

	for _, p := range positions {
		rank := spec.RankOf(topic.Name(p.Topic))
		if rank == len(lags) {
			lags = append(lags, protocol.RankLag{})
		}

		lags[rank].Records += p.Pending
		lags[rank].Seconds = max(lags[rank].Seconds, float64(p.AgeMs)/1000)
	}
	return lags
}
