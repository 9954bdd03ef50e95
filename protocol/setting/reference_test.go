package setting_test

import (
	"flag"
	"fmt"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/test/harness/golden"
)

var update = flag.Bool("update", false, "rewrite docs/reference/settings.md")

// TestReferenceIsCurrent generates the settings reference from the two tables.
func TestReferenceIsCurrent(t *testing.T) {
	const introduction = "These are the settings of topics and consumer groups. `max_age` is `--max-age` in the\n" +
		"[CLI](commands.md), `MaxAge` in Go and `maxAge` in TypeScript.\n"

	page := golden.Page{Path: "docs/reference/settings.md", Title: "Topic and group settings",
		Command: "go test ./protocol/setting -run TestReference -update"}
	tables := referenceTable(t, "Topics", setting.Topic.Rows) + referenceTable(t, "Groups", setting.Group.Rows)
	page.Check(t, introduction+tables, *update)
}

var typeNames = map[setting.Type]string{
	setting.Bool: "boolean", setting.Count: "number", setting.Number: "number", setting.Size: "size",
	setting.Duration: "duration", setting.Text: "text", setting.Durations: "durations", setting.Patterns: "list",
	setting.Headers: "headers",
}

func referenceTable(t *testing.T, heading string, rows []setting.Setting) string {
	var b strings.Builder
	fmt.Fprintf(&b, "\n## %s\n\n| Setting | Type | Default | Description |\n|---|---|---|---|\n", heading)

	for _, s := range rows {
		kind := typeNames[s.Type]
		if s.Type == setting.Choice {
			kind = "`" + strings.Join(s.Choices, "`, `") + "`"
		}
		if kind == "" {
			t.Errorf("typeNames lacks the type of %s", s.Name)
		}

		meaning := s.Doc
		if s.With != "" {
			meaning += " Requires `" + s.With + "`."
		}
		if s.Fixed {
			meaning += " It cannot be changed."
		}
		if s.Kafka != "" {
			meaning += " Kafka config: `" + s.Kafka + "`."
		}

		fmt.Fprintf(&b, "| `%s` | %s | %s | %s |\n", s.Name, kind, shownDefault(&s), meaning)
	}
	return b.String()
}

func shownDefault(s *setting.Setting) string {
	switch {
	case s.Default != "":
		return "`" + s.Default + "`"
	case s.Limit:
		return "unlimited"
	case s.Type == setting.Bool:
		return "`false`"
	}
	return ""
}
