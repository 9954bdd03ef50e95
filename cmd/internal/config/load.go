package config

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/secret"
	"github.com/waxwing-mq/waxwing/internal/yamlfile"
)

// bytesMax bounds a configuration file.
const bytesMax = 1 << 20

// Load applies file, environment and flags to the defaults, in this order. It reports all errors at once, unless the
// file cannot be parsed or has an unsupported version. An empty variable counts as unset. given holds the flags that
// were set, by key.
func Load(file string, env func(string) string, given map[string]string) (*Config, error) {
	c := Default()
	r := &configReader{config: c, file: file, seen: map[string]int{}, unreadable: map[string]bool{}}
	if file != "" {
		docs, err := readYAML(file)
		if err != nil { // further errors would only be consequences of this one
			return nil, cli.UsageError("%w", err)
		}

		// The version comes first, because the keys of a newer file would otherwise be reported as mistakes.
		if err := r.readVersion(docs[0].Content[0]); err != nil {
			return nil, err
		}

		r.section("", docs[0].Content[0])
		if len(docs) > 1 {
			r.problem(&docs[1], "a second YAML document begins here; a configuration must be a single document")
		}
	}

	errs := r.errs
	for _, s := range c.settings() {
		if text := env(Env(s.key)); text != "" {
			errs = append(errs, s.set(c, text, cli.Origin{Text: "environment " + Env(s.key)}))
		}
		if text, ok := given[s.key]; ok {
			errs = append(errs, s.set(c, text, cli.Origin{Text: "flag --" + s.flag()}))
		}
	}

	// The calls of set above have appended nil for each valid value.
	errs = slices.DeleteFunc(append(errs, c.check(r.unreadable)...), func(err error) bool { return err == nil })
	if len(errs) == 0 {
		return c, nil
	}

	sortByLine(errs)
	shown := errors.Join(errs[:min(len(errs), cli.ProblemsMax)]...)
	return nil, cli.UsageError("the configuration has %s:\n%w", cli.CountProblems(len(errs), "error"), shown)
}

// readYAML reads the YAML documents of a file. An empty file is an error.
func readYAML(file string) ([]yaml.Node, error) {
	text, err := cli.ReadBounded(file, bytesMax)
	if err != nil {
		return nil, err
	}

	docs, problem := yamlfile.Parse(text)
	if problem != nil {
		return nil, &cli.ValueError{At: cli.Origin{Text: file, Line: problem.Line}, Text: problem.Text}
	}

	if len(docs) == 0 || len(docs[0].Content) == 0 {
		return nil, &cli.ValueError{At: cli.Origin{Text: file}, Text: "the file is empty; see: waxwing config init"}
	}
	return docs, nil
}

// configReader walks a YAML document.
type configReader struct {
	config *Config
	file   string
	seen   map[string]int // line of each key
	errs   []error

	version    uint8           // the version of the file's format, or 0 if the file names none
	unreadable map[string]bool // keys whose value could not be read
}

func (r *configReader) origin(n *yaml.Node) cli.Origin { return cli.Origin{Text: r.file, Line: n.Line} }

func (r *configReader) problem(n *yaml.Node, format string, values ...any) {
	if len(r.errs) < cli.ProblemsMax {
		r.errs = append(r.errs, &cli.ValueError{At: r.origin(n), Text: fmt.Sprintf(format, values...)})
	}
}

// section reads a mapping. prefix is its key followed by a dot, or "".
func (r *configReader) section(prefix string, n *yaml.Node) {
	if n.Kind != yaml.MappingNode {
		r.problem(n, "%s: expected keys and values", strings.TrimSuffix("the file."+prefix, "."))
		return
	}

	// The YAML library stores a mapping as one list: key, value, key, value.
	for i := 0; i+1 < len(n.Content); i += 2 {
		name := n.Content[i]
		value := n.Content[i+1]
		key := prefix + name.Value
		if line, ok := r.seen[key]; ok {
			r.problem(name, "%s is set twice, first in line %d", key, line)
			continue
		}

		r.seen[key] = name.Line
		if !r.isFormatKey(key) {
			r.key(key, name, value)
		}
	}
}

// key reads one key: a list of rules, a setting, or a section of settings.
func (r *configReader) key(key string, name, value *yaml.Node) {
	switch key {
	case rulesKey:
		r.rules(value)
		return
	case issuersKey:
		r.issuers(value)
		return
	}

	for _, s := range r.config.settings() {
		if s.key == key {
			r.setting(&s, value)
			return
		}
	}

	if r.isSection(key) {
		// A section whose keys are all commented out, as `config init` writes them, is null.
		if value.Kind != yaml.ScalarNode || value.Tag != "!!null" {
			r.section(key+".", value)
		}
		return
	}

	r.problem(name, "unknown key %s%s", key, suggestKey(key))
}

