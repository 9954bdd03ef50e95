package apply

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	policycmd "github.com/waxwing-mq/waxwing/cmd/internal/policy"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// change is one request that brings the cluster closer to the files.
type change struct {
	Action  string   `json:"action"` // create, alter or delete
	Kind    string   `json:"kind"`   // policy, topic or group
	Name    string   `json:"name,omitempty"`
	Details []string `json:"details,omitempty"`
	Done    bool     `json:"done"`

	deadLetter string                      // the topic to which the caller must be allowed to publish
	check      func(context.Context) error // asks the broker whether do would fail; may be nil
	do         func(ctx context.Context, confirmed client.TopicLoss) error
	group      client.GroupInfo // for a change of a group: the group after do has run

	choosesDeadLetter bool // The group does not have deadLetter yet, so the caller must also manage it.

	preview func(context.Context) (client.TopicLoss, error) // nil unless the change can delete records
	loss    client.TopicLoss                                // the result of preview

	addedTopics []string // the topics and patterns that a group gains
}

func (c *change) String() string { return strings.TrimSpace(c.Action + " " + c.Kind + " " + c.Name) }

// plan is the difference between a manifest and a cluster. Its changes are in the order in which they must be made.
type plan struct {
	*manifest
	client   *client.Client
	caller   string // the caller's identity
	existing *resources
	changes  []*change
	review   policycmd.Review // the rights that change

	// The topics and partitions that the changes so far would add. The broker needs them to check its limits, because they
	// do not exist yet when a later change is checked.
	newTopics, newPartitions uint32
}

// newPlan compares the manifest with the cluster. prune is the pattern of the names that may be deleted; if it is
// empty, nothing is deleted.
//
// The order of the changes follows from what they do, and not from their names: see phase.
func newPlan(ctx context.Context, c *client.Client, m *manifest, prune string) (p *plan, err error) {
	me, err := c.WhoAmI(ctx)
	if err != nil {
		return nil, err
	}

	p = &plan{manifest: m, client: c, caller: me.Principal}
	if err := p.comparePolicy(ctx); err != nil {
		return nil, err
	}

	if p.existing, err = listResources(ctx, c); err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(m.topics)) {
		p.compareTopic(name, m.topics[name])
	}
	for _, name := range slices.Sorted(maps.Keys(m.groups)) {
		p.compareGroup(name, m.groups[name])
	}
	p.sortChanges()

	if prune != "" {
		p.prune(prune)
	}
	p.postponeProtection()

	return p, failure(cli.ExitUsage, p.problems)
}

func (p *plan) comparePolicy(ctx context.Context) error {
	if p.policy == nil {
		return nil
	}
	now, err := admin.New(p.client).Policy().Get(ctx)
	if lines := policycmd.DiffLines(now.Document, string(p.document)); err == nil && len(lines) > 0 {
		p.review = policycmd.NewReview(&now, p.policy)
		next := admin.PolicyChange{Document: p.document, Expect: now.Version}
		p.changes = append(p.changes, &change{Action: "alter", Kind: "policy", Details: lines,
			check: func(ctx context.Context) error { return admin.New(p.client).Policy().Check(ctx, next) },
			do: func(ctx context.Context, _ client.TopicLoss) error {
				return errorOf(admin.New(p.client).Policy().Apply(ctx, next))
			}})
	}
	return err
}

func errorOf[T any](_ T, err error) error { return err }

