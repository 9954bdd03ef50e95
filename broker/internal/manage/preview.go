package manage

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const (
	// unfinishedShown is how many groups a preview names. It counts the others.
	unfinishedShown = 50

	// archiveLagMax is the lag beyond which a preview does not rely on the archive. A busy archive always lags a little,
	// because it uploads once a second.
	archiveLagMax = 10 * time.Second
)

// PreviewTopic says what a removal, a purge, a shorter retention or detaching a group would delete. All interfaces show
// its lines as they are.
func PreviewTopic(c *session.Caller, m *protocol.TopicPreview) (protocol.Message, *apierror.Error) {
	if err := c.Account.Matching.Acquire(c.Context(), 1); err != nil {
		return nil, apierror.ErrShutdown
	}
	unlock := sync.OnceFunc(func() { c.Account.Matching.Release(1) })
	defer unlock()

	view := c.Node.Replica.View()
	t, ok := view.Topic(topic.Name(m.Name))
	if !ok {
		return nil, topicNotFound(topic.Name(m.Name))
	}

	action := "remove it"
	var next protocol.TopicSpec
	switch {
	case m.Alter && m.Purge, m.Detach != "" && (m.Alter || m.Purge):
		return nil, apierror.Invalid("set only one of purge, alter and detach")
	case m.Detach != "":
		loss, fail := detachLoss(c, view, t.Name, topic.Name(m.Detach))
		if fail != nil {
			return nil, fail
		}
		return loss.response(), nil
	case m.Purge:
		action = "purge it"
	case m.Alter:
		var err error
		if next, err = setting.Topic.Alter(&t.Spec, &m.Spec, m.Reset, format.Latest); err != nil {
			return nil, apierror.Invalid("%v", err)
		}
		action = setting.AnyShortening(&t.Spec, &next)
	}

	loss := &protocol.TopicLoss{Incarnation: uint64(t.Incarnation), Restored: view.Import(t.Name) != nil}
	untilMs := c.Node.Replica.LogTimeMs() + previewAhead.Milliseconds()
	if action == "" {
		loss.Confirm = alterExtent(t, 0, 0).token()
		return loss, nil
	}

	if err := setting.CheckUnprotected(t.Name, &t.Spec, action); err != nil {
		return nil, apierror.Rejected(protocol.CodeConflict, err.Error())
	}
	if fail := checkDeadJobs(c, view, m, action); fail != nil {
		return nil, fail
	}

	p := preview{caller: c, view: view, lag: lagReader(c, view), topic: t, purge: m.Purge}
	if m.Alter {
		p.becomesQueue = next.Queue && !t.Spec.Queue

		// Lower limits delete nothing from a queue.
		retention, deleted := p.retention(&next, untilMs)
		if len(retention) > 0 || !next.Queue {
			loss.Lines = slices.Concat(retention, p.groupLines(), p.originalLines())
		}

		loss.Deletes = deleted > 0
		loss.Confirm = alterExtent(t, deleted, untilMs).token()
		return loss, nil
	}

	reach := removalExtent(view, t)
	if m.Purge {
		reach = purgeExtent(view, t)
	}

	loss.Confirm = reach.token()
	loss.Deletes = storedOffsets(view, t) > 0

	loss.Lines = slices.Concat(p.recordLines(), p.groupLines(), p.originalLines())
	unlock() // The identity's other requests need not wait for the leader.

	if _, creates := c.Node.Authority.Policy().AutoCreate(t.Name); creates && !m.Purge {
		loss.Lines = append(loss.Lines, "With auto_create, the next publish creates the topic again. The old one can "+
			"then return only as a copy, so stop the publishers first.")
	}

	loss.Lines = append(loss.Lines, p.archiveLine())
	return loss, nil
}

// preview describes one removal, purge or change of settings.
type preview struct {
	caller *session.Caller
	view   *state.View
	lag    *group.LagReader
	topic  *topicstate.Topic
	purge  bool

	becomesQueue bool
}

