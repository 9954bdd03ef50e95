package policy

import (
	"slices"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Spec holds the settings of an auto-created topic.
type Spec = protocol.TopicSpec

// autoRule creates missing topics with names that match its patterns.
type autoRule struct {
	topics []topic.Pattern
	spec   Spec

	// since is the cluster version of the newest setting that the rule names. The value does not matter: an older program
	// refuses the key even with a zero value.
	since format.ClusterVersion
}

// autoCreate reads the auto_create rules. Each has topic patterns, and any settings of a topic.
func (p *parser) autoCreate(n *yaml.Node) {
	p.list(n, "auto_create", autoCreateMax, func(_ int, item *yaml.Node) {
		a := autoRule{spec: Spec{Partitions: 1}}
		before := len(p.problems)
		fields := []field{{"topics", func(n *yaml.Node) { p.autoTopics(n, &a.topics) }}}
		for v := range setting.Topic.Values(&a.spec) {
			fields = append(fields, field{v.Name, func(n *yaml.Node) {
				a.since = max(a.since, v.Since)
				p.setting(n, v)
			}})
		}

		p.fields(item, "an auto_create rule", fields...)
		if len(p.problems) == before {
			complete := a.spec // check a copy, so that the rule keeps only the settings that it names
			if err := setting.Topic.Complete(&complete, format.Latest); err != nil {
				p.problem(item, "%s", err)
			}
		}

		if len(a.topics) == 0 && len(p.problems) == before {
			p.problem(item, "an auto_create rule needs topics")
		}
		p.doc.auto = append(p.doc.auto, a)
	})
}

func (p *parser) setting(n *yaml.Node, v setting.Value) {
	text, ok := p.text(n, v.Name)
	if !ok {
		return
	}

	switch v.Pointer().(type) {
	case *time.Duration:
		p.noteSpelling(text, strictDuration)
	case *uint64:
		p.noteSpelling(text, strictSize)
	}

	err := v.Set(text)
	if count, ok := v.Pointer().(*uint32); ok && v.Name == "partitions" && (*count == 0 || *count > partitionsMax) {
		p.problem(n, "partitions must be a whole number from 1 to %d, not %.32q", partitionsMax, text)
	} else if err != nil {
		p.problem(n, "%s: %s", v.Name, err)
	}
}

// autoTopics reads one pattern or a list of them.
func (p *parser) autoTopics(n *yaml.Node, into *[]topic.Pattern) {
	one := func(_ int, item *yaml.Node) {
		if pattern, ok := parsed(p, item, "a pattern", namePatterns); ok {
			*into = append(*into, pattern)
			p.noteDepth(item, pattern.String())
			p.countPattern(item)
		}
	}
	if n.Kind == yaml.ScalarNode {
		one(0, n)
		return
	}
	p.list(n, "topics", patternsMax, one)
}

// age reads a duration like 90m, 168h or 7d.
func (p *parser) age(n *yaml.Node, what string) uint64 {
	s, ok := p.text(n, what)
	if !ok {
		return 0
	}
	p.noteSpelling(s, strictDuration)
	d, err := units.ParseDuration(s)
	if err != nil || d < time.Millisecond {
		p.problem(n, "%s must be a duration like 90m, 168h or 7d, not %.32q", what, s)
		return 0
	}
	return uint64(d.Milliseconds())
}

// Since returns the lowest cluster version that has all settings of the auto_create rules, or 0 if they have none.
func (p *Policy) Since() (version format.ClusterVersion) {
	for _, a := range p.auto {
		version = max(version, a.since)
	}
	return version
}

// Tiers reports whether an auto_create rule makes tiered topics.
func (p *Policy) Tiers() bool {
	return slices.ContainsFunc(p.auto, func(a autoRule) bool { return a.spec.Tiered })
}
