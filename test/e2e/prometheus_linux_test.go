package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/renew"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func needPrometheus(t *testing.T, program string) {
	t.Helper()
	if _, err := exec.LookPath(program); err != nil {
		t.Skipf("%s is not installed (Debian: apt-get install prometheus)", program)
	}
}

func deployFile(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile("../../deploy/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

type alertRule struct {
	Alert       string            `yaml:"alert"`
	Expr        string            `yaml:"expr"`
	Annotations map[string]string `yaml:"annotations"`
}

func alertRules(t *testing.T) []alertRule {
	t.Helper()
	var file struct {
		Groups []struct {
			Rules []alertRule `yaml:"rules"`
		} `yaml:"groups"`
	}
	if err := yaml.Unmarshal([]byte(deployFile(t, "prometheus/alerts.yml")), &file); err != nil || len(file.Groups) != 1 {
		t.Fatalf("%d groups of rules: %v", len(file.Groups), err)
	}
	return file.Groups[0].Rules
}

// TestAlertRules runs the unit tests of the rules. Each rule needs one in which it fires, and must say what to do.
func TestAlertRules(t *testing.T) {
	suite.Need(t, suite.Check)
	t.Parallel()
	tests := deployFile(t, "prometheus/alerts_test.yml")
	for _, r := range alertRules(t) {
		if !strings.Contains(tests, `alertname="`+r.Alert+`"`) || r.Annotations["description"] == "" {
			t.Errorf("%s needs a test and a description", r.Alert)
		}
	}

	suite.Need(t, suite.Full) // `make check` installs no Prometheus.
	needPrometheus(t, "promtool")
	promtool := exec.CommandContext(t.Context(), "promtool", "test", "rules", "../../deploy/prometheus/alerts_test.yml")
	if out, err := promtool.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}

// monitored is three nodes and a Prometheus with the files of deploy/prometheus.
type monitored struct {
	*brokerProcess
	api string
}

func startMonitored(t *testing.T, lifetime time.Duration) *monitored {
	t.Helper()
	needPrometheus(t, "prometheus")
	m := &monitored{brokerProcess: newProcesses(t, processtest.Options{Nodes: 3, HTTPS: true})}
	m.issue(ca.Request{Name: "prometheus"})
	config := strings.NewReplacer("15s", "1s", "/etc/prometheus/waxwing", m.Dir).
		Replace(deployFile(t, "prometheus/prometheus.yml"))
	for i, id := range m.IDs {
		m.certify(id, lifetime)
		config = strings.Replace(config, fmt.Sprintf("node-%d.example.org:7422", i+1), m.Address(id).HTTPS, 1)
	}

	m.write("prometheus.yml", []byte(config))
	m.write("alerts.yml", []byte(deployFile(t, "prometheus/alerts.yml")))
	var ports launch.Ports
	t.Cleanup(func() { ports.Close() })

	var err error
	if m.api, err = ports.Reserve("127.0.0.1"); err != nil {
		t.Fatal(err)
	}

	server := exec.CommandContext(t.Context(), "prometheus", "--config.file", m.path("prometheus.yml"),
		"--storage.tsdb.path", m.path("tsdb"), "--web.listen-address", m.api, "--log.level", "warn",
		"--scrape.discovery-reload-interval", "100ms")
	server.Stderr = t.Output()
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { server.Wait() })

	m.Start(m.IDs...)
	m.await("sum(waxwing_ready) == 3")
	return m
}

// certify replaces the certificate of a node.
func (m *monitored) certify(id string, lifetime time.Duration) {
	issued, err := m.Authority.Issue(ca.Request{Name: id, Role: identity.RoleBroker, TTL: lifetime,
		DNS: []string{"localhost"}, IPs: []net.IP{net.IPv4(127, 0, 0, 1)}})
	if err == nil {
		err = renew.Files{Cert: m.path(id + ".crt"), Key: m.path(id + ".key")}.Write(issued.CertPEM, issued.KeyPEM)
	}
	if err != nil {
		m.t.Error(err)
	}
}

// query returns the series of an expression, or false while Prometheus starts.
func (m *monitored) query(expr string) ([]any, bool) {
	m.t.Helper()
	answer, err := http.PostForm("http://"+m.api+"/api/v1/query", url.Values{"query": {expr}})
	if err != nil {
		return nil, false
	}
	defer answer.Body.Close()

	var body struct {
		Error string
		Data  struct{ Result []any }
	}

	err = json.NewDecoder(answer.Body).Decode(&body)
	if body.Error != "" {
		m.t.Fatalf("%s: %s", expr, body.Error)
	}
	return body.Data.Result, err == nil
}

// await waits until an expression has series. No event tells of a scrape.
func (m *monitored) await(expr string) {
	m.t.Helper()
	m.awaitAnswer(expr, true)
}

func (m *monitored) awaitAnswer(expr string, some bool) {
	m.t.Helper()
	poll.Until(m.t, expr, 100*time.Millisecond, poll.Timeout, func() error {
		series, ok := m.query(expr)
		if !ok || (len(series) > 0) != some {
			return fmt.Errorf("it has the series %v; want some: %t", series, some)
		}
		return nil
	})
}

// ofTheMachine are alerts that a busy or full machine rightly fires.
var ofTheMachine = []string{"WaxwingDiskSlow", "WaxwingDiskVerySlow", "WaxwingDiskStalled", "WaxwingFrequentElections"}

// unknownHere reports whether a documented metric is rightly absent in a young cluster without an archive.
func unknownHere(t *testing.T, name string) bool {
	return regexp.MustCompile(`_archive_|_tier_|_divergent_`).MatchString(name) &&
		strings.Contains(deployFile(t, "../docs/reference/metrics.md"), "`"+name+"`")
}

// TestPrometheus scrapes a healthy cluster with certificates of an hour. No alert's condition holds, and every query of
// the dashboard has an answer, except those of the archive. Then the cluster loses its majority, which shows in red.
func TestPrometheus(t *testing.T) {
	suite.Need(t, suite.Full)
	t.Parallel()
	m := startMonitored(t, time.Hour)
	c, ctx := m.dial("orders"), t.Context()
	if _, err := c.Publish(ctx, "orders", client.Record{Body: []byte("x")}); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Topics().Create(ctx, "orders.jobs", client.TopicSpec{Queue: true, MaxRecords: 10}); err != nil {
		t.Fatal(err)
	}
	for name, from := range map[string]client.Start{"behind": client.Earliest(), "current": client.Latest()} {
		if _, err := c.Groups().Create(ctx, name, client.GroupSpec{Topics: []string{"orders"}}, from); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := c.Groups().Pause(ctx, "behind"); err != nil { // Otherwise it would lack a worker.
		t.Fatal(err)
	}
	m.await(`count(waxwing_group_lag_seconds{group="behind"} > 0 < 3600) == 3`)
	m.await(`count(waxwing_group_lag_seconds{group="current"} == 0) == 3`)
	m.await(`count(waxwing_tls_certificate_lifetime_seconds == 3600) == 3`)
	m.await(`count(waxwing_build_info{version="` + cmdtest.Release + `"}) == 3`)
	rules := map[string]string{}
	for _, r := range alertRules(t) {
		rules[r.Alert] = r.Expr
		for _, name := range regexp.MustCompile(`waxwing_\w+(\{.*?\})?`).FindAllString(r.Expr, -1) {
			if !unknownHere(t, name) {
				// Otherwise a misspelt rule would count as silent. Only Kubernetes sets the label service.
				m.await(strings.TrimSuffix(name, `{service!=""}`))
			}
		}
		if !slices.Contains(ofTheMachine, r.Alert) {
			m.awaitAnswer(r.Expr, false)
		}
	}

	// One refusal of each kind is enough to be seen.
	m.refusesStrangers(m.Address("n1").Client, identity.ALPNClient, nil)
	if _, err := c.Topics().Create(ctx, "wide", client.TopicSpec{Partitions: 1 << 20}); err == nil {
		t.Fatal("the limit of partitions was not reached")
	}
	m.await(rules["WaxwingLimitReached"])
	m.await(`ALERTS{alertname="WaxwingLimitReached", alertstate="firing", limit="partitions"}`)

	var dashboard struct {
		Panels []struct {
			Title       string
			Targets     []struct{ Expr string }
			Options     struct{ ColorMode string }
			FieldConfig struct {
				Defaults struct {
					Thresholds struct {
						Steps []struct {
							Color string
							Value float64
						}
					}
				}
			}
		}
	}
	if err := json.Unmarshal([]byte(deployFile(t, "grafana/waxwing.json")), &dashboard); err != nil {
		t.Fatal(err)
	}
	variables, queries := strings.NewReplacer("$job", "waxwing", "$namespace", ".*", "$__rate_interval", "1h"), 0
	coloured := map[string]string{} // by title and colour: the query that has an answer while the panel looks so
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			name := regexp.MustCompile(`waxwing_\w+`).FindString(target.Expr)
			m.awaitAnswer(variables.Replace(target.Expr), !unknownHere(t, name))
			queries++
		}
		if panel.Options.ColorMode == "background" {
			steps := panel.FieldConfig.Defaults.Thresholds.Steps
			expr := variables.Replace(panel.Targets[0].Expr)
			coloured[panel.Title+" "+steps[0].Color] = fmt.Sprintf("(%s) < %v", expr, steps[1].Value)
			coloured[panel.Title+" "+steps[1].Color] = fmt.Sprintf("(%s) >= %v", expr, steps[1].Value)
			m.await(coloured[panel.Title+" green"])
		}
	}
	if queries < 20 {
		t.Errorf("the dashboard has only %d queries", queries)
	}

	m.Kill("n2")
	m.await(coloured["Nodes down or not ready red"])
	m.Kill("n3")
	m.await(coloured["Leader red"])
	m.await("count(" + rules["WaxwingNodeDown"] + ") == 2")
	if suite.Current() >= suite.Nightly { // these take 15 s
		m.await(rules["WaxwingNoLeader"])
		m.await(rules["WaxwingNodeNotReady"])
	}
}