// recordLines counts offsets, so the number is only an upper bound if some of them have no committed record.
func (p *preview) recordLines() []string {
	var records, scheduled uint64
	bound := ""
	aborted := p.view.AbortedSpans()

	for _, id := range p.topic.Partitions {
		part, _ := p.view.Partition(id)
		records += uint64(part.Next - part.Low)
		scheduled += p.view.ScheduledFor(id)

		if max(part.RemovedBelow, aborted[id].End) > part.Low {
			bound = "up to "
		}
	}

	lines := []string{fmt.Sprintf("Records to delete: %s%d.", bound, records)}
	switch {
	case scheduled > 0 && p.purge:
		lines = append(lines, fmt.Sprintf("Scheduled records that stay: %d. They are published when they are due.",
			scheduled))
	case scheduled > 0:
		lines = append(lines, fmt.Sprintf("Scheduled records to delete: %d. They do not return with the topic.", scheduled))
	}

	return lines
}

// groupLines names the groups that have not finished the records. It only counts those that the caller may not see.
func (p *preview) groupLines() (lines []string) {
	subject := p.caller.Subject()
	unclaimed := p.unclaimed()
	var hidden, omitted int

	for _, name := range session.MatchingGroups(p.caller.Node.Authority.Policy(), p.view, p.topic.Name) {
		// As in describeQueue, the manager of a queue sees the groups that are attached to it.
		visible := session.DescribingGroup.Decide(subject, name).Allow || p.view.Attachment(p.topic.Name, name) != nil
		line := p.groupLine(name, unclaimed)

		switch {
		case line == "":
		case !visible:
			hidden++
		case len(lines) == unfinishedShown:
			omitted++
		default:
			lines = append(lines, line)
		}
	}

	if omitted > 0 {
		lines = append(lines, fmt.Sprintf("Further groups that have not finished: %d.", omitted))
	}
	if hidden > 0 {
		lines = append(lines, fmt.Sprintf("Groups that have not finished, and that you may not see: %d.", hidden))
	}
	if len(lines) == 0 && p.topic.Spec.Queue && p.view.Queue(p.topic).Unconsumed() > 0 {
		return []string{"Some records have not been consumed by any group."}
	}
	if len(lines) == 0 {
		return []string{"No group still needs them."}
	}

	return lines
}

// originalLines warns if queues keep records only because of the dead letters in this topic.
func (p *preview) originalLines() []string {
	for g := range p.view.DeadLetterGroups(p.topic.Name) {
		if len(p.view.QueuesWithOriginals(g, everyPosition)) > 0 {
			return []string{"Queues delete their dead records together with these dead letters. Restoring only this topic " +
				"does not undo that."}
		}
	}

	return nil
}

// groupLine says what a group of either kind still needs of the topic. It returns "" if the group needs nothing.
func (p *preview) groupLine(name topic.Name, unclaimed uint64) string {
	g, native := p.view.Group(name)
	if !native {
		return p.kafkaGroupLine(name)
	}

	var pending, dead uint64
	if g.Spec.DeadLetterTopic() == p.topic.Name {
		dead = min(p.copiedBy(g)+unclaimed, p.openDeadLetters(g))
	} else {
		for _, id := range p.topic.Partitions {
			pending += p.lag.Native(g, id).Records + p.held(id)
		}

		// The warning must not depend on the dead records, because they show what the filters have matched.
		if !seesWork(p.caller.Subject(), g, p.topic.Name) {
			return fmt.Sprintf("Group %s has filters, and may not have finished: up to %d pending. To see its dead "+
				"records, you need subscribe or consume.", name, pending)
		}

		// A replay delivers the original, so a dead letter in another topic still needs its record here.
		parked, copied := p.died(g, p.topic)
		dead = parked + min(copied, p.openDeadLetters(g))

		if former := p.formerDeadJobs(g); former > 0 {
			return fmt.Sprintf("Group %s has up to %d pending and %d dead. Up to %d records that became dead while this was "+
				"a queue may be parked, even if you have replayed or purged them; check 'waxwing dlq ls' afterward.",
				name, pending, dead, former)
		}
	}

	switch {
	case dead > 0:
		return fmt.Sprintf("Group %s has not finished: up to %d pending, up to %d dead.", name, pending, dead)
	case pending > 0:
		return fmt.Sprintf("Group %s has not finished: up to %d pending.", name, pending)
	}

	return ""
}

// formerDeadJobs counts the jobs that a former queue may park when it becomes a queue again. It parks each one whose
// dead letter is gone, because it cannot tell who has deleted that.
func (p *preview) formerDeadJobs(g *groupstate.Group) (count int) {
	if !p.becomesQueue {
		return 0
	}

	for _, id := range p.topic.Partitions {
		cursor, _ := p.view.Cursor(g.ID, id)
		count += cursor.OriginalCount()
	}

	return count
}

