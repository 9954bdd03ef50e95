package apply

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	policycmd "github.com/waxwing-mq/waxwing/cmd/internal/policy"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/policy"
	"github.com/waxwing-mq/waxwing/internal/setting"
	"github.com/waxwing-mq/waxwing/protocol"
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
	do         func(context.Context) error
	group      client.GroupInfo // as do has left it, if the change is one of a group
}

func (c *change) String() string { return strings.TrimSpace(c.Action + " " + c.Kind + " " + c.Name) }

// plan is the difference between a manifest and a cluster. Its changes are in the order in which they must be made.
type plan struct {
	*manifest
	c       *client.Client
	me      string // the caller's identity
	have    *resources
	changes []*change

	newTopics, newPartitions uint32 // of the changes so far
}

// newPlan compares. prune is the pattern of the names that may be deleted; "" = none.
func newPlan(ctx context.Context, c *client.Client, m *manifest, prune string) (p *plan, err error) {
	me, err := c.WhoAmI(ctx)
	if err != nil {
		return nil, err
	}

	p = &plan{manifest: m, c: c, me: me.Principal}
	if err := p.comparePolicy(ctx); err != nil {
		return nil, err
	}
	if p.have, err = list(ctx, c); err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(m.topics)) {
		p.compareTopic(name, m.topics[name])
	}
	groups := slices.Sorted(maps.Keys(m.groups))
	slices.SortStableFunc(groups, func(a, b string) int { // a queue needs a group without filters first
		return min(len(m.groups[a].spec.Filters), 1) - min(len(m.groups[b].spec.Filters), 1)
	})
	for _, name := range groups {
		p.compareGroup(name, m.groups[name])
	}
	if prune != "" {
		p.prune(prune)
	}
	return p, failure(cli.ExitUsage, p.problems)
}

func (p *plan) comparePolicy(ctx context.Context) error {
	if p.policy == nil {
		return nil
	}
	now, err := p.c.Policy().Get(ctx)
	if lines := policycmd.DiffLines(now.Document, string(p.document)); err == nil && len(lines) > 0 {
		next := client.PolicyChange{Document: p.document, Expect: now.Version}
		p.changes = append(p.changes, &change{Action: "alter", Kind: "policy", Details: lines,
			check: func(ctx context.Context) error { return p.c.Policy().Check(ctx, next) },
			do:    func(ctx context.Context) error { return errorOf(p.c.Policy().Apply(ctx, next)) }})
	}
	return err
}

func errorOf[T any](_ T, err error) error { return err }

func (p *plan) compareTopic(name string, want *declared[client.TopicSpec]) {
	old, exists := p.have.topics[name]
	if exists && want.spec.Compact && !old.Compact {
		for group, g := range matching(p.have.groups, ">") {
			if d := p.groups[group]; g.DeadLetter == name && (d == nil || d.spec.DeadLetter == name) {
				p.problem(want.at, "topic %s has the dead letters of group %s; compacted, they would replace each other",
					name, group)
			}
		}
	}
	d, err := compare(setting.Topic, &old.TopicSpec, &want.spec, exists)
	if err != nil {
		p.problem(want.at, "topic %s: %v", name, err)
	} else if err := setting.CheckPartitions(topic.Name(name), old.Partitions, &want.spec); err != nil && exists {
		p.problem(want.at, "%v", err)
	} else if len(d.names) > 0 {
		check := client.TopicCheck{Name: name, Spec: d.spec, Reset: d.names, EarlierTopics: p.newTopics,
			EarlierPartitions: p.newPartitions}
		if !exists {
			p.newTopics++
		}
		if !exists || old.CreatedBy == p.me {
			p.newPartitions += max(want.spec.Partitions, 1) - old.Partitions
		}

		p.changes = append(p.changes, &change{Action: d.action, Kind: "topic", Name: name, Details: d.lines,
			check: func(ctx context.Context) error { return p.c.Topics().Check(ctx, check) },
			do: func(ctx context.Context) error {
				if exists {
					return errorOf(p.c.Topics().Alter(ctx, name, d.spec, d.names...))
				}
				return errorOf(p.c.Topics().Create(ctx, name, d.spec))
			}})
	}
}

func (p *plan) compareGroup(name string, want *declared[client.GroupSpec]) {
	old, exists := p.have.groups[name]
	if old.Kafka() {
		p.problem(want.at, "group %s belongs to Kafka clients; choose another name", name)
		return
	}

	d, err := compare(setting.Group, &old.GroupSpec, &want.spec, exists)
	if err != nil {
		p.problem(want.at, "group %s: %v", name, err)
	}
	if len(d.names) == 0 {
		return
	}

	for _, t := range topicsOf(&want.spec) {
		if _, ok := p.topicSpec(t); !ok && !slices.Contains(topicsOf(&old.GroupSpec), t) {
			p.problem(want.at, "group %s: topic %s does not exist, or you may not see it; declare it", name, t)
		}
	}

	c := &change{Action: d.action, Kind: "group", Name: name, Details: d.lines}
	if len(want.spec.Filters) > 0 {
		c.check = func(ctx context.Context) error { return p.checkQueues(ctx, name, &old.GroupSpec, &want.spec) }
	}

	c.do = func(ctx context.Context) (err error) {
		if exists {
			c.group, err = p.c.Groups().Alter(ctx, name, d.spec, d.names...)
		} else {
			c.group, err = p.c.Groups().Create(ctx, name, d.spec, want.from)
		}
		return err
	}
	if d.spec.DeadLetter != "" || len(d.spec.Topics) > 0 {
		c.deadLetter = want.spec.DeadLetter
	}

	if spec, _ := p.topicSpec(c.deadLetter); spec.Compact {
		p.problem(want.at, "group %s: topic %s is compacted, so dead letters would replace each other", name, c.deadLetter)
	}
	p.changes = append(p.changes, c)
}

