package apply

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// checkQueues refuses a group with filters for a queue that no other group will empty, as a broker would. The broker
// cannot be asked, because the answer depends on the earlier changes.
func (p *plan) checkQueues(ctx context.Context, group string, old, want *client.GroupSpec) error {
	if len(want.Filters) == 0 {
		return nil
	}

	names := slices.AppendSeq(slices.Sorted(maps.Keys(p.topics)), maps.Keys(p.existing.topics))

	for _, name := range names {
		spec, _ := p.topicSpec(name)
		if !spec.Queue || !want.Matches(topic.Name(name)) || old.Matches(topic.Name(name)) {
			continue
		}

		emptied, err := p.mayBeEmptied(ctx, name)
		if err != nil {
			return err
		}
		if !emptied {
			return fmt.Errorf("group %s: the queue %s needs a group without filters first; declare one", group, name)
		}
	}

	return nil
}

// checkDeadJobs refuses another dead-letter topic while the old one has jobs of a protected queue, as a broker would.
// If the caller may not list them, the broker decides when the change is made.
func (p *plan) checkDeadJobs(ctx context.Context, group string, old, want *client.GroupSpec) error {
	if old.DeadLetter == "" || old.DeadLetter == want.DeadLetter {
		return nil
	}

	for r, err := range p.client.Groups().DeadRecords(ctx, group) {
		if errors.Is(err, client.ErrDenied) || errors.Is(err, client.ErrHidden) {
			break
		}
		if err != nil {
			return err
		}

		spec, _ := p.topicSpec(r.Topic)
		if spec.Queue && spec.Protected && r.DeadLetterTopic != "" && !r.Gone {
			return fmt.Errorf("group %s: topic %s contains dead records from the protected queue %s; to change dead_letter, "+
				"first replay them, or run: waxwing topic unprotect %[3]s", group, old.DeadLetter, r.Topic)
		}
	}

	return nil
}

// mayBeEmptied reports whether a queue may have a group without filters by the time a group with filters is added. In
// doubt it returns true, and the broker decides when the change is made.
func (p *plan) mayBeEmptied(ctx context.Context, queue string) (bool, error) {
	empties := func(g *client.GroupSpec) bool { return len(g.Filters) == 0 && g.Matches(topic.Name(queue)) }

	for _, declared := range p.groups {
		if empties(&declared.spec) {
			return true, nil
		}
	}

	// A group that the files declare will have the settings above, so its present ones do not count.
	for name, g := range p.existing.groups {
		if p.groups[name] == nil && empties(&g.GroupSpec) {
			return true, nil
		}
	}

	// The caller sees no such group, but may not see all groups. A new topic counts as having none. For a topic that only
	// now becomes a queue, there is no list of attached groups to ask for.
	old, exists := p.existing.topics[queue]
	if !old.Queue {
		return exists, nil
	}

	// The broker lists all attached groups only for a caller who may manage the queue.
	manages, err := admin.New(p.client).Policy().Explain(ctx, "", policy.Manage.String(), queue)
	if err != nil || !manages.Allow {
		return true, err
	}

	info, err := p.client.Topics().Get(ctx, queue)
	staysAsItIs := func(g protocol.AttachedGroup) bool { return g.Empties && p.groups[g.Name] == nil }
	return slices.ContainsFunc(info.Attached, staysAsItIs), err
}
