package manage

import (
	"cmp"
	"fmt"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// UnprotectTopic lifts the protection of a topic.
func UnprotectTopic(c *session.Caller, auth cluster.AuthVersion,
	m *protocol.TopicUnprotect) (protocol.Message, *apierror.Error) {
	cmd := &state.UnprotectTopic{Name: topic.Name(m.Name), By: string(c.Peer.Principal)}
	r, index, fail := c.Do(auth, state.Encode(cmd))
	if fail != nil {
		return nil, fail
	}

	c.Node.Logger.Info("topic unprotected", "topic", cmd.Name, "by", cmd.By)
	return topicAnswer(c, index, false, r.Topic), nil
}

// checkRetention has the checks of a shorter retention that the state machine does not make.
func checkRetention(c *session.Caller, t *topicstate.Topic, next *protocol.TopicSpec) *apierror.Error {
	action := setting.AnyShortening(&t.Spec, next)
	if action == "" {
		return nil
	}

	if fail := checkShortening(c, t.Name, action); fail != nil {
		return fail
	}
	if !setting.EndsLimitedQueue(&t.Spec, next) {
		return nil
	}

	err := cmp.Or(setting.CheckUnprotected(t.Name, &t.Spec, action), c.Node.Replica.View().CheckShortening(t.Name, action))
	if err != nil {
		return apierror.Rejected(protocol.CodeConflict, err.Error())
	}
	return nil
}

// checkShortening refuses to shorten the dead-letter topic of a protected queue that the caller may not see. The
// refusal of the state machine would name that queue. Otherwise a shorter retention needs the rights of a purge.
func checkShortening(c *session.Caller, name topic.Name, action string) *apierror.Error {
	for queue := range c.Node.Replica.View().ProtectedSources(name) {
		if !session.MayUse(c.Subject(), queue.Name) {
			return apierror.Rejected(protocol.CodeConflict, fmt.Sprintf(
				"topic %s receives the dead records of a protected queue that you may not see; to %s, ask an admin", name, action))
		}
	}

	return mayDeleteDeadLetters(c, name)
}

// checkDeadJobs fails as the change of a preview would, if the topic keeps the dead jobs of a queue.
func checkDeadJobs(c *session.Caller, view *state.View, m *protocol.TopicPreview, action string) *apierror.Error {
	name := topic.Name(m.Name)

	var fail *apierror.Error
	var err error
	if m.Alter {
		fail = checkShortening(c, name, action)
		err = view.CheckShortening(name, action)
	} else {
		fail = mayDeleteDeadLetters(c, name)
		err = view.CheckDeadLetters(name, action)
	}

	if fail == nil && err != nil {
		return apierror.Rejected(protocol.CodeConflict, err.Error())
	}
	return fail
}