func (p *preview) kafkaGroupLine(name topic.Name) string {
	g, _ := p.view.KafkaGroup(name)
	var pending uint64

	for _, id := range p.topic.Partitions {
		offset, committed := g.Offset(id)
		if !committed {
			offset = &groupstate.CommittedOffset{Partition: id}
		}
		pending += p.lag.Kafka(offset).Records + p.held(id)
	}

	if pending == 0 {
		return ""
	}

	return fmt.Sprintf("Kafka group %s has not finished: up to %d pending.", name, pending)
}

// held counts the records that wait for an open transaction. They are not part of a group's lag.
func (p *preview) held(id topic.PartitionID) uint64 {
	return uint64(p.view.NextOffset(id) - p.view.Stable(id))
}

// died counts the records of a topic that a group has parked, and those that it may have copied to dead letters.
func (p *preview) died(g *groupstate.Group, t *topicstate.Topic) (parked, copied uint64) {
	var all uint64
	for _, id := range t.Partitions {
		cursor, _ := p.view.Cursor(g.ID, id)
		parked += uint64(cursor.ParkedCount())
		all += cursor.Dead
	}

	return parked, all - min(all, parked)
}

// copiedBy counts the records of all its present topics that a group may have copied to dead letters.
func (p *preview) copiedBy(g *groupstate.Group) (count uint64) {
	p.view.TopicsOf(&g.Spec, func(source *topicstate.Topic) bool {
		_, copied := p.died(g, source)
		count += copied
		return true
	})

	return count
}

// unclaimed counts the offsets of the topic that copiedBy attributes to no group. They may be dead letters from a
// removed topic, and so the last copy of any group's jobs.
func (p *preview) unclaimed() (count uint64) {
	for _, id := range p.topic.Partitions {
		count += uint64(p.view.NextOffset(id))
	}

	for g := range p.view.DeadLetterGroups(p.topic.Name) {
		count -= min(count, p.copiedBy(g))
	}

	return count
}

// openDeadLetters counts the records in a group's dead-letter topic that it has neither replayed nor purged. Some of
// them may belong to other groups.
func (p *preview) openDeadLetters(g *groupstate.Group) (count uint64) {
	t, ok := p.view.Topic(g.Spec.DeadLetterTopic())
	if !ok {
		return 0
	}

	for _, id := range t.Partitions {
		cursor, _ := p.view.Cursor(g.ID, id)
		count += cursor.Pending(p.view.NextOffset(id))
	}

	return count
}

// hasTieredRecords reports whether a restore of the topic would need objects of the tier.
func (p *preview) hasTieredRecords() bool {
	return slices.ContainsFunc(p.topic.Partitions, func(id topic.PartitionID) bool {
		part, _ := p.view.Partition(id)
		return part.Tier != nil
	})
}

// archiveLine says whether the archive could bring the records back. The bucket's URL and its errors are left out,
// because the caller may lack the right observe.
func (p *preview) archiveLine() string {
	doubt := func(reason string) string {
		return "Do not count on the archive to bring them back: " + reason + ". See: waxwing cluster status"
	}

	leader, keep, err := p.caller.Node.Replica.LeaderArchive(p.caller.Context())
	if err != nil {
		return doubt("the leader did not report its state")
	}

	switch status, tier := leader.Archive, leader.Tier; {
	case status == nil:
		return "The cluster writes no archive. Only a snapshot that you have saved could bring them back."
	case tier != nil && (tier.Error != "" || len(tier.Losses) > 0) && p.hasTieredRecords():
		return doubt("tiered storage reports an error")
	case status.Restorable == 0 || status.GapOpen():
		return doubt("it has no base for the latest records yet")
	case status.Error != "":
		return doubt("it reports an error")
	case status.AgeMs > archiveLagMax.Milliseconds():
		return doubt(fmt.Sprintf("it is %d s behind", status.AgeMs/1000))
	case keep == 0:
		return doubt("the nodes have different settings for it")
	}

	terms := fmt.Sprint("for ", units.Duration(keep))
	command := fmt.Sprintf("waxwing topic restore %s ARCHIVE_URL --decrypt-key FILE", p.topic.Name)

	if p.purge {
		terms += ", under a new name"
		command += " --before INDEX --as NEW_NAME"
	}

	return "The archive can bring them back " + terms + ": " + command
}