// compareTopic adds the change that creates or alters a topic, if one is needed, and records the problems for which a
// broker would refuse it.
func (p *plan) compareTopic(name string, want *declared[client.TopicSpec]) {
	old, exists := p.existing.topics[name]

	// Unlike other settings, the protection stays if the file omits it.
	if !slices.Contains(want.given, "protected") {
		want.spec.Protected = old.Protected
	}
	if err := setting.CheckProtection(topic.Name(name), &old.TopicSpec, &want.spec); err != nil {
		p.problem(want.at, "%v", err)
		return
	}

	// Compaction cannot be turned on for a topic that is, and stays, the dead-letter topic of a group.
	if exists && want.spec.Compact && !old.Compact {
		for group, g := range matching(p.existing.groups, ">") {
			if d := p.groups[group]; g.DeadLetter == name && (d == nil || d.spec.DeadLetter == name) {
				p.problem(want.at, "topic %s has the dead letters of group %s; it cannot be compacted, "+
					"because dead letters with the same key would replace each other", name, group)
			}
		}
	}

	diff, err := compare(setting.Topic, &old.TopicSpec, &want.spec, exists)
	if err != nil {
		p.problem(want.at, "topic %s: %v", name, err)
		return
	}
	if err := setting.CheckPartitions(topic.Name(name), old.Partitions, &want.spec); err != nil && exists {
		p.problem(want.at, "%v", err)
		return
	}
	if len(diff.names) == 0 {
		return
	}

	// The broker checks each change before any is made. For its limits, it must be told what the earlier changes will add.
	check := client.TopicCheck{Name: name, Spec: diff.spec, Reset: diff.names, EarlierTopics: p.newTopics,
		EarlierPartitions: p.newPartitions}
	if !exists {
		p.newTopics++
	}

	// Partitions count towards the quota of the topic's creator, who may not be the caller.
	if !exists || old.CreatedBy == p.caller {
		p.newPartitions += max(want.spec.Partitions, 1) - old.Partitions
	}

	c := &change{Action: diff.action, Kind: "topic", Name: name, Details: diff.lines, do: p.changeTopic(name, diff),
		check: func(ctx context.Context) error { return p.client.Topics().Check(ctx, check) }}

	if exists && setting.AnyShortening(&old.TopicSpec, &want.spec) != "" {
		c.preview = func(ctx context.Context) (client.TopicLoss, error) {
			return p.client.Topics().PreviewAlter(ctx, name, diff.spec, diff.names...)
		}
	}
	p.changes = append(p.changes, c)
}

// changeTopic returns the request that creates or alters a topic.
func (p *plan) changeTopic(name string,
	diff difference[client.TopicSpec]) func(context.Context, client.TopicLoss) error {
	return func(ctx context.Context, confirmed client.TopicLoss) error {
		if diff.action == "alter" {
			return errorOf(p.client.Topics().Confirmed(confirmed).Alter(ctx, name, diff.spec, diff.names...))
		}
		return errorOf(p.client.Topics().Create(ctx, name, diff.spec))
	}
}

// compareGroup adds the change that creates or alters a group, if one is needed, and records the problems for which a
// broker would refuse it.
func (p *plan) compareGroup(name string, want *declared[client.GroupSpec]) {
	old, exists := p.existing.groups[name]
	if old.Kafka() {
		p.problem(want.at, "group %s belongs to Kafka clients; choose another name", name)
		return
	}

	diff, err := compare(setting.Group, &old.GroupSpec, &want.spec, exists)
	if err != nil {
		p.problem(want.at, "group %s: %v", name, err)
	}
	if len(diff.names) == 0 {
		return
	}

	// Only the topics that are new to the group must exist.
	for _, t := range topicsOf(&want.spec) {
		if _, ok := p.topicSpec(t); !ok && !slices.Contains(topicsOf(&old.GroupSpec), t) {
			p.problem(want.at, "group %s: topic %s does not exist, or you may not see it; declare it", name, t)
		}
	}

	c := &change{Action: diff.action, Kind: "group", Name: name, Details: diff.lines}

	c.check = func(ctx context.Context) error {
		if err := p.checkGroupSettings(ctx, name, &diff); err != nil {
			return err
		}
		if err := p.checkQueues(ctx, name, &old.GroupSpec, &want.spec); err != nil {
			return err
		}
		return p.checkDeadJobs(ctx, name, &old.GroupSpec, &want.spec)
	}

	c.do = func(ctx context.Context, confirmed client.TopicLoss) (err error) {
		if exists {
			c.group, err = p.client.Groups().Confirmed(confirmed).Alter(ctx, name, diff.spec, diff.names...)
		} else {
			c.group, err = p.client.Groups().Create(ctx, name, diff.spec, want.from)
		}
		return err
	}

	dropsTopic := slices.ContainsFunc(old.Topics, func(t string) bool { return !slices.Contains(want.spec.Topics, t) })
	if dropsTopic || exists && old.DeadLetter != want.spec.DeadLetter {
		c.preview = func(ctx context.Context) (client.TopicLoss, error) {
			return cli.OrUnknownLoss(p.client.Groups().PreviewAlter(ctx, name, diff.spec, diff.names...))
		}
	}

	for _, pattern := range diff.spec.Topics {
		if !slices.Contains(old.Topics, pattern) {
			c.addedTopics = append(c.addedTopics, pattern)
		}
	}

	// A new dead-letter topic, or a new list of topics, sends other records there than before. Only then is the
	// dead-letter topic checked, here and in checkRights.
	if diff.spec.DeadLetter != "" || len(diff.spec.Topics) > 0 {
		c.deadLetter = want.spec.DeadLetter
		c.choosesDeadLetter = c.deadLetter != "" && c.deadLetter != old.DeadLetter
	}

	if spec, _ := p.topicSpec(c.deadLetter); spec.Compact {
		p.problem(want.at, "group %s: topic %s is compacted, so dead letters would replace each other; "+
			"choose another dead_letter topic", name, c.deadLetter)
	}
	p.changes = append(p.changes, c)
}

