package manage

import (
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol"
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
