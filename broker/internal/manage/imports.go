package manage

import (
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/importstate"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// BeginImport begins or resumes an import, and says where each partition goes on. The records are the work of
// session.AppendImport.
func BeginImport(c *session.Caller, auth cluster.AuthVersion,
	m *protocol.ImportBegin) (protocol.Message, *apierror.Error) {
	cmd, fail := beginCommand(c, m)
	if fail != nil {
		return nil, fail
	}

	r, _, fail := doChecked(c, auth, state.Encode(cmd))
	if fail != nil {
		return nil, fail
	}

	view := c.Node.Replica.View()
	imp := view.ImportByID(r.Incarnation)
	if imp == nil {
		return nil, apierror.New(protocol.CodeNotFound, "the restore of topic "+m.Name+" was aborted; start it again")
	}

	answer := &protocol.ImportBegun{ID: uint64(imp.ID), Index: imp.Index, Done: imp.Done}
	for _, id := range view.TopicByIncarnation(imp.ID).Partitions {
		answer.Next = append(answer.Next, int64(view.NextOffset(id)))
	}

	return answer, nil
}

// beginCommand converts a request, and checks what the state machine cannot.
func beginCommand(c *session.Caller, m *protocol.ImportBegin) (*state.BeginImport, *apierror.Error) {
	from, err := topic.ParseName(m.Source.Topic)
	if err != nil {
		return nil, apierror.Invalid("the topic of the source: %v", err)
	}

	limits := &c.Node.Limits
	cmd := &state.BeginImport{Name: topic.Name(m.Name), Spec: m.Spec, CreatedMs: m.CreatedMs, AddedMs: m.AddedMs,
		By: string(c.Peer.Principal), TopicsMax: uint64(limits.Topics), PartitionsMax: uint64(limits.Partitions)}
	cmd.Source = importstate.ImportSource{Cluster: m.Source.Cluster, Index: m.Source.Index,
		Chain: timeline.Chain(m.Source.Chain),
		Topic: from, Incarnation: topic.Incarnation(m.Source.Incarnation)}

	for _, r := range m.Ranges {
		cmd.Ranges = append(cmd.Ranges, topic.OffsetRange{From: topic.Offset(r.From), End: topic.Offset(r.End)})
	}

	return cmd, c.CheckSettings(cmd.Name, cmd.Spec)
}

// StagePositions stores one chunk of the positions of groups. The rights on these groups are checked at the end.
func StagePositions(c *session.Caller, auth cluster.AuthVersion,
	m *protocol.ImportPositions) (protocol.Message, *apierror.Error) {
	_, imp, fail := session.FindImport(c, m.Name, m.ID)
	if fail != nil {
		return nil, fail
	}

	cmd := &groupstate.StagePositions{Import: imp.ID, Number: m.Number, Chunk: m.Piece, By: imp.By}
	return importStep(c, auth, state.Encode(cmd))
}

// PlanImport says what the end of an import would do to groups.
func PlanImport(c *session.Caller, m *protocol.ImportPlan) (protocol.Message, *apierror.Error) {
	plan, fail := placementOf(c, m.Name, m.ID)
	if fail != nil {
		return nil, fail
	}

	if plan == nil {
		return &protocol.ImportPlanned{}, nil
	}

	// The caller has sent the names in Placed and Losses, but need not know the others.
	answer := &protocol.ImportPlanned{Queue: plan.Queue, Digest: plan.Terms.Digest[:]}
	answer.QueuesRefuse = c.Node.Replica.View().Has(feature.RefusingQueues)
	for _, name := range plan.Placed {
		answer.Placed = append(answer.Placed, string(name))
	}
	for _, loss := range plan.Losses {
		answer.Losses = append(answer.Losses, protocol.ImportLoss{Group: string(loss.Group), Reason: loss.Reason})
	}

	for _, name := range plan.Others {
		if session.FindingGroup.Decide(c.Subject(), name).Allow {
			answer.Others = append(answer.Others, string(name))
		} else {
			answer.Hidden++
		}
	}

	answer.QuotaBytes, answer.QuotaUsed = tightestQuota(c.Node, topic.Name(m.Name))
	return answer, nil
}

// tightestQuota returns the size and the use of the storage quota that leaves a topic the least room, or zeros.
func tightestQuota(n *session.Node, name topic.Name) (bytes, used uint64) {
	p := n.Authority.Policy()
	for _, q := range p.StorageQuotas(nil, name) {
		usedHere := n.Storage.Used(p, q, 0)
		if bytes == 0 || int64(q.Bytes-usedHere) < int64(bytes-used) {
			bytes = q.Bytes
			used = usedHere
		}
	}

	return bytes, used
}

// placementOf plans the end of an import, with the caller's rights on groups. A finished import has no plan.
func placementOf(c *session.Caller, name string, id uint64) (*groupstate.RestoredOffsets, *apierror.Error) {
	// The chunks may have come through another node, and a group that is missing here would escape the check of rights.
	if fail := c.After(protocol.AfterLinearizable); fail != nil {
		return nil, fail
	}

	if err := c.Account.Matching.Acquire(c.Context(), 1); err != nil {
		return nil, apierror.ErrShutdown
	}
	defer c.Account.Matching.Release(1)

	view, imp, fail := session.FindImport(c, name, id)
	if fail != nil {
		return nil, fail
	}
	if imp.Done {
		return nil, nil
	}

	subject := c.Subject()
	revived := view.RevivedGroups(imp.ID)

	manages := func(group topic.Name) bool {
		if g := revived[group]; g != nil && !mayRevive(subject, view, g) {
			return false
		}
		return session.ManagingGroup.Decide(subject, group).Allow
	}

	plan, err := view.PlanRestoredOffsets(imp.ID, imp.Name, view.LeastMemory(), manages)
	if err != nil {
		return nil, apierror.Invalid("restore topic %s: %v", name, err)
	}

	// The state does not know which regular expressions match.
	plan.SetOthers(session.MatchingGroups(c.Node.Authority.Policy(), view, imp.Name))

	return plan, nil
}

// mayRevive reports whether a subject may give a pruned group its dead-letter topic, and attach it to all its queues. A
// missing dead-letter topic is not created, because that would take the name from its own restore.
func mayRevive(subject *policy.Subject, view *state.View, g *groupstate.Group) bool {
	name := g.Spec.DeadLetterTopic()
	mayChoose := session.Publishing.Decide(subject, name).Allow && session.Managing.Decide(subject, name).Allow
	if name != "" && !mayChoose {
		return false
	}

	// The importer may have made the settings up.
	if slices.ContainsFunc(slices.Concat(g.Spec.Topics, g.Spec.Ranks), topic.IsDeep) {
		return false
	}

	// Otherwise the answer would say whether a topic that the subject may not see is a queue.
	if !describesPatterns(subject, g) {
		return false
	}

	mayNotEmpty := func(queue *topicstate.Topic) bool { return !session.EmptyingQueue.Decide(subject, queue.Name).Allow }
	return !slices.ContainsFunc(view.QueuesOf(&g.Spec), mayNotEmpty)
}

// EndImport makes the topic of an import visible.
func EndImport(c *session.Caller, auth cluster.AuthVersion, m *protocol.ImportEnd) (protocol.Message, *apierror.Error) {
	plan, fail := placementOf(c, m.Name, m.ID)
	if fail != nil {
		return nil, fail
	}
	if plan == nil { // This is a repeat.
		return &protocol.OK{Applied: c.Node.Replica.View().Applied()}, nil
	}

	if fail := c.CheckSettings(topic.Name(m.Name), m.Spec); fail != nil {
		return nil, fail
	}

	// The command carries this node's digest, so that it places only the groups whose rights were checked here. With a
	// digest of its own choice, a caller could stage more groups while the command is on its way.
	var announced [len(plan.Terms.Digest)]byte
	copy(announced[:], m.Digest)
	if announced != plan.Terms.Digest {
		return nil, apierror.Rejected(protocol.CodeConflict,
			"the consumer groups of topic "+m.Name+", or your permissions on them, have changed during the restore; "+
				"its next run shows the new plan")
	}

	cmd := &state.EndImport{ID: topic.Incarnation(m.ID), Spec: m.Spec, By: string(c.Peer.Principal), Terms: plan.Terms}
	cmd.Terms.AllowOthers = m.AllowOthers
	if err := plan.CheckOthers(topic.Name(m.Name), &cmd.Terms); err != nil {
		return nil, apierror.Rejected(protocol.CodeConflict, err.Error())
	}

	return importStep(c, auth, state.Encode(cmd))
}

// AbortImport drops an unfinished import, whoever has begun it.
func AbortImport(c *session.Caller, auth cluster.AuthVersion,
	m *protocol.ImportAbort) (protocol.Message, *apierror.Error) {
	if fail := c.After(protocol.AfterLinearizable); fail != nil {
		return nil, fail
	}

	view := c.Node.Replica.View()
	imp := view.Import(topic.Name(m.Name))

	switch {
	case m.ID == 0 && imp == nil:
		return nil, apierror.Rejected(protocol.CodeNotFound, "topic "+m.Name+" is not being restored")
	case m.ID != 0 && (imp == nil || uint64(imp.ID) != m.ID): // That import is gone already.
		return &protocol.OK{Applied: view.Applied()}, nil
	}

	return importStep(c, auth, state.Encode(&state.AbortImport{ID: imp.ID, Name: imp.Name, By: string(c.Peer.Principal)}))
}

// importStep proposes a command that is answered by OK.
func importStep(c *session.Caller, auth cluster.AuthVersion, cmd []byte) (protocol.Message, *apierror.Error) {
	_, index, fail := doChecked(c, auth, cmd)
	if fail != nil {
		return nil, fail
	}

	return &protocol.OK{Applied: index}, nil
}

// doChecked is Caller.Do for a command with values straight from a client. The leader would log a value out of range as
// a fault of this program.
func doChecked(c *session.Caller, auth cluster.AuthVersion, cmd []byte) (apply.Result, uint64, *apierror.Error) {
	if state.Check(cmd) != nil {
		return apply.Result{}, 0, apierror.Invalid("an offset, time, setting or chunk is out of range; see PROTOCOL.md")
	}

	return c.Do(auth, cmd)
}

// importStatuses describes the unfinished imports.
func importStatuses(c *session.Caller) (list []protocol.ImportStatus) {
	view := c.Node.Replica.View()

	for imp := range view.Imports() {
		t := view.TopicByIncarnation(imp.ID)
		local, tiered := c.Node.Storage.TopicBytes(t)
		status := protocol.ImportStatus{By: imp.By, Progress: codec.TimeOf(imp.ProgressMs), Bytes: local + tiered}
		if session.MayUse(c.Subject(), imp.Name) {
			status.Topic = string(imp.Name)
		}

		for i, offsets := range imp.Ranges {
			status.Offsets += uint64(view.NextOffset(t.Partitions[i]) - offsets.From)
			status.Total += uint64(offsets.End - offsets.From)
		}

		list = append(list, status)
	}

	return list
}
