package policy

import (
	"math"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/waxwing-mq/waxwing/internal/position"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Spec holds the settings of an auto-created topic.
type Spec = protocol.TopicSpec

// autoRule creates missing topics with names that match its patterns.
type autoRule struct {
	topics []topic.Pattern
	spec   Spec
}

func (p *parser) autoCreate(n *yaml.Node) {
	p.list(n, "auto_create", autoCreateMax, func(_ int, item *yaml.Node) {
		a := autoRule{spec: Spec{Partitions: 1}}
		before := len(p.problems)
		p.fields(item, "an auto_create rule",
			field{"topics", func(n *yaml.Node) { p.autoTopics(n, &a.topics) }},
			field{"partitions",
				func(n *yaml.Node) { a.spec.Partitions = uint32(p.number(n, "partitions", 1, partitionsMax)) }},
			field{"max_age", func(n *yaml.Node) { a.spec.MaxAgeMs = p.age(n, "max_age") }},
			field{"max_bytes", func(n *yaml.Node) { a.spec.MaxBytes = p.size(n) }},
			field{"max_records",
				func(n *yaml.Node) { a.spec.MaxRecords = p.number(n, "max_records", 1, math.MaxInt64) }},
			field{"compact", func(n *yaml.Node) { a.spec.Compact = p.boolean(n, "compact") }},
			field{"min_age", func(n *yaml.Node) { a.spec.MinAgeMs = p.age(n, "min_age") }},
			field{"tombstone_age", func(n *yaml.Node) { a.spec.TombstoneAgeMs = p.age(n, "tombstone_age") }},
		)
		if err := a.spec.Check(); err != nil {
			p.problem(item, "%s", err)
		}
		if len(a.topics) == 0 && len(p.problems) == before {
			p.problem(item, "an auto_create rule needs topics")
		}
		p.doc.auto = append(p.doc.auto, a)
	})
}

// autoTopics reads one pattern or a list of them.
func (p *parser) autoTopics(n *yaml.Node, into *[]topic.Pattern) {
	one := func(_ int, item *yaml.Node) {
		if pattern, ok := parsed(p, item, "a pattern", topic.ParsePattern); ok {
			*into = append(*into, pattern)
			p.countPattern(item)
		}
	}
	if n.Kind == yaml.ScalarNode {
		one(0, n)
		return
	}
	p.list(n, "topics", patternsMax, one)
}

func (p *parser) number(n *yaml.Node, what string, least, most uint64) uint64 {
	s, ok := p.text(n, what)
	if !ok {
		return least
	}
	v, err := strconv.ParseUint(s, 10, 64)
	if err != nil || v < least || v > most {
		p.problem(n, "%s must be a whole number from %d to %d, not %.32q", what, least, most, s)
		return least
	}
	return v
}

func (p *parser) boolean(n *yaml.Node, what string) bool {
	s, ok := p.text(n, what)
	if ok && s != "true" && s != "false" {
		p.problem(n, "%s must be true or false, not %.32q", what, s)
	}
	return s == "true"
}

// age reads a duration like 90m, 168h or 7d.
func (p *parser) age(n *yaml.Node, what string) uint64 {
	s, ok := p.text(n, what)
	if !ok {
		return 0
	}
	d, err := position.ParseAge(s)
	if err != nil || d < time.Millisecond {
		p.problem(n, "%s must be a duration like 90m, 168h or 7d, not %.32q", what, s)
		return 0
	}
	return uint64(d.Milliseconds())
}

// sizeUnits are the units of max_bytes.
var sizeUnits = [...]struct {
	suffix string
	shift  uint
}{{"KiB", 10}, {"MiB", 20}, {"GiB", 30}, {"TiB", 40}}

// size reads bytes like 1048576 or 512MiB.
func (p *parser) size(n *yaml.Node) uint64 {
	s, ok := p.text(n, "max_bytes")
	if !ok {
		return 0
	}
	digits, shift := s, uint(0)
	for _, u := range sizeUnits {
		if d, ok := strings.CutSuffix(s, u.suffix); ok {
			digits, shift = d, u.shift
		}
	}
	v, err := strconv.ParseUint(digits, 10, 64)
	if err != nil || v == 0 || v > math.MaxInt64>>shift {
		p.problem(n, "max_bytes must be a number of bytes like 1048576 or 512MiB (KiB, MiB, GiB, TiB), not %.32q", s)
		return 0
	}
	return v << shift
}
