package apply

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	policycmd "github.com/waxwing-mq/waxwing/cmd/internal/policy"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/yamlfile"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// fileBytesMax leaves room for the export of a cluster at its limits.
const fileBytesMax = 32 << 20

// manifest is what all files together declare.
type manifest struct {
	// A map is nil if no file has that section. --prune then deletes nothing of that kind, whereas an empty section
	// makes it delete everything.
	topics map[string]*declared[client.TopicSpec]
	groups map[string]*declared[client.GroupSpec]

	policy     *policy.Policy // nil if no file declares a policy
	document   []byte         // the source text of policy
	policyAt   cli.Origin     // where the policy is declared
	policyFile string         // the file that holds document; empty if the policy is written inline

	file     string // the file that is being read
	problems []cli.ValueError
}

// declared is a topic or a group, with the defaults filled in.
type declared[S any] struct {
	at   cli.Origin
	spec S
	from client.Start // where a group starts to read, if it has to be created

	given []string // the names of the settings that the file has, even with a zero value
}

// readManifest reads files, folders and "-". A file that cannot be read fails at once. Problems in the contents are
// collected, and the error lists them all.
func readManifest(a *cli.App, paths []string) (*manifest, error) {
	m := &manifest{}
	for _, path := range paths {
		files, err := filesOf(path)
		if err != nil {
			return nil, cli.UsageError("apply: %w", err)
		}

		for _, m.file = range files {
			var text []byte
			if m.file == "-" {
				m.file = "stdin"
				text, err = io.ReadAll(io.LimitReader(a.InterruptibleStdin(), fileBytesMax+1))
			} else {
				text, err = cli.ReadBounded(m.file, fileBytesMax)
			}

			if len(text) > fileBytesMax {
				err = fmt.Errorf("%s has more than %v; split it", m.file, cli.Bytes(fileBytesMax))
			}
			if err != nil {
				return nil, cli.UsageError("apply: %w", err)
			}

			progress := a.StartProgress("reading " + m.file)
			m.readFile(text)
			progress.Stop()
		}
	}

	// The policy's own file may lie in one of the folders. It was then also read as a manifest, so drop the problems that
	// this has caused.
	m.problems = slices.DeleteFunc(m.problems, func(p cli.ValueError) bool {
		return p.At.Text != m.policyAt.Text && cli.SameFile(p.At.Text, m.policyFile)
	})

	if len(m.problems) == 0 && m.topics == nil && m.groups == nil && m.policy == nil {
		return nil, cli.UsageError("apply: there are no topics, groups or policy in %s", strings.Join(paths, ", "))
	}
	return m, failure(cli.ExitUsage, m.problems)
}

// filesOf returns the YAML files in and below a folder, except hidden ones. If the user has named anything but a
// folder, it returns that path unchecked.
//
// Symbolic links are followed, because --prune would delete the topics and groups that a skipped folder declares. To
// detect cycles, recursive calls pass the folders that led here as ancestors.
func filesOf(path string, ancestors ...fs.FileInfo) (files []string, err error) {
	info, err := os.Stat(path)
	switch {
	case len(ancestors) == 0 && (path == "-" || err != nil || !info.IsDir()):
		return []string{path}, nil
	case err != nil:
		return nil, err
	case !info.IsDir() && slices.Contains([]string{".yaml", ".yml"}, filepath.Ext(path)):
		return []string{path}, nil
	case !info.IsDir():
		return nil, nil
	case slices.ContainsFunc(ancestors, func(dir fs.FileInfo) bool { return os.SameFile(dir, info) }):
		return nil, fmt.Errorf("%s is a symlink to a directory that contains it; delete the symlink", path)
	}

	entries, err := os.ReadDir(path)
	if err != nil {
		return nil, err
	}

	for _, e := range entries {
		if strings.HasPrefix(e.Name(), ".") {
			continue
		}

		more, err := filesOf(filepath.Join(path, e.Name()), append(ancestors, info)...)
		if err != nil {
			return nil, err
		}
		files = append(files, more...)
	}
	return files, nil
}

