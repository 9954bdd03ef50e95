package config

import (
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/test/harness/golden"
)

var update = flag.Bool("update", false, "rewrite docs/reference/configuration.md")

// TestReferenceIsCurrent generates the configuration reference from the table of settings and the comments in
// config.go.
func TestReferenceIsCurrent(t *testing.T) {
	source, err := parser.ParseFile(token.NewFileSet(), "config.go", nil, parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}

	introduction := ""
	fileOnly := "\n## File-only keys\n\n| Key | Description |\n|---|---|\n"
	for node := range ast.Preorder(source) {
		switch node := node.(type) {
		case *ast.GenDecl:
			if rest, ok := strings.CutPrefix(node.Doc.Text(), "Config is "); ok {
				introduction = "This page describes " + rest
			}
		case *ast.ValueSpec:
			if strings.HasSuffix(node.Names[0].Name, "Key") {
				key := strings.Trim(node.Values[0].(*ast.BasicLit).Value, `"`)
				fileOnly += fmt.Sprintf("| `%s` | %s |\n", key, strings.Join(strings.Fields(node.Doc.Text()), " "))
			}
		}
	}

	page := golden.Page{Path: "docs/reference/configuration.md", Title: "Broker configuration",
		Command: "go test ./cmd/internal/config -run TestReference -update"}
	page.Check(t, introduction+referenceTables()+fileOnly, *update)
}

func referenceTables() string {
	c := Default()
	headingBefore := map[string]string{
		c.nodeSettings()[0].key:     "Node and cluster",
		c.securitySettings()[0].key: "Certificates and policy",
		c.limitSettings()[0].key:    "Limits",
		c.storageSettings()[0].key:  "Storage",
		c.archiveSettings()[0].key:  "Archive",
		c.logSettings()[0].key:      "Logs",
	}

	var b strings.Builder
	for _, s := range c.settings() {
		if heading := headingBefore[s.key]; heading != "" {
			fmt.Fprintf(&b, "\n## %s\n\n| Key | Type | Default | Description |\n|---|---|---|---|\n", heading)
		}

		kind, value := typeAndDefault(&s)
		if s.required {
			value = "must be set"
		} else if value != "" {
			value = "`" + value + "`"
		}

		description := s.doc
		if slices.Contains(reloadable, s.key) {
			description += " SIGHUP reloads it."
		}
		fmt.Fprintf(&b, "| `%s` | %s | %s | %s Variable: `%s`. |\n", s.key, kind, value, description, Env(s.key))
	}
	return b.String()
}

// typeAndDefault returns the type of a key, and its default as a file would spell it. Booleans and durations are stored
// as text, so their defaults tell them apart.
func typeAndDefault(s *setting) (kind, value string) {
	value = s.get()
	switch {
	case s.list != nil:
		return "list", value
	case s.number != nil && strings.Contains(s.key, "_bytes"):
		if n := *s.number; n > 0 && n%(1<<20) == 0 {
			value = strconv.Itoa(n>>20) + "MiB"
		}
		return "size", value
	case s.number != nil:
		return "number", value
	case value == "true" || value == "false":
		return "boolean", value
	case Duration(value) > 0:
		return "duration", value
	}
	return "text", value
}