// checkGroupSettings asks the broker whether the cluster can take the settings of a group. With a broker that is too
// old for the question, the change itself finds out.
func (p *plan) checkGroupSettings(ctx context.Context, name string, diff *difference[client.GroupSpec]) error {
	var err error
	if diff.action == "create" {
		err = p.client.Groups().CheckSettings(ctx, name, diff.spec)
	} else {
		_, err = p.client.Groups().PreviewAlter(ctx, name, diff.spec, diff.names...)
	}

	if cli.IsUnsupported(err) {
		return nil
	}
	return err
}

// groupsThatGain returns, by name, the new and the altered groups that will begin to consume a topic.
func (p *plan) groupsThatGain(name string) (groups []string) {
	for group, want := range matching(p.groups, ">") {
		old := p.existing.groups[group]
		if !old.Matches(topic.Name(name)) && want.spec.Matches(topic.Name(name)) {
			groups = append(groups, group)
		}
	}

	return groups
}

// alteredGroup returns the settings before and after a change. ok is false unless the change alters a group.
func (p *plan) alteredGroup(c *change) (old, want client.GroupSpec, ok bool) {
	if c.Action != "alter" || c.Kind != "group" {
		return old, want, false
	}

	return p.existing.groups[c.Name].GroupSpec, p.groups[c.Name].spec, true
}

// topicSpec returns the settings that a topic has after the changes, and whether it exists then.
func (p *plan) topicSpec(name string) (client.TopicSpec, bool) {
	if d := p.topics[name]; d != nil {
		return d.spec, true
	}
	t, exists := p.existing.topics[name]
	return t.TopicSpec, exists
}

// topicsOf returns the topics that a group names without a wildcard.
func topicsOf(s *client.GroupSpec) []string {
	return slices.DeleteFunc(append(slices.Clone(s.Topics), s.DeadLetter), func(name string) bool {
		return errorOf(topic.ParseName(name)) != nil
	})
}

// difference is the settings in which two specs differ.
type difference[S any] struct {
	action string   // "create" or "alter"
	spec   S        // the new values of those settings; all others are zero
	names  []string // their names
	lines  []string // a description of each, for the user
}

// compare returns the settings that must change to turn old into want. The error says why a broker would refuse that
// change.
func compare[S any](table *setting.Table[S], old, want *S, exists bool) (d difference[S], err error) {
	if exists && table.Same(old, want) {
		return d, nil
	}

	// Start from all wanted settings, and clear those that stay the same.
	d.action, d.spec = "create", *want
	for v := range table.Values(&d.spec) {
		was, _ := table.Find(old, v.Name)
		switch from, to := displayValue(was), displayValue(v); {
		case from == to:
			v.Clear()
		case exists:
			d.names, d.lines = append(d.names, v.Name), append(d.lines, fmt.Sprintf("%s: %s -> %s", v.Name, from, to))
		default:
			d.names = append(d.names, v.Name)
			d.lines = append(d.lines, v.Name+": "+to)
		}
	}

	if exists {
		d.action = "alter"
		_, err = table.Alter(old, &d.spec, d.names, format.Latest)
	}
	return d, err
}

// displayValue formats the value of a setting for the list of changes.
func displayValue(v setting.Value) string {
	switch {
	case v.IsZero() && v.Limit:
		return "unlimited"
	case v.IsZero() && v.Type != setting.Bool:
		return "(not set)"
	}
	return strings.Join(formatValue(v), ", ")
}

