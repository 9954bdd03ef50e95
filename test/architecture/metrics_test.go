package architecture_test

import (
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/test/harness/golden"
)

var update = flag.Bool("update", false, "rewrite docs/reference/metrics.md")

// metricSections assigns each metric to the first section that matches the start of its name.
var metricSections = []struct{ title, prefixes string }{
	{"Node", "ready|build_|log_|audit_|reload_|decoder_|clock_"},
	{"Clients", "connections|subscriptions|handshakes|refused|requests|errors|denied|published|delivered|call|responders"},
	{"Limits and memory", "limit_|memory_|budget_"},
	{"Consumer groups and queues", "group_|queue_|scheduled_"},
	{"Kafka transactions", "transaction"},
	{"Raft", "raft_|read_index"},
	{"Links between nodes", "peer_|forward_|cluster_"},
	{"Storage", "storage_|encryption_|snapshot"},
	{"Archive", "archive_"},
	{"Tiered storage", "tier_"},
	{"TLS and certificates", "tls_|certificate_|client_certificate_|oidc_"},
}

// TestMetricsReference generates the metrics reference. It reads the source, because no single node serves all metrics.
func TestMetricsReference(t *testing.T) {
	rows := declaredMetrics(t)
	var text strings.Builder
	text.WriteString("These are the Prometheus metrics that a node serves. " +
		"[Monitoring](../operations/monitoring.md) explains how to use them.\n")

	for _, section := range metricSections {
		fmt.Fprintf(&text, "\n## %s\n\n| Metric | Type | Labels | Description |\n|---|---|---|---|\n", section.title)
		belongs := regexp.MustCompile("^waxwing_(" + section.prefixes + ")")
		for _, name := range slices.Sorted(maps.Keys(rows)) {
			if belongs.MatchString(name) {
				text.WriteString(rows[name])
				delete(rows, name)
			}
		}
	}

	for name := range rows {
		t.Errorf("add %s to metricSections", name)
	}
	page := golden.Page{Path: "docs/reference/metrics.md", Title: "Prometheus metrics",
		Command: "go test ./test/architecture -run TestMetricsReference -update"}
	page.Check(t, text.String(), *update)
}

var brokerSource = regexp.MustCompile(`^(broker|cluster|identity|storage)/`)

// declaredMetrics returns the table row of each metric. A declaration is a call whose string literals are the metric's
// name, help and labels, in this order.
func declaredMetrics(t *testing.T) map[string]string {
	rows := map[string]string{}
	for path, text := range files(t, "*.go") {
		if !brokerSource.MatchString(path) || strings.HasSuffix(path, "_test.go") || !strings.Contains(text, `"waxwing_`) {
			continue
		}

		source, err := parser.ParseFile(token.NewFileSet(), path, text, 0)
		if err != nil {
			t.Fatal(err)
		}

		for node := range ast.Preorder(source) {
			call, ok := node.(*ast.CallExpr)
			if !ok {
				continue
			}

			found := stringsIn(call.Args...)
			if len(found) >= 2 && strings.HasPrefix(found[0], "waxwing_") {
				rows[found[0]] = metricRow(found[0], found[1], found[2:], text[call.Pos()-1:call.End()-1])
			}
		}
	}
	return rows
}

func metricRow(name, help string, labels []string, declaration string) string {
	kind := "gauge"
	if strings.HasSuffix(name, "_total") {
		kind = "counter"
	} else if strings.Contains(strings.ToLower(declaration), "histogram") {
		kind = "histogram"
	}

	for i, label := range labels {
		labels[i] = "`" + label + "`"
	}
	return fmt.Sprintf("| `%s` | %s | %s | %s |\n", name, kind, strings.Join(labels, ", "), help)
}

// stringsIn returns the string literals of expressions, without those in nested calls and functions.
func stringsIn(expressions ...ast.Expr) (found []string) {
	for _, e := range expressions {
		switch e := e.(type) {
		case *ast.BasicLit:
			if text, err := strconv.Unquote(e.Value); err == nil {
				found = append(found, text)
			}
		case *ast.BinaryExpr:
			found = append(found, strings.Join(stringsIn(e.X, e.Y), ""))
		case *ast.KeyValueExpr:
			found = append(found, stringsIn(e.Key, e.Value)...)
		case *ast.CompositeLit:
			found = append(found, stringsIn(e.Elts...)...)
		}
	}
	return found
}
