package web_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/waxwing-mq/waxwing/broker/internal/web"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// TestHTTPPage runs all commands of docs/guides/http.md in one shell, against three nodes. The first block reaches a
// node directly. The others pass a proxy, which checks the responses and notes the calls.
func TestHTTPPage(t *testing.T) {
	suite.Need(t, suite.Check)
	for _, tool := range []string{"bash", "curl", "jq"} {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skipf("install %s to run this test", tool)
		}
	}

	page, err := os.ReadFile("../../../docs/guides/http.md")
	if err != nil {
		t.Fatal(err)
	}

	c := brokertest.StartCluster(t, brokertest.Options{AllPorts: true, Nodes: 3})
	echo := func(_ context.Context, call *client.Call) (client.Record, error) { return call.Record, nil }
	if _, err := c.Native("prices").Respond(t.Context(), "prices", client.RespondOptions{}, echo); err != nil {
		t.Fatal(err)
	}

	open := kafkatest.Transactional{Client: kafkatest.Dial(t, c.Leader(), "shop"), ID: "orders-1", TimeoutMs: 3_600_000}
	if code := open.Init() | open.Produce("elsewhere", "x"); code != 0 {
		t.Fatal("Kafka error", code)
	}

	var used sync.Map
	proxy := checkingProxy(t, webtest.Dial(t, c.Nodes["n1"], "dev"), &used)
	var script strings.Builder
	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllSubmatch(page, -1) {
		fmt.Fprintf(&script, "%sAPI=%s\n", block[1], proxy)
	}

	const pki = "$PWD/tutorial/admin/"
	f := c.PKI.ClientFiles("dev")
	shell := exec.CommandContext(t.Context(), "bash", "-exo", "pipefail", "-c", strings.NewReplacer(
		"https://localhost:7422", "https://"+c.Nodes["n1"].HTTPSAddr(),
		pki+"admin.crt", f.Cert, pki+"admin.key", f.Key, pki+"roots.crt", f.CA,
		"spiffe://example.org/", "spiffe://test.example/",
	).Replace(script.String()))

	shell.Dir, shell.Env = t.TempDir(), []string{"PATH=" + os.Getenv("PATH"), "TMPDIR=" + t.TempDir()}
	if out, err := shell.CombinedOutput(); err != nil {
		t.Fatalf("%v after ...%s", err, out[max(0, len(out)-2000):])
	}

	for _, call := range web.Calls() {
		if _, ok := used.Load(call.Name); !ok && strings.HasPrefix(call.Path, "/v1/") && call.Name != "whoAmI" {
			t.Errorf("docs/guides/http.md has no command for %s %s", call.Method, call.Path)
		}
	}
}

// checkingProxy passes requests to h, and stores the names of their calls in used. It returns its URL.
func checkingProxy(t *testing.T, h *webtest.Client, used *sync.Map) string {
	target, _ := url.Parse(h.URL)
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.Transport = h.HTTP.Transport
	routes := http.NewServeMux()
	for _, call := range web.Calls() {
		routes.HandleFunc(call.Method+" "+call.Path, func(w http.ResponseWriter, r *http.Request) {
			used.Store(call.Name, true)
			http.NewResponseController(w).EnableFullDuplex() // else the answer closes the body while it is forwarded
			proxy.ServeHTTP(w, r)
		})
	}

	server := httptest.NewServer(routes)
	t.Cleanup(server.Close)
	return server.URL
}