// failure returns an error that lists problems, or nil if there are none.
func failure(code int, problems []cli.ValueError) error {
	if len(problems) == 0 {
		return nil
	}
	var text strings.Builder
	for _, p := range problems[:min(len(problems), cli.ProblemsMax)] {
		text.WriteString("\n" + p.Error())
	}
	return &cli.ExitError{Code: code,
		Err: fmt.Errorf("%s; nothing was changed:%s", cli.CountProblems(len(problems), "problem"), &text)}
}

func (m *manifest) origin(n *yaml.Node) cli.Origin { return cli.Origin{Text: m.file, Line: n.Line} }

func (m *manifest) problem(at cli.Origin, format string, values ...any) {
	m.problems = append(m.problems, cli.ValueError{At: at, Text: fmt.Sprintf(format, values...)})
}

func (m *manifest) readFile(text []byte) {
	documents, problem := yamlfile.Parse(text)
	if problem != nil {
		m.problem(cli.Origin{Text: m.file, Line: problem.Line}, "%s", problem.Text)
		return
	}

	for _, d := range documents {
		for _, root := range d.Content {
			m.entries(root, "a file", m.readSection)
		}
	}
}

// entries visits the keys of a mapping. An empty value counts as an empty mapping.
func (m *manifest) entries(n *yaml.Node, what string, visit func(key, value *yaml.Node)) {
	if n.Kind != yaml.MappingNode {
		if n.Tag != "!!null" {
			m.problem(m.origin(n), "%s must have the form KEY: VALUE", what)
		}
		return
	}

	seen := map[string]bool{}
	for pair := range slices.Chunk(n.Content, 2) {
		if len(m.problems) >= cli.ProblemsMax {
			return
		}

		key := followAlias(pair[0])
		if key.Value == "<<" {
			m.problem(m.origin(key), "merge keys (<<) are not supported; repeat the settings, or use an alias for all of them")
			continue
		}
		if seen[key.Value] {
			m.problem(m.origin(key), "%.64q is given twice", key.Value)
			continue
		}
		seen[key.Value] = true
		visit(key, followAlias(pair[1]))
	}
}

// followAlias returns the node that a YAML alias refers to, or n itself if it is not an alias.
func followAlias(n *yaml.Node) *yaml.Node { return cmp.Or(n.Alias, n) }

func (m *manifest) readSection(key, value *yaml.Node) {
	switch key.Value {
	case "topics":
		readAll(m, value, "topic", setting.Topic, &m.topics)
	case "groups":
		readAll(m, value, "group", setting.Group, &m.groups)
	case "policy":
		m.readPolicy(key, value)
	default:
		m.problem(m.origin(key), "unknown key %.64q; a file has topics, groups and policy", key.Value)
	}
}

// readAll adds the topics or the groups of one section to all.
func readAll[S any](m *manifest, n *yaml.Node, kind string, table *setting.Table[S], all *map[string]*declared[S]) {
	// Even an empty section creates the map. --prune then deletes everything of that kind; with a nil map, nothing.
	if *all == nil {
		*all = map[string]*declared[S]{}
	}

	m.entries(n, kind+"s", func(name, settings *yaml.Node) {
		d := &declared[S]{at: m.origin(name)}
		problemsBefore := len(m.problems)
		if _, err := topic.ParseName(name.Value); err != nil {
			m.problem(d.at, "%s: %v", kind, err)
			return
		}

		what := kind + " " + name.Value
		if first := (*all)[name.Value]; first != nil {
			m.problem(d.at, "%s is already declared at %v", what, first.at)
			return
		}

		(*all)[name.Value] = d
		m.entries(settings, what, func(key, value *yaml.Node) {
			// "from" only applies when a group is created, so it is not in the table of settings.
			v, err := table.Find(&d.spec, key.Value)
			if kind == "group" && key.Value == "from" {
				d.from, err = startOf(value.Value)
			} else if err == nil {
				d.given = append(d.given, v.Name)
				err = set(v, value)
			}
			if err != nil {
				m.problem(m.origin(key), "%s: %.64s: %v", what, cli.Printable(key.Value), err)
			}
		})

		// complete fills in the defaults and checks the whole spec. If a setting could not be read, its error may only be a
		// consequence of that.
		if err := complete(table, &d.spec); err != nil && len(m.problems) == problemsBefore {
			m.problem(d.at, "%s: %v", what, err)
		}
	})
}