// isSection reports whether key has other keys below it, as tls has.
func (r *configReader) isSection(key string) bool {
	if strings.HasPrefix(rulesKey, key+".") {
		return true
	}
	return slices.ContainsFunc(r.config.settings(), func(s setting) bool { return strings.HasPrefix(s.key, key+".") })
}

// setting reads a scalar or a list of scalars.
func (r *configReader) setting(s *setting, value *yaml.Node) {
	if s.list != nil && value.Kind == yaml.SequenceNode {
		r.list(s, value)
		return
	}

	if value.Kind != yaml.ScalarNode {
		r.unreadable[s.key] = true
		r.problem(value, "%s: expected one value", s.key)
		return
	}

	text := value.Value
	if value.Tag == "!!null" {
		text = ""
	}
	if text == "" && s.number != nil {
		r.problem(value, "%s: expected a number", s.key)
		return
	}
	if err := s.set(r.config, text, r.origin(value)); err != nil {
		r.errs = append(r.errs, err)
	}
}

// list reads a sequence of scalars.
func (r *configReader) list(s *setting, value *yaml.Node) {
	*s.list = nil
	r.config.itemOrigins[s.key] = nil
	r.config.origins[s.key] = r.origin(value)

	for _, item := range value.Content {
		if item.Kind != yaml.ScalarNode || item.Value == "" {
			r.unreadable[s.key] = true
			r.problem(item, "%s: expected a list of values", s.key)
			continue
		}
		if secret.Recognised(item.Value) {
			r.unreadable[s.key] = true
			r.problem(item, "%s: %v", s.key, secret.ErrMisplaced)
			continue
		}
		s.add(r.config, item.Value, r.origin(item))
	}
}

// rules reads identity.rules.
func (r *configReader) rules(value *yaml.Node) {
	r.entries(rulesKey, "{from: dns|email|cn, match: NAME, node: ID}", value,
		func(fields map[string]*yaml.Node) {
			r.config.Rules = append(r.config.Rules, identity.Rule{From: r.text(fields["from"]), Match: r.text(fields["match"]),
				Node: r.text(fields["node"])})
		}, "from", "match", "node")
}

// issuers reads identity.issuers.
func (r *configReader) issuers(value *yaml.Node) {
	r.entries(issuersKey, "{spki: HASH, identities: [PATTERN, ...]}", value,
		func(fields map[string]*yaml.Node) {
			issuer := identity.Issuer{SPKI: r.text(fields["spki"])}
			if list := fields["identities"]; list != nil {
				for _, pattern := range list.Content {
					issuer.Identities = append(issuer.Identities, r.text(pattern))
				}
			}
			r.config.Issuers = append(r.config.Issuers, issuer)
		}, "spki", "identities")
}

// entries reads a list of mappings, and calls add with the fields of each. known lists the valid field names, and form
// shows a valid entry in errors.
func (r *configReader) entries(key, form string, value *yaml.Node, add func(fields map[string]*yaml.Node),
	known ...string) {
	if value.Kind != yaml.SequenceNode {
		r.problem(value, "%s: expected a list of %s", key, form)
		return
	}

	r.config.origins[key] = r.origin(value)
	for _, item := range value.Content {
		if item.Kind != yaml.MappingNode {
			r.problem(item, "%s: expected %s", key, form)
			continue
		}

		fields := map[string]*yaml.Node{}
		for i := 0; i+1 < len(item.Content); i += 2 {
			name := item.Content[i]
			if !slices.Contains(known, name.Value) || fields[name.Value] != nil {
				r.problem(name, "%s: unexpected key %s; expected %s", key, name.Value, form)
				continue
			}
			fields[name.Value] = item.Content[i+1]
		}

		// The checks find the line of an entry by its index, so both lists must grow together.
		add(fields)
		r.config.itemOrigins[key] = append(r.config.itemOrigins[key], r.origin(item))
	}
}

// text returns the value of a scalar, or "". The checks report a missing value.
func (r *configReader) text(value *yaml.Node) string {
	if value == nil || value.Kind != yaml.ScalarNode {
		return ""
	}
	return value.Value
}

// suggestKey returns a hint for an unknown key: a known key with the same last word, if there is one.
func suggestKey(key string) string {
	last := key[strings.LastIndexByte(key, '.')+1:]
	for _, s := range Default().settings() {
		if strings.HasSuffix(s.key, "."+last) || strings.HasSuffix(s.key, "_"+last) {
			return "; did you mean " + s.key + "?"
		}
	}
	return "; see: waxwing config init"
}