// topicSpec returns the settings that a topic has after the changes, and whether it exists then.
func (p *plan) topicSpec(name string) (client.TopicSpec, bool) {
	if d := p.topics[name]; d != nil {
		return d.spec, true
	}
	t, exists := p.have.topics[name]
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
	action       string
	spec         S // their new values; all others are zero
	names, lines []string
}

// compare returns what turns old into want. The error says why a broker would refuse that.
func compare[S any](table *setting.Table[S], old, want *S, exists bool) (d difference[S], err error) {
	if exists && table.Same(old, want) {
		return d, nil
	}

	d.action, d.spec = "create", *want
	for v := range table.Values(&d.spec) {
		was, _ := table.Find(old, v.Name)
		switch from, to := shown(was), shown(v); {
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

func shown(v setting.Value) string {
	switch {
	case v.IsZero() && v.Limit:
		return "unlimited"
	case v.IsZero() && v.Type != setting.Bool:
		return "(not set)"
	}
	return strings.Join(texts(v), ", ")
}

// prune deletes what matches the pattern and is not declared. It leaves a kind alone that no file mentions.
func (p *plan) prune(pattern string) {
	usedBy := map[string]string{} // a group that stays, by topic
	for name, g := range matching(p.have.groups, ">") {
		switch {
		case p.groups[name] != nil:
		case !g.Kafka() && p.groups != nil && topic.Match(pattern, topic.Name(name)):
			p.changes = append(p.changes, &change{Action: "delete", Kind: "group", Name: name,
				do: func(ctx context.Context) error { return p.c.Groups().Delete(ctx, name) }})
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

	for name, t := range matching(p.have.topics, pattern) {
		switch {
		case p.topics == nil || p.topics[name] != nil:
		case usedBy[name] != "":
			p.problem(cli.Origin{}, "--prune would delete topic %s, which group %s uses; declare it", name, usedBy[name])
		default:
			p.changes = append(p.changes, &change{Action: "delete", Kind: "topic", Name: name,
				Details: []string{"with " + cli.Plural(int(t.Records), "record")},
				do:      func(ctx context.Context) error { return p.c.Topics().Delete(ctx, name) }})
		}
	}
}

// checkRights reports the rights that the caller lacks, under the policy of the files if they have one. A dry run only
// needs to see what the files declare: a list omits everything else, and it would count as missing.
func (p *plan) checkRights(ctx context.Context, dryRun bool) error {
	var err error
	allowed := func(verb policy.Verb, resource string) bool {
		if err != nil {
			return true
		}
		if p.policy != nil {
			d, _ := p.policy.For(p.me).Explain(verb, resource) // the names were checked
			return d.Allow
		}

		var d client.Decision
		d, err = p.c.Policy().Explain(ctx, "", verb.String(), resource)
		return d.Allow
	}

	need := func(c *change, resource string, verbs ...policy.Verb) {
		if !slices.ContainsFunc(verbs, func(v policy.Verb) bool { return allowed(v, resource) }) {
			p.problem(cli.Origin{}, "%v: %s needs the right %q on %s", c, p.me, verbs[0], resource)
		}
	}

	for _, c := range p.changes {
		switch {
		case c.Action == "create" && c.Kind == "group":
			need(c, "group:"+c.Name, policy.Describe, policy.Consume)
		case c.Action == "create" && dryRun:
			need(c, c.Name, policy.Describe, policy.Manage, policy.Subscribe, policy.Publish, policy.Consume)
		}

		if !dryRun && c.Kind != "policy" {
			need(c, c.Name, policy.Manage)
		}
		if !dryRun && c.deadLetter != "" {
			need(c, c.deadLetter, policy.Publish)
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

		err := c.check(ctx)
		if isUnsupported(err) && !p.brokerChecks(ctx) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("nothing was changed: %w", err)
		}
	}

	return nil
}

// brokerChecks tells a broker of 0.1.0, which knows no checks, from one that refuses a setting as unsupported.
func (p *plan) brokerChecks(ctx context.Context) bool {
	err := p.c.Topics().Check(ctx, client.TopicCheck{}) // Without a name, it is invalid.
	return !isUnsupported(err)
}

func isUnsupported(err error) bool {
	rejected, ok := errors.AsType[*client.RejectedError](err)
	return ok && rejected.Code == protocol.CodeUnsupported
}