func startOf(text string) (client.Start, error) {
	switch text {
	case "earliest":
		return client.Earliest(), nil
	case "latest":
		return client.Latest(), nil
	}
	return client.Start{}, errors.New("use earliest or latest")
}

// set reads a value as the setting's flag does.
func set(v setting.Value, n *yaml.Node) error {
	items := []*yaml.Node{n}
	if n.Tag == "!!null" {
		return nil
	} else if v.Type.List() && n.Kind == yaml.SequenceNode {
		items = n.Content
	}

	for _, item := range items {
		if item = followAlias(item); item.Kind != yaml.ScalarNode || v.Type.List() && item.Value == "" {
			return errors.New("a text or a number is expected here")
		}
		if err := v.Set(item.Value); err != nil {
			return err
		}
	}

	return nil
}

// complete fills in the defaults, and checks settings as a broker does.
func complete[S any](table *setting.Table[S], spec *S) error {
	switch s := any(spec).(type) {
	case *client.TopicSpec:
		if s.Partitions > setting.PartitionsMax {
			return fmt.Errorf("a topic has at most %d partitions", setting.PartitionsMax)
		}
	case *client.GroupSpec:
		slices.SortFunc(s.Filters, protocol.CompareFilters)

		// The protocol's decoder enforces the limits on lengths, so encode the request and decode it again.
		const lengthBytes = 4
		frame := protocol.AppendFrame(nil, &protocol.GroupCreate{Spec: *s}, 1)
		if _, _, err := protocol.Decode(frame[lengthBytes:]); err != nil {
			return fmt.Errorf("a list or a text is too long: %w", err)
		}
	}
	return table.Complete(spec, format.Latest)
}

// readPolicy reads the policy section, which is either the document itself or {file: PATH}, and runs the policy's
// tests.
func (m *manifest) readPolicy(key, n *yaml.Node) {
	at := m.origin(key)
	if m.policyAt.Text != "" {
		m.problem(at, "the policy is already declared at %v; a cluster has one", m.policyAt)
		return
	}

	m.policyAt = at
	var err error
	switch {
	case n.Kind == yaml.ScalarNode && strings.Contains(n.Value, ":"): // a text without a colon cannot be a policy
		m.document = []byte(n.Value)
		m.policy, err = policycmd.Compile(m.file, m.document)
		if err != nil {
			// Compile it again behind empty lines, so that the error has the line numbers of the enclosing file.
			padded := strings.Repeat("\n", n.Line) + n.Value
			err = cmp.Or(errorOf(policycmd.Compile(m.file, []byte(padded))), err)
		}
	case n.Kind == yaml.MappingNode && len(n.Content) == 2 && n.Content[0].Value == "file":
		m.policyFile = n.Content[1].Value
		if !filepath.IsAbs(m.policyFile) {
			m.policyFile = filepath.Join(filepath.Dir(m.file), m.policyFile)
		}
		if m.document, err = cli.ReadBounded(m.policyFile, policy.DocumentBytesMax); err == nil {
			m.document = policy.Text(m.document)
			m.policy, err = policycmd.Compile(m.policyFile, m.document)
		}
	default:
		err = errors.New(`write "policy: {file: PATH}", or "policy: |" with the document indented below it`)
	}

	if err != nil {
		m.problem(at, "%v", err)
	}
}