// prune adds the deletion of each group and topic that matches the pattern and is not declared. It deletes no groups if
// no file has a section for groups, and likewise for topics.
//
// A restore finds only what existed when its topic was deleted. So groups go last, and a dead-letter topic goes after
// its sources. Likewise, a group that stays leaves a topic only after its deletion. Every group is
// marked as pruned, because an earlier run may have deleted its topic and then failed.
func (p *plan) prune(pattern string) {
	var groups, topics []*change

	// A topic is not deleted while a remaining group uses it. usedBy maps each such topic to one of those groups.
	usedBy := map[string]string{}
	for name, g := range matching(p.existing.groups, ">") {
		switch {
		case p.groups[name] != nil: // declared: the next loop notes the topics that it will have
		case !g.Kafka() && p.groups != nil && topic.Match(pattern, topic.Name(name)):
			groups = append(groups, &change{Action: "delete", Kind: "group", Name: name,
				preview: func(ctx context.Context) (client.TopicLoss, error) {
					return cli.OrUnknownLoss(p.client.Groups().PreviewDelete(ctx, name))
				},
				do: func(ctx context.Context, confirmed client.TopicLoss) error {
					return p.client.Groups().Confirmed(confirmed).Prune(ctx, name)
				}})
		default:
			for _, t := range topicsOf(&g.GroupSpec) {
				usedBy[t] = name
			}
		}
	}

	for name, g := range matching(p.groups, ">") {
		for _, t := range topicsOf(&g.spec) {
			usedBy[t] = name
		}
	}

	for name, t := range matching(p.existing.topics, pattern) {
		switch {
		case p.topics == nil || p.topics[name] != nil: // the topic stays
		case t.Protected:
			p.problem(cli.Origin{}, "--prune would delete topic %s, which is protected; declare it, or run: "+
				"waxwing topic unprotect %[1]s", name)
		case usedBy[name] != "":
			p.problem(cli.Origin{}, "--prune would delete topic %s, which group %s uses; declare it", name, usedBy[name])
		default:
			topics = append(topics, &change{Action: "delete", Kind: "topic", Name: name,
				preview: func(ctx context.Context) (client.TopicLoss, error) {
					return p.client.Topics().PreviewDelete(ctx, name)
				},
				do: func(ctx context.Context, confirmed client.TopicLoss) error {
					return p.client.Topics().Confirmed(confirmed).IfIncarnation(t.Incarnation).Delete(ctx, name)
				}})
		}
	}

	depths := p.deadLetterDepths()
	slices.SortStableFunc(topics, func(a, b *change) int { return depths[a.Name] - depths[b.Name] })

	at := p.firstToLeave(topics)
	p.changes = slices.Concat(p.changes[:at], topics, p.changes[at:], groups)
}

// firstToLeave returns the index of the first change that takes a deleted topic from a group that consumes it. Without
// such a change, it returns the number of changes.
func (p *plan) firstToLeave(deletions []*change) int {
	for i, c := range p.changes {
		old, want, ok := p.alteredGroup(c)
		isLeft := func(d *change) bool { return old.Matches(topic.Name(d.Name)) && !want.Matches(topic.Name(d.Name)) }
		if ok && slices.ContainsFunc(deletions, isLeft) {
			return i
		}
	}

	return len(p.changes)
}

// previewDeletions adds to each change that deletes records what would be lost.
func (p *plan) previewDeletions(ctx context.Context) error {
	for _, c := range p.changes {
		if c.preview == nil {
			continue
		}

		if err := p.previewChange(ctx, c); err != nil {
			return fmt.Errorf("nothing was changed: %w", err)
		}
		c.Details = append(c.Details, c.loss.Lines...)

		if c.Kind != "topic" || c.Action != "alter" {
			continue
		}

		// The broker knows only the groups that have the topic now.
		if groups := p.groupsThatGain(c.Name); len(groups) > 0 {
			c.Details = slices.DeleteFunc(c.Details, func(line string) bool { return line == "No group still needs them." })
			c.Details = append(c.Details, "Groups that get this topic, and may need its records: "+strings.Join(groups, ", "))
		}
		if c.loss.Restored {
			c.Details = append(c.Details, "This topic was restored. To keep its records, put its settings into the file.")
		}
	}

	p.combineGroupLosses()
	return nil
}