// TestPrometheusWithRenewals lets certificates of a minute be renewed twice, without an alert. Then renewal stops.
func TestPrometheusWithRenewals(t *testing.T) {
	suite.Need(t, suite.Nightly, "takes over two minutes")
	t.Parallel()
	m := startMonitored(t, time.Minute)
	stop := tick.Start(t.Context(), func(ctx context.Context) {
		renew.Run(ctx, m.path("n1.crt"), func(context.Context) error {
			for _, id := range m.IDs {
				m.certify(id, time.Minute)
			}
			return nil
		}, func(err error) { t.Error(err) })
	})
	defer stop()

	m.await("min(changes(waxwing_tls_certificate_expiry_seconds[1h])) >= 2")

	// A reload may fail between the two files of a renewal, and a scrape may time out. These rules wait longer than that.
	const alerts = `last_over_time(ALERTS{alertstate="firing", alertname!~"%s"}[1h]) or
		last_over_time(ALERTS{alertname="WaxwingCertificateNotRenewed"}[1h])`
	if series, ok := m.query(fmt.Sprintf(alerts, strings.Join(ofTheMachine, "|"))); !ok || len(series) > 0 {
		t.Errorf("alerts of a healthy cluster: %v", series)
	}

	stop()
	m.await(`count(ALERTS{alertname="WaxwingCertificateNotRenewed"}) == 3`)
}
