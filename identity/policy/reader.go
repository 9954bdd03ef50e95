package policy

import (
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/waxwing-mq/waxwing/internal/yamlfile"
)

// reader walks over YAML nodes and collects all errors with their lines.
type reader struct {
	problems Errors
}

// problem adds an error at a node.
func (r *reader) problem(n *yaml.Node, format string, args ...any) {
	r.problemAt(n.Line, format, args...)
}

func (r *reader) problemAt(line int, format string, args ...any) {
	if len(r.problems) < errorsMax {
		r.problems = append(r.problems, Error{line, fmt.Sprintf(format, args...)})
	}
}

// err returns the errors by line, or nil.
func (r *reader) err() error {
	if len(r.problems) == 0 {
		return nil
	}
	slices.SortStableFunc(r.problems, func(a, b Error) int { return a.Line - b.Line })
	return r.problems
}

// field reads the value of one key of a mapping.
type field struct {
	key  string
	read func(*yaml.Node)
}

// fields reads a mapping whose keys are known. Unknown and repeated keys are problems.
func (r *reader) fields(n *yaml.Node, what string, known ...field) {
	names := make([]string, len(known))
	for i, f := range known {
		names[i] = f.key
	}

	r.mapping(n, what, func(key string, at, value *yaml.Node) {
		i := slices.Index(names, key)
		if i < 0 {
			r.problem(at, "unknown key %.64q in %s; it has %s", key, what, strings.Join(names, ", "))
			return
		}
		known[i].read(value)
	})
}

// mapping calls each for every key of a mapping. It reports and skips keys that are repeated or not text.
func (r *reader) mapping(n *yaml.Node, what string, each func(key string, keyNode, value *yaml.Node)) {
	if !r.plain(n) {
		return
	}
	if n.Kind != yaml.MappingNode {
		r.problem(n, "%s must be a mapping (key: value), not %s", what, kindName(n))
		return
	}

	seen := map[string]int{}                   // the line of each key
	for i := 0; i+1 < len(n.Content); i += 2 { // keys and values alternate
		keyNode := n.Content[i]
		value := n.Content[i+1]
		if keyNode.Kind != yaml.ScalarNode || keyNode.Value == "" {
			r.problem(keyNode, "a key in %s must be text", what)
			continue
		}
		if line, twice := seen[keyNode.Value]; twice {
			r.problem(keyNode, "key %.64q in %s is set twice, first in line %d", keyNode.Value, what, line)
			continue
		}

		seen[keyNode.Value] = keyNode.Line
		each(keyNode.Value, keyNode, value)
	}
}

// list calls each for every item of a list of at most max items.
func (r *reader) list(n *yaml.Node, what string, max int, each func(i int, item *yaml.Node)) {
	switch {
	case !r.plain(n):
	case n.Kind != yaml.SequenceNode:
		r.problem(n, "%s must be a list, not %s", what, kindName(n))
	case len(n.Content) > max:
		r.problem(n, "%s has %d items; at most %d are allowed", what, len(n.Content), max)
	default:
		for i, item := range n.Content {
			each(i, item)
		}
	}
}

// text reads a scalar as it was written, whatever YAML would make of it ("123", "on").
func (r *reader) text(n *yaml.Node, what string) (string, bool) {
	if !r.plain(n) {
		return "", false
	}
	if n.Kind != yaml.ScalarNode || n.Tag == "!!null" || n.Value == "" {
		r.problem(n, "%s must be text, not %s", what, kindName(n))
		return "", false
	}
	return n.Value, true
}

// plain refuses anchors, aliases and explicit tags, so that every part of a policy can be understood where it is
// written.
func (r *reader) plain(n *yaml.Node) bool {
	switch {
	case n.Kind == yaml.AliasNode:
		r.problem(n, "aliases (*name) are not allowed here; quote a pattern that begins with '*'")
	case n.Anchor != "":
		r.problem(n, "anchors (&name) are not allowed here")
	case n.Style&yaml.TaggedStyle != 0:
		r.problem(n, "tags (!name) are not allowed here")
	default:
		return true
	}
	return false
}

func kindName(n *yaml.Node) string {
	switch {
	case n.Kind == yaml.MappingNode:
		return "a mapping"
	case n.Kind == yaml.SequenceNode:
		return "a list"
	case n.Tag == "!!null" || n.Value == "":
		return "empty"
	}
	return "a single value"
}

// root parses the bytes and returns the top node of the only document, or nil after an error. An empty file is an
// error, because it is usually an accident.
func (r *reader) root(doc []byte) *yaml.Node {
	if len(doc) > DocumentBytesMax {
		r.problemAt(0, "the document has %d bytes; at most %d are allowed; bind many identities with one pattern",
			len(doc), DocumentBytesMax)
		return nil
	}

	docs, problem := yamlfile.Parse(doc)
	switch {
	case problem != nil:
		r.problemAt(problem.Line, "%s", problem.Text)
	case len(docs) == 0:
		r.problemAt(0, "the document is empty; to deny everything, write: roles: {}")
	case len(docs) > 1:
		r.problem(&docs[1], "a second YAML document begins here; a policy must be a single document")
	case docs[0].Kind == yaml.DocumentNode && len(docs[0].Content) == 1:
		return docs[0].Content[0]
	default:
		return &docs[0]
	}

	return nil
}

// parsed reads a scalar and parses it. If either fails, it adds a problem and returns false.
func parsed[T any](p *parser, n *yaml.Node, what string, parse func(string) (T, error)) (v T, ok bool) {
	s, ok := p.text(n, what)
	if !ok {
		return v, false
	}
	v, err := parse(s)
	if err != nil {
		p.problem(n, "%s", err)
	}
	return v, err == nil
}
