package manage

import (
	"fmt"
	"math"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// CreateTopic creates a topic, or returns the existing one if the request allows that.
func CreateTopic(c *session.Caller, auth cluster.AuthVersion,
	m *protocol.TopicCreate) (protocol.Message, *apierror.Error) {
	name := topic.Name(m.Name)
	if m.Auto {
		return createAutomatically(c, auth, name)
	}
	if err := setting.Topic.Check(&m.Spec, nil); err != nil {
		return nil, apierror.Invalid("%v", err)
	}

	r, index, fail := c.CreateTopic(auth, name, m.Spec, m.IfNotExists)
	if fail != nil {
		return nil, fail
	}
	if err := setting.CheckDeclaredTopic(m.Name, &r.Topic.Spec, &m.Spec, nil); err != nil {
		return nil, apierror.Rejected(protocol.CodeExists, err.Error())
	}

	reviewNow(c, name)
	return topicAnswer(c, index, r.Created, r.Topic), nil
}

// createAutomatically creates a missing topic if an auto_create rule of the policy covers it.
func createAutomatically(c *session.Caller, auth cluster.AuthVersion,
	name topic.Name) (protocol.Message, *apierror.Error) {
	if t, ok := c.Node.Replica.View().Topic(name); ok {
		return topicAnswer(c, 0, false, t), nil
	}
	t, created, fail := c.AutoCreate(auth, name)
	if fail != nil {
		return nil, fail
	}
	return topicAnswer(c, 0, created, t), nil
}

// GetTopic returns one topic.
func GetTopic(c *session.Caller, m *protocol.TopicGet) (protocol.Message, *apierror.Error) {
	name := topic.Name(m.Name)
	t, ok := c.Node.Replica.View().Topic(name)
	if !ok {
		return nil, topicNotFound(name)
	}
	return topicAnswer(c, 0, false, t), nil
}

// ListTopics lists the topics that the client may use, one page at a time.
func ListTopics(c *session.Caller, m *protocol.TopicList) (protocol.Message, *apierror.Error) {
	if m.Pattern == "" {
		m.Pattern = ">"
	}

	pattern, err := topic.ParsePattern(m.Pattern)
	if err != nil {
		return nil, apierror.From(c.Node.Logger, err)
	}

	limit := pageOf(m.Max, pageEntriesMax)
	answer := &protocol.Topics{}
	bytes := 0
	subject := c.Subject()
	c.Node.Replica.View().TopicsMatchingAfter([]string{pattern.String()}, m.From, func(t *topicstate.Topic) bool {
		if !session.MayUse(subject, t.Name) {
			return true
		}
		if len(answer.Topics) == limit || bytes > pageBytesMax {
			answer.More = true
			return false
		}

		// Estimate the encoded size, so that the page fits a frame even if topics have many partitions.
		bytes += 400 + len(t.Name) + len(t.CreatedBy) + len(t.Spec.KafkaConfigs) + 48*len(t.Partitions)
		answer.Topics = append(answer.Topics, topicInfo(c, t))
		return true
	})

	return answer, nil
}

// AlterTopic changes settings.
func AlterTopic(c *session.Caller, auth cluster.AuthVersion,
	m *protocol.TopicAlter) (protocol.Message, *apierror.Error) {
	cmd, fail := alteration(c, m)
	if fail != nil {
		return nil, fail
	}

	if m.Confirm != "" {
		if fail := checkConfirmedRetention(c, m); fail != nil {
			return nil, fail
		}
	}

	r, index, fail := c.Do(auth, cmd)
	if fail != nil {
		return nil, hideDeadLetterTopics(c, m, fail)
	}

	reviewNow(c, topic.Name(m.Name))
	return topicAnswer(c, index, false, r.Topic), nil
}

// alteration returns the command that changes the settings of a topic.
func alteration(c *session.Caller, m *protocol.TopicAlter) ([]byte, *apierror.Error) {
	name := topic.Name(m.Name)
	if fail := c.CheckSettings(name, m.Spec); fail != nil {
		return nil, fail
	}

	reset, err := setting.Topic.CheckChange(&m.Spec, m.Reset, c.Node.Replica.View().ClusterVersion())
	if err != nil {
		return nil, apierror.Invalid("%v", err)
	}

	// The state machine refuses a missing topic, and invalid settings.
	if t, ok := c.Node.Replica.View().Topic(name); ok {
		next, err := setting.Topic.Alter(&t.Spec, &m.Spec, reset, format.Latest)
		if err == nil {
			if fail := checkRetention(c, t, &next); fail != nil {
				return nil, fail
			}
			if fail := checkEndOfQueue(c, t, &next); fail != nil {
				return nil, fail
			}
		}
	}

	return state.Encode(&state.AlterTopic{Name: name, Spec: m.Spec, Reset: reset, By: string(c.Peer.Principal),
		PartitionsMax: uint64(c.Node.Limits.Partitions)}), nil
}

// DeleteTopic removes a topic.
func DeleteTopic(c *session.Caller, auth cluster.AuthVersion,
	m *protocol.TopicDelete) (protocol.Message, *apierror.Error) {
	name := topic.Name(m.Name)
	if fail := mayDeleteDeadLetters(c, name); fail != nil {
		return nil, fail
	}

	cmd := &state.DeleteTopic{Name: name, Incarnation: topic.Incarnation(m.Incarnation), By: string(c.Peer.Principal)}
	if m.Confirm != "" {
		view, t, fail := latestTopic(c, name, cmd.Incarnation)
		if fail != nil {
			return nil, fail
		}
		if fail := removalExtent(view, t).checkWithin(m.Confirm, "topic "+m.Name); fail != nil {
			return nil, fail
		}
		cmd.Incarnation = t.Incarnation
	}

	_, index, fail := c.Do(auth, state.Encode(cmd))
	if fail != nil {
		return nil, fail
	}

	c.Node.Logger.Info("topic deleted", "topic", name, "by", c.Peer.Principal)
	return &protocol.OK{Applied: index}, nil
}

// PurgeTopic deletes the records that were acknowledged before the request.
func PurgeTopic(c *session.Caller, auth cluster.AuthVersion,
	m *protocol.TopicPurge) (protocol.Message, *apierror.Error) {
	name := topic.Name(m.Name)
	view, t, fail := latestTopic(c, name, topic.Incarnation(m.Incarnation))
	if fail != nil {
		return nil, fail
	}
	if fail := mayDeleteDeadLetters(c, name); fail != nil {
		return nil, fail
	}

	trim, fail := trimOf(view, t, m.Below)
	if fail == nil && m.Confirm != "" {
		fail = limitTrim(&trim, t, m.Confirm)
	}
	if fail != nil {
		return nil, fail
	}

	_, index, fail := c.Do(auth, state.Encode(&state.PurgeTopic{Name: name, Trim: trim, By: string(c.Peer.Principal)}))
	if fail != nil {
		return nil, fail
	}

	c.LogRoutine("topic purged", "topic", name)
	return topicAnswer(c, index, false, t), nil
}

// latestTopic returns a topic with every acknowledged record. Unless incarnation is 0, the topic must have it.
func latestTopic(c *session.Caller, name topic.Name,
	incarnation topic.Incarnation) (*state.View, *topicstate.Topic, *apierror.Error) {
	if fail := c.After(protocol.AfterLinearizable); fail != nil {
		return nil, nil, fail.WithOutcome(protocol.OutcomeRejected)
	}

	view := c.Node.Replica.View()
	t, ok := view.Topic(name)
	if !ok {
		return nil, nil, topicNotFound(name)
	}
	if incarnation != 0 && incarnation != t.Incarnation {
		return nil, nil, apierror.New(protocol.CodeRecreated, "topic "+string(name)+" was deleted and created again")
	}
	return view, t, nil
}

// limitTrim makes a purge stop at the ends of its preview. Partitions that are newer than the preview lose nothing.
func limitTrim(trim *state.Trim, t *topicstate.Topic, token string) *apierror.Error {
	purge := &extent{action: purgeAction, subject: uint64(t.Incarnation)}
	confirmed, fail := parseExtent(token, purge.action, 0)
	if fail != nil {
		return fail
	}

	ends := confirmed.endsByPartition()
	for i, low := range trim.Offsets {
		trim.Offsets[i].Low = min(low.Low, ends[low.Partition])
	}
	return purge.checkWithin(token, "topic "+string(t.Name))
}

// trimOf returns the new first offsets for a purge. An empty list purges all records of all partitions.
func trimOf(view *state.View, t *topicstate.Topic, list []protocol.PurgeBelow) (trim state.Trim, _ *apierror.Error) {
	if len(list) == 0 {
		for _, id := range t.Partitions {
			p, _ := view.Partition(id)
			trim.Offsets = append(trim.Offsets, topicstate.LowOffset{Partition: id, Low: p.Next})
		}
	}

	for _, below := range list {
		if below.Partition >= t.Spec.Partitions {
			return trim, apierror.New(protocol.CodeNotFound,
				fmt.Sprintf("topic %s has no partition %d", t.Name, below.Partition))
		}
		p, _ := view.Partition(t.Partitions[below.Partition])
		if below.Offset < 0 || below.Offset > int64(p.Next) {
			return trim, apierror.New(protocol.CodeOutOfRange, fmt.Sprintf("partition %d of topic %s ends at offset %d; "+
				"give an offset from 0 to that", p.Index, t.Name, p.Next))
		}
		trim.Offsets = append(trim.Offsets, topicstate.LowOffset{Partition: p.ID, Low: topic.Offset(below.Offset)})
	}

	return trim, nil
}

func topicAnswer(c *session.Caller, index uint64, created bool, t *topicstate.Topic) *protocol.Topic {
	answer := &protocol.Topic{Created: created, Info: topicInfo(c, t)}
	describeQueue(c, &answer.Info)
	answer.Applied = max(index, c.Node.Replica.View().Applied()) // Read last, so that it covers what the answer shows.

	return answer
}

func topicInfo(c *session.Caller, t *topicstate.Topic) protocol.TopicInfo {
	info := protocol.TopicInfo{Name: string(t.Name), Incarnation: uint64(t.Incarnation),
		Created: codec.TimeOf(t.CreatedMs), CreatedBy: t.CreatedBy, TopicSpec: t.Spec,
		MaxBytesTotal: total(t.Spec.MaxBytes, t), MaxRecordsTotal: total(t.Spec.MaxRecords, t)}
	view := c.Node.Replica.View()
	recent := c.Node.Activity.Report()
	info.Bytes, info.TieredBytes = c.Node.Storage.TopicBytes(t)
	info.FullPercent = c.Node.Backlog.FullPercent(t)
	info.RefusesWhenFull = t.Spec.Queue && view.Has(feature.RefusingQueues)
	info.BytesPerSecond = recent.Bytes[t.Name]
	info.RecordsPerSecond = recent.Rates[t.Name]

	for n, id := range t.Partitions {
		p, _ := view.Partition(id)
		info.Records += int64(p.Next - p.Low)
		info.Offsets = append(info.Offsets, protocol.PartitionInfo{Partition: uint32(n), ID: uint64(id),
			Low: int64(p.Low), Next: int64(p.Next), Held: int64(p.Next - view.Stable(id))})
	}
	return info
}

// total returns what a limit per partition allows in the whole topic.
func total(limit uint64, t *topicstate.Topic) uint64 {
	if n := uint64(len(t.Partitions)); limit <= math.MaxInt64/n {
		return limit * n
	}
	return math.MaxInt64
}

func topicNotFound(name topic.Name) *apierror.Error {
	return apierror.New(protocol.CodeNotFound,
		fmt.Sprintf("topic %s does not exist; to create it, run: waxwing topic create %s", name, name))
}
