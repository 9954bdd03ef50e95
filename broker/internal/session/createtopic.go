package session

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/waxwing-mq/waxwing/broker/audit"
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// CheckSettings refuses settings of a topic that cannot work in this cluster; see cluster.Replica.CheckSettings.
func (c *Caller) CheckSettings(name topic.Name, spec protocol.TopicSpec) *apierror.Error {
	err := c.Node.Replica.CheckSettings(name, &spec)
	if err != nil && !errors.Is(err, cluster.ErrNoArchive) && c.After(protocol.AfterLinearizable) == nil {
		err = c.Node.Replica.CheckSettings(name, &spec) // The cluster's upgrade may just have been finalized.
	}
	if errors.Is(err, cluster.ErrNoArchive) {
		return apierror.Rejected(protocol.CodeInvalid, err.Error())
	} else if err != nil {
		return apierror.Rejected(protocol.CodeUnsupported, err.Error())
	}
	return nil
}

// CheckSettings refuses settings of a topic that cannot work in this cluster.
func (a *Access) CheckSettings(name topic.Name, spec protocol.TopicSpec) *apierror.Error {
	return a.caller.CheckSettings(name, spec)
}

// CheckReserved fails as the creation of a topic would while an import reserves its name. Check the right first.
func (c *Caller) CheckReserved(name topic.Name) *apierror.Error {
	if err := c.Node.Replica.View().CheckReserved(name); err != nil {
		return apierror.Rejected(protocol.CodeConflict, err.Error())
	}

	return nil
}

// CheckReserved is Caller.CheckReserved for a front end.
func (a *Access) CheckReserved(name topic.Name) *apierror.Error { return a.caller.CheckReserved(name) }

// CreateTopic creates a topic. Check the right first.
func (c *Caller) CreateTopic(auth cluster.AuthVersion, name topic.Name, spec protocol.TopicSpec,
	ifNotExists bool) (apply.Result, uint64, *apierror.Error) {
	if _, exists := c.Node.Replica.View().Topic(name); !exists {
		if fail := c.CheckSettings(name, spec); fail != nil {
			return apply.Result{}, 0, fail
		}
	}
	lim := &c.Node.Limits
	return c.Do(auth, state.Encode(&state.CreateTopic{Name: name, Spec: spec, IfNotExists: ifNotExists,
		By: string(c.Peer.Principal), TopicsMax: uint64(lim.Topics), PartitionsMax: uint64(lim.Partitions)}))
}

// AutoCreate creates a missing topic if an auto_create rule of the policy covers it. Check the right first.
func (c *Caller) AutoCreate(auth cluster.AuthVersion,
	name topic.Name) (t *topicstate.Topic, created bool, _ *apierror.Error) {
	ts := targets{{name: name}}
	if fail := cmp.Or(ts.createMissing(c, auth), ts.firstError()); fail != nil {
		return nil, false, fail
	}
	return ts[0].topic, ts[0].created, nil
}

// creationsMax is how many topics auto_create rules make for one identity at a time. Their commands wait in the queue
// that all identities share.
const creationsMax = 4 * protocol.FramePartitionsMax

// creation is a command that creates topics, and its answer.
type creation struct {
	names []topic.Name
	specs []protocol.TopicSpec

	// positions has the index of each name among the targets. Pointers would keep all targets in memory until the answer
	// arrives.
	positions []int

	result apply.Result
	index  uint64
	err    error
}

// createMissing creates the missing topics that an auto_create rule covers, and waits until this node has them.
// Afterwards each target has a topic or an error of its own. A returned error applies to the whole request.
func (ts targets) createMissing(c *Caller, auth cluster.AuthVersion) *apierror.Error {
	current := c.Node.Authority.Policy()
	list, topics := ts.creations(c, current)
	if topics == 0 {
		return nil
	}

	ended := apierror.New(protocol.CodeShutdown, "the session has ended")
	if c.Account.creations.Acquire(c.ctx, topics) != nil {
		return ended
	}

	// The commands go on if the client leaves. So the callback, which always runs, writes the audit lines and frees the
	// budget.
	answered := make(chan struct{})
	submitCreations(c, auth, list, func() {
		auditAutoCreate(c, current, list)
		c.Account.creations.Release(topics)
		close(answered)
	})

	select {
	case <-answered:
	case <-c.ctx.Done():
		return ended
	}

	if fail := awaitCreations(c, list); fail != nil {
		return fail
	}

	for _, cr := range list {
		cr.fillTargets(ts, c.Node.Replica.View())
	}
	return nil
}

