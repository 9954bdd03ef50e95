package manage

import (
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// CheckTopic fails as CreateTopic would, or as AlterTopic would if the topic exists. It changes nothing.
func CheckTopic(c *session.Caller, auth cluster.AuthVersion,
	m *protocol.TopicCheck) (protocol.Message, *apierror.Error) {
	// A client may check several changes before it makes any. It passes what the earlier ones would add, so that the
	// limits are checked for their sum.
	growth := state.Growth{By: string(c.Peer.Principal), Topics: m.EarlierTopics, Partitions: m.EarlierPartitions,
		TopicsMax: uint64(c.Node.Limits.Topics), PartitionsMax: uint64(c.Node.Limits.Partitions)}

	var fail *apierror.Error
	if old, exists := c.Node.Replica.View().Topic(topic.Name(m.Name)); exists {
		fail = checkAlteration(c, auth, m)
		if old.CreatedBy == growth.By { // Partitions count for the creator of their topic.
			growth.Partitions += max(m.Spec.Partitions, old.Spec.Partitions) - old.Spec.Partitions
		}
	} else {
		fail = checkCreation(c, m)
		growth.Topics++
		growth.Partitions += max(m.Spec.Partitions, 1)
	}
	if fail != nil {
		return nil, fail
	}

	// A change that adds nothing is allowed even if a limit is exceeded already.
	grows := growth.Partitions != m.EarlierPartitions
	if r, refused := c.Node.Replica.RefusesGrowth(growth); grows && refused {
		return nil, apierror.FromResult(&r)
	}

	return &protocol.OK{}, nil
}

func checkAlteration(c *session.Caller, auth cluster.AuthVersion, m *protocol.TopicCheck) *apierror.Error {
	change := &protocol.TopicAlter{Name: m.Name, Spec: m.Spec, Reset: m.Reset}
	cmd, fail := alteration(c, change)
	if fail != nil {
		return fail
	}

	release, fail := c.Admit(cmd)
	if fail != nil {
		return fail
	}
	defer release()

	if r, refused := c.Refuses(auth, cmd); refused {
		return hideDeadLetterTopics(c, change, apierror.FromResult(&r))
	}

	return nil
}

func checkCreation(c *session.Caller, m *protocol.TopicCheck) *apierror.Error {
	if fail := c.CheckReserved(topic.Name(m.Name)); fail != nil {
		return fail
	}
	if err := setting.Topic.Check(&m.Spec, nil); err != nil {
		return apierror.Invalid("%v", err)
	}

	return c.CheckSettings(topic.Name(m.Name), m.Spec)
}

// CheckPolicy fails as ApplyPolicy would. It changes nothing.
func CheckPolicy(c *session.Caller, m *protocol.PolicyCheck) (protocol.Message, *apierror.Error) {
	if fail := checkPolicyChange(c, (*protocol.PolicyApply)(m)); fail != nil {
		return nil, fail
	}

	return &protocol.OK{}, nil
}
