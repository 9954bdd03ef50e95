package manage

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
)

// checkEndOfQueue refuses to turn a queue into a plain topic while a group can replay dead letters from it. A plain
// topic does not track which records they stand for.
func checkEndOfQueue(c *session.Caller, t *topicstate.Topic, next *protocol.TopicSpec) *apierror.Error {
	if !t.Spec.Queue || next.Queue {
		return nil
	}
	if fail := c.After(protocol.AfterLinearizable); fail != nil { // A job may just have died, or have been purged.
		return fail.WithOutcome(protocol.OutcomeRejected)
	}

	view := c.Node.Replica.View()
	t = view.TopicByIncarnation(t.Incarnation)
	if t == nil { // The state machine reports that.
		return nil
	}

	g := view.Queue(t).GroupWithDeadLetters()
	if g == nil {
		return nil
	}

	// The manager of a queue sees all its groups. A dry run needs no such permission.
	name := "GROUP"
	subject := c.Subject()
	if session.Managing.Decide(subject, t.Name).Allow || session.DescribingGroup.Decide(subject, g.Name).Allow {
		name = string(g.Name)
	}

	return apierror.Rejected(protocol.CodeConflict, fmt.Sprintf("queue %s cannot become a plain topic while a group "+
		"can replay dead letters from it; first run 'waxwing dlq replay %s' or 'waxwing dlq purge %[2]s'", t.Name, name))
}
