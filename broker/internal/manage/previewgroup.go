package manage

import (
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// PreviewGroup says what the removal of a group or a change of its settings would delete. It also refuses the settings
// that the cluster would refuse whatever topics and groups it has.
func PreviewGroup(c *session.Caller, m *protocol.GroupPreview) (protocol.Message, *apierror.Error) {
	name := topic.Name(m.Name)
	view := c.Node.Replica.View()

	switch {
	case m.Create && m.Alter:
		return nil, apierror.Invalid("set either create or alter")
	case !m.Create && !m.Alter:
		loss, fail := removalLoss(c, view, name)
		if fail != nil {
			return nil, fail
		}
		return loss.response(), nil
	}

	// The code is not "unsupported", which tells a client that the broker has no previews of groups.
	if err := c.Node.Replica.CheckGroupSettings(&m.Spec); err != nil {
		return nil, apierror.Rejected(protocol.CodeConflict, err.Error())
	}
	if fail := refuseDeepPatterns(c, name, &m.Spec); fail != nil {
		return nil, fail
	}

	slices.SortFunc(m.Spec.Filters, protocol.CompareFilters)
	if m.Create {
		if err := setting.Group.Complete(&m.Spec, format.Latest); err != nil {
			return nil, apierror.Invalid("%v", err)
		}
		return &protocol.TopicLoss{}, nil
	}

	g, ok := view.Group(name)
	if !ok {
		return nil, group.NotNative(view, name)
	}
	next, err := setting.Group.Alter(&g.Spec, &m.Spec, m.Reset, format.Latest)
	if err != nil {
		return nil, apierror.Invalid("%v", err)
	}
	return alterLoss(c, view, g, &next).response(), nil
}

// groupLoss is what a group gives up when it leaves queues or its dead-letter topic. It leaves out the queues that the
// caller may not see, because the change needs a permission on each of them.
type groupLoss struct {
	subject *policy.Subject
	view    *state.View
	name    topic.Name
	native  *groupstate.Group // nil for a Kafka group
	id      uint64
	action  string

	lines      []string
	omitted    int    // queues beyond unfinishedShown
	deleted    uint64 // the most records that queues delete at once
	unfinished uint64 // jobs that queues stop keeping for the group
	dead       uint64 // dead records that the group may be unable to replay
}

func newGroupLoss(c *session.Caller, view *state.View, name topic.Name, action string) (*groupLoss, *apierror.Error) {
	l := &groupLoss{subject: c.Subject(), view: view, name: name, action: action}

	if g, ok := view.Group(name); ok {
		l.native = g
		l.id = uint64(g.ID)
		return l, nil
	}
	if g, ok := view.KafkaGroup(name); ok {
		l.id = uint64(g.CreatedMs)
		return l, nil
	}
	return nil, group.NotFound(name)
}

// removalLoss returns what the removal of a group of either kind would take.
func removalLoss(c *session.Caller, view *state.View, name topic.Name) (*groupLoss, *apierror.Error) {
	l, fail := newGroupLoss(c, view, name, "delete-group")
	if fail != nil {
		return nil, fail
	}

	c.Search(func() {
		for _, queue := range view.CountingQueues(name) {
			l.leave(queue)
		}
		l.loseDeadRecords()
	})
	return l, nil
}

// detachLoss returns what a queue would delete without a group.
func detachLoss(c *session.Caller, view *state.View, queue, name topic.Name) (*groupLoss, *apierror.Error) {
	if view.Attachment(queue, name) == nil {
		return nil, apierror.Rejected(protocol.CodeNotFound, fmt.Sprintf(
			"group %q is not attached to %s; to list its groups, run: waxwing topic show %[2]s", name, queue))
	}

	l, fail := newGroupLoss(c, view, name, "detach")
	if fail != nil {
		return nil, fail
	}

	t, _ := view.Topic(queue)
	c.Search(func() { l.leave(t) })
	return l, nil
}

// alterLoss returns what a group would give up with other settings.
func alterLoss(c *session.Caller, view *state.View, g *groupstate.Group, next *protocol.GroupSpec) *groupLoss {
	l := &groupLoss{subject: c.Subject(), view: view, name: g.Name, native: g, id: uint64(g.ID), action: alterGroupAction}
	movesDeadLetters := g.Spec.DeadLetter != "" && g.Spec.DeadLetter != next.DeadLetter

	leavesTopic := slices.ContainsFunc(c.TopicsOf(view, &g.Spec), func(t *topicstate.Topic) bool {
		return !next.Matches(t.Name) && session.MayUse(l.subject, t.Name)
	})
	if !leavesTopic && !movesDeadLetters {
		return l
	}

	c.Search(func() {
		for _, queue := range view.CountingQueues(g.Name) {
			if !groupstate.UsesTopic(next, queue.Name) {
				l.leave(queue)
			} else if movesDeadLetters {
				l.loseOriginals(queue)
			}
		}
		l.loseDeadRecords()
	})
	return l
}

// leave adds a queue that will keep nothing for the group.
func (l *groupLoss) leave(t *topicstate.Topic) {
	if !session.MayUse(l.subject, t.Name) {
		return
	}

	queue := l.view.Queue(t)
	var unfinished, deleted uint64
	if l.hidesWork(t) {
		unfinished = storedOffsets(l.view, t)
		deleted = unfinished
	} else {
		deleted = queue.NeededOnlyBy(l.name)
		for _, attached := range queue.Groups() {
			if attached.Name == string(l.name) {
				unfinished = attached.Pending + attached.Dead
			}
		}
	}

	l.unfinished += unfinished
	l.deleted += deleted
	if unfinished > 0 {
		l.addLine(fmt.Sprintf("The queue %s will keep nothing for group %s: it may delete up to %s, up to %d at once.",
			t.Name, l.name, plural(unfinished, "unfinished record"), deleted))
	}
}

// loseOriginals adds a queue that keeps jobs only while the group can replay their dead letters.
func (l *groupLoss) loseOriginals(t *topicstate.Topic) {
	if !session.MayUse(l.subject, t.Name) {
		return
	}

	originals := storedOffsets(l.view, t)
	if !l.hidesWork(t) {
		originals = l.view.Queue(t).Originals(l.native)
	}

	l.deleted += originals
	if originals > 0 {
		l.addLine(fmt.Sprintf("The queue %s deletes up to %s at once.", t.Name, plural(originals, "dead record")))
	}
}

func (l *groupLoss) loseDeadRecords() {
	if l.native == nil || !session.DescribingGroup.Decide(l.subject, l.name).Allow {
		return
	}

	l.dead = countDead(l.subject, l.view, l.native).All
	if l.dead > 0 {
		l.lines = append(l.lines, fmt.Sprintf("Group %s has up to %s. It cannot replay those of a topic that it no "+
			"longer uses, and a queue then deletes their originals. Replay them first.",
			l.name, plural(l.dead, "dead record")))
	}
}

// hidesWork reports whether exact counts would tell the caller what the group's filters have matched.
func (l *groupLoss) hidesWork(t *topicstate.Topic) bool {
	return l.native != nil && !seesWork(l.subject, l.native, t.Name)
}

func (l *groupLoss) addLine(line string) {
	if len(l.lines) == unfinishedShown {
		l.omitted++
		return
	}
	l.lines = append(l.lines, line)
}

const alterGroupAction = "alter-group"

func (l *groupLoss) extent() *extent {
	return &extent{action: l.action, subject: l.id, counts: []uint64{l.deleted, l.unfinished, l.dead}}
}

func (l *groupLoss) response() *protocol.TopicLoss {
	// Settings that delete nothing need no confirmation, so a busy queue must not make them fail.
	shown := l.extent()
	if l.action == alterGroupAction && l.deleted == 0 {
		shown.counts = []uint64{0, unbounded, unbounded}
	}

	loss := &protocol.TopicLoss{Lines: l.lines, Deletes: l.deleted > 0, Confirm: shown.token()}
	if l.omitted > 0 {
		loss.Lines = append(loss.Lines, fmt.Sprintf("Further queues: %d. All queues together delete up to %s at once.",
			l.omitted, plural(l.deleted, "record")))
	}
	return loss
}

// storedOffsets counts the offsets of a topic that retention has not passed.
func storedOffsets(view *state.View, t *topicstate.Topic) (count uint64) {
	for _, id := range t.Partitions {
		p, _ := view.Partition(id)
		count += uint64(p.Next - p.Low)
	}
	return count
}
