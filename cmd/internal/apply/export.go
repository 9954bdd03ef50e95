package apply

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v4"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// NewExportCommand returns `waxwing export`.
func NewExportCommand(a *cli.App) *cobra.Command {
	var match string
	c := &cobra.Command{Use: "export", Short: "Export topics, groups and the policy as YAML for 'waxwing apply'",
		Args: cli.Args(cobra.NoArgs), RunE: func(c *cobra.Command, _ []string) error {
			if a.Flags.Output != "" {
				return cli.UsageError("export always prints YAML; omit -o, and use > FILE")
			}
			if err := checkMatch(match); err != nil {
				return err
			}
			return a.WithClient(c.Context(), func(ctx context.Context, c *client.Client) error {
				return export(ctx, a, c, match)
			})
		}}

	c.Flags().StringVar(&match, "match", "",
		"export only topics and groups whose names match this `pattern`, and omit the policy")
	return c
}

// resources are the topics and groups of a cluster that the caller may see, by name.
type resources struct {
	topics map[string]client.TopicInfo
	groups map[string]client.GroupInfo
}

func listResources(ctx context.Context, c *client.Client) (*resources, error) {
	r := &resources{map[string]client.TopicInfo{}, map[string]client.GroupInfo{}}
	for t, err := range c.Topics().List(ctx, ">") {
		if err != nil {
			return nil, err
		}
		r.topics[t.Name] = t
	}

	for g, err := range c.Groups().List(ctx) {
		if err != nil {
			return nil, err
		}
		r.groups[g.Name] = g
	}
	return r, nil
}

// matching yields the entries whose names match a pattern, by name. It omits the broker's own, which begin with $.
func matching[T any](all map[string]T, pattern string) iter.Seq2[string, T] {
	return func(yield func(string, T) bool) {
		for _, name := range slices.Sorted(maps.Keys(all)) {
			if name[0] != '$' && topic.Match(pattern, topic.Name(name)) && !yield(name, all[name]) {
				return
			}
		}
	}
}

// export prints the cluster's topics and groups in the format that apply reads. It adds the policy if match is empty
// and the caller may read it. It builds YAML nodes instead of maps, so that it controls the order and the style of the
// entries.
func export(ctx context.Context, a *cli.App, c *client.Client, match string) error {
	have, err := listResources(ctx, c)
	if err != nil {
		return err
	}

	topics := &yaml.Node{Kind: yaml.MappingNode}
	groups := &yaml.Node{Kind: yaml.MappingNode}
	for name, t := range matching(have.topics, cmp.Or(match, ">")) {
		add(topics, name, settingsNode(setting.Topic, &t.TopicSpec))
	}

	for name, g := range matching(have.groups, cmp.Or(match, ">")) {
		// Kafka groups are managed by their clients, and apply refuses to declare them.
		if !g.Kafka() {
			add(groups, name, settingsNode(setting.Group, &g.GroupSpec))
		}
	}

	file := &yaml.Node{Kind: yaml.MappingNode}
	add(file, "topics", topics)
	add(file, "groups", groups)
	if match == "" {
		switch p, err := admin.New(c).Policy().Get(ctx); {
		case errors.Is(err, client.ErrDenied):
			a.Infof("the policy is omitted, because reading it needs the permission 'admin'")
		case err != nil:
			return err
		default:
			add(file, "policy", &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Style: yaml.LiteralStyle, Value: p.Document})
		}
	}

	text, err := yaml.Dump(file, yaml.WithIndent(2))
	if err == nil {
		_, err = a.Stdout.Write(text)
	}
	return err
}

func add(mapping *yaml.Node, key string, value *yaml.Node) {
	mapping.Content = append(mapping.Content, &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: key}, value)
}

// settingsNode returns the settings of a topic or group as a YAML mapping. It omits those that are not set.
func settingsNode[S any](table *setting.Table[S], spec *S) *yaml.Node {
	mapping := &yaml.Node{Kind: yaml.MappingNode}
	for v := range table.Values(spec) {
		if v.IsZero() {
			continue
		}

		n := &yaml.Node{Kind: yaml.SequenceNode, Style: yaml.FlowStyle}
		for _, text := range formatValue(v) {
			item := &yaml.Node{Kind: yaml.ScalarNode, Value: text}
			if v.Type == setting.Text || v.Type.List() {
				item.Tag = "!!str" // otherwise a topic called "null" would be read back as no value
			}
			n.Content = append(n.Content, item)
		}

		if !v.Type.List() {
			n = n.Content[0]
		}
		add(mapping, v.Name, n)
	}

	return mapping
}

// formatValue formats the value of a setting: one text, or one for each item of a list. Value.Set parses them back into
// exactly the same value, so applying an export changes nothing.
func formatValue(v setting.Value) (list []string) {
	switch p := v.Pointer().(type) {
	case *[]string:
		return *p
	case *[]time.Duration:
		for _, d := range *p {
			list = append(list, units.Duration(d).String())
		}
		return list
	case *[]protocol.HeaderFilter:
		for _, h := range *p {
			// NAME=VALUE is easier to read, but cannot express every filter. The others are written as JSON.
			text := h.Name + "=" + string(h.Value)
			again := protocol.HeaderFilter{}
			roundTrips := again.Set(text) == nil && protocol.CompareFilters(h, again) == 0
			if !roundTrips || cli.Printable(text) != text {
				object, _ := json.Marshal(h) // cannot fail
				text = string(object)
			}
			list = append(list, text)
		}
		return list
	case *uint64:
		// Use the largest unit, from TiB down to KiB, that needs no rounding.
		for shift := 40; v.Type == setting.Size && shift > 0; shift -= 10 {
			if *p%(1<<shift) == 0 {
				return []string{fmt.Sprintf("%d%ciB", *p>>shift, " KMGT"[shift/10])}
			}
		}
	}
	return []string{v.String()}
}