// combineGroupLosses corrects the previews if several groups give up jobs. Each preview assumes that the other groups
// still keep them.
func (p *plan) combineGroupLosses() {
	var leaving []*change
	for _, c := range p.changes {
		if c.Kind == "group" && len(c.loss.Lines) > 0 {
			leaving = append(leaving, c)
		}
	}
	if len(leaving) < 2 {
		return
	}

	for _, c := range leaving {
		c.loss.Deletes = true
		c.Details = append(c.Details, "Together with the changes of other groups, all of these may be deleted at once.")
	}
}

// previewChange sets the loss of a change.
func (p *plan) previewChange(ctx context.Context, c *change) (err error) {
	// The caller may lack the right in a dry run, or get it only from the policy in the files. A denied preview would
	// leave a line in the audit log.
	if c.Kind == "topic" {
		manages, err := admin.New(p.client).Policy().Explain(ctx, "", policy.Manage.String(), c.Name)
		if err != nil {
			return err
		}

		if !manages.Allow {
			records := p.existing.topics[c.Name].Records
			c.loss.Deletes = records > 0
			c.loss.Lines = []string{fmt.Sprintf("Records to delete: up to %d, and any that arrive meanwhile.", records),
				"To see which groups still need them, and whether they are archived, you need the permission manage."}
			return nil
		}
	}

	c.loss, err = c.preview(ctx)
	return err
}

// checkRights reports the rights that the caller lacks for the changes.
//
// A dry run changes nothing, but the caller must be allowed to see the declared topics and groups. The broker omits all
// others from its lists, so they would wrongly appear as missing.
func (p *plan) checkRights(ctx context.Context, dryRun bool) error {
	// After a request has failed, allowed asks nothing more, and err is returned at the end.
	var err error
	allowed := func(verb policy.Verb, resource string) bool {
		if err != nil {
			return true
		}

		// A policy in the files is applied first, so that one decides about the other changes.
		if p.policy != nil {
			d, _ := p.policy.For(p.caller).Explain(verb, resource) // the names were checked
			return d.Allow
		}

		var d admin.Decision
		d, err = admin.New(p.client).Policy().Explain(ctx, "", verb.String(), resource)

		// A broker that cannot explain manage on a group decides on the group's name as on that of a topic.
		if group, isGroup := strings.CutPrefix(resource, "group:"); isGroup && errors.Is(err, client.ErrInvalid) {
			d, err = admin.New(p.client).Policy().Explain(ctx, "", verb.String(), group)
		}
		return d.Allow
	}

	// need records a problem unless the caller has at least one of the verbs.
	need := func(c *change, resource string, verbs ...policy.Verb) {
		if !slices.ContainsFunc(verbs, func(v policy.Verb) bool { return allowed(v, resource) }) {
			p.problem(cli.Origin{}, "%v: %s needs the permission %q on %s", c, p.caller, verbs[0], resource)
		}
	}

	for _, c := range p.changes {
		switch {
		case c.Action == "create" && c.Kind == "group":
			need(c, "group:"+c.Name, policy.Describe, policy.Consume)
		case c.Action == "create" && dryRun:
			need(c, c.Name, policy.Describe, policy.Manage, policy.Subscribe, policy.Publish, policy.Consume)
		}

		if !dryRun && c.Kind == "topic" {
			need(c, c.Name, policy.Manage)
		}
		if !dryRun && c.Kind == "group" {
			need(c, "group:"+c.Name, policy.Manage)
		}
		if !dryRun && c.deadLetter != "" {
			need(c, c.deadLetter, policy.Publish)
		}
		if !dryRun && c.choosesDeadLetter {
			need(c, c.deadLetter, policy.Manage)
		}
		if spec, _ := p.topicSpec(c.deadLetter); !dryRun && spec.Queue {
			need(c, c.deadLetter, policy.Consume, policy.Manage)
		}

		for _, name := range c.addedTopics {
			if spec, _ := p.topicSpec(name); !dryRun && spec.Queue {
				need(c, name, policy.Consume, policy.Manage)
			}
		}
	}

	if err != nil {
		return err
	}
	return failure(cli.ExitDenied, p.problems)
}

// checkWithBroker returns the first refusal that depends on the cluster: on its settings, version, limits or records.
func (p *plan) checkWithBroker(ctx context.Context) error {
	for _, c := range p.changes {
		if c.check == nil {
			continue
		}

		if err := c.check(ctx); err != nil {
			return fmt.Errorf("nothing was changed: %w", err)
		}
	}

	return nil
}