// creations plans the commands that create the missing targets, with the settings of their auto_create rules, and
// counts their topics. A missing target that cannot be created gets an error.
func (ts targets) creations(c *Caller, p *policy.Policy) (list []*creation, topics int) {
	for i := range ts {
		t := &ts[i]
		if !t.missing() {
			continue
		}

		spec, ok := p.AutoCreate(t.name)
		if !ok {
			t.fail = cmp.Or(notFoundWhileRestored(c.Node.Replica.View(), t.name), TopicNotFound(t.name))
			continue
		}

		t.fail = c.CheckSettings(t.name, spec)
		if t.fail != nil {
			continue
		}

		// Begin another command when the last one is full.
		if topics%protocol.FramePartitionsMax == 0 {
			list = append(list, &creation{})
		}

		cr := list[len(list)-1]
		cr.names = append(cr.names, t.name)
		cr.specs = append(cr.specs, spec)
		cr.positions = append(cr.positions, i)
		topics++
	}
	return list, topics
}

// submitCreations submits the commands together, so that they share raft entries. It calls done after the last answer.
func submitCreations(c *Caller, auth cluster.AuthVersion, list []*creation, done func()) {
	var answers atomic.Int64
	lim := &c.Node.Limits
	for _, cr := range list {
		cmd := state.Encode(&state.CreateTopics{Names: cr.names, Specs: cr.specs, By: string(c.Peer.Principal),
			TopicsMax: uint64(lim.Topics), PartitionsMax: uint64(lim.Partitions)})
		answer := func(r apply.Result, index uint64, err error) {
			cr.result = r
			cr.index = index
			cr.err = err
			if answers.Add(1) == int64(len(list)) {
				done()
			}
		}

		// A command that is certain to fail, for example at the limit of topics, need not enter the log.
		if r, refused := c.Node.Replica.Refuses(auth, cmd); refused {
			answer(r, 0, nil)
		} else {
			c.Node.Replica.Submit(auth, cmd, answer)
		}
	}
}

// awaitCreations waits until this node has applied the answered commands. It fails if one of them has no result.
func awaitCreations(c *Caller, list []*creation) (fail *apierror.Error) {
	var last uint64
	for _, cr := range list {
		last = max(last, cr.index)
		if cr.err != nil && fail == nil {
			fail = apierror.From(c.Node.Logger, cr.err)
		}
	}

	if behind := c.After(last); behind != nil {
		return behind
	}

	// An unknown outcome would tell the client that its records may be stored. Creating a topic is safe to repeat, so
	// report an error that leads to another try.
	if fail != nil && fail.Outcome() == protocol.OutcomeUnknown {
		return apierror.New(protocol.CodeStale,
			"it is unknown whether a topic was created; no records were published; try again")
	}
	return fail
}

// fillTargets gives each target of the creation its topic or an error. The view must include the command.
func (cr *creation) fillTargets(ts targets, view *state.View) {
	// For this command, Offsets lists the positions of the names that were created.
	for _, i := range cr.result.Offsets {
		ts[cr.positions[i]].created = true
	}
	for _, i := range cr.positions {
		t := &ts[i]
		t.topic, _ = view.Topic(t.name)
		reserved := notFoundWhileRestored(view, t.name)
		switch {
		case t.topic != nil:
		case reserved != nil:
			t.fail = reserved
		case t.created || cr.result.Status.Done():
			t.fail = apierror.New(protocol.CodeStale, "topic "+string(t.name)+" was deleted just now; try again")
		case cr.result.Status == apply.StatusConflict: // The result is about another name, or the restore was aborted.
			t.fail = apierror.New(protocol.CodeNotFound, "topic "+string(t.name)+" was not created; try again")
		default:
			t.fail = apierror.FromResult(&cr.result)
		}
	}
}

// auditAutoCreate audits the topics that were created. It puts many names into each line, so that a burst does not
// overflow the audit log's queue.
func auditAutoCreate(c *Caller, p *policy.Policy, list []*creation) {
	var names []string
	for _, cr := range list {
		for _, i := range cr.result.Offsets {
			names = append(names, string(cr.names[i]))
		}
	}

	for len(names) > 0 {
		n := 1
		for bytes := len(names[0]); n < len(names) && bytes+1+len(names[n]) <= audit.ValueBytesMax; n++ {
			bytes += 1 + len(names[n])
		}
		c.Audit("change", "request", "auto_create", "resource", strings.Join(names[:n], " "), "decision", "allow",
			"rule", "auto_create", "policy", p.Version(), "outcome", "ok")
		names = names[n:]
	}
}

// notFoundWhileRestored returns the error for a name that an import reserves, or nil. To a publisher, the topic is
// missing; it would take a conflict for a wrong expected offset.
func notFoundWhileRestored(view *state.View, name topic.Name) *apierror.Error {
	if err := view.CheckReserved(name); err != nil {
		return apierror.New(protocol.CodeNotFound, err.Error())
	}

	return nil
}

// TopicNotFound returns the error for a topic that does not exist.
func TopicNotFound(name topic.Name) *apierror.Error {
	return apierror.New(protocol.CodeNotFound,
		fmt.Sprintf("topic %s does not exist, and the policy has no auto_create rule for it; create it first",
			name))
}
