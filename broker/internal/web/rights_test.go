package web_test

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/broker/internal/web"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

var verbs = []string{"publish", "subscribe", "consume", "manage", "describe", "observe", "admin", "backup", "issue"}

// rightsPolicy has the clients root, only-VERB and without-VERB. All others have no right.
func rightsPolicy() string {
	var p strings.Builder
	bind := func(name string, verbs ...string) {
		fmt.Fprintf(&p, "  - identity: spiffe://test.example/client/%s\n    allow:\n", name)
		for _, verb := range verbs {
			const topics, groups = `, topics: [">"]`, `, groups: [">"]`
			on := map[string]string{"publish": topics, "subscribe": topics, "consume": topics + groups, "manage": topics,
				"describe": topics + groups, "issue": `, identities: ["spiffe://test.example/>"]`}
			fmt.Fprintf(&p, "      - {verbs: [%s]%s}\n", verb, on[verb])
		}
	}

	p.WriteString("bindings:\n")
	bind("root", verbs...)
	for i, verb := range verbs {
		bind("only-"+verb, verb)
		bind("without-"+verb, slices.Concat(verbs[:i], verbs[i+1:])...)
	}
	return p.String()
}

func sendExample(h *webtest.Client, call api.Call, headers ...string) webtest.Response {
	e := call.Example
	path := strings.NewReplacer("{topic}", "orders", "{group}", "billing", "{$}", "").Replace(cmp.Or(e.Path, call.Path))
	return h.Do(call.Method, path, e.Body, append(headers, "Content-Type", cmp.Or(e.ContentType, api.MediaJSON))...)
}

// TestEveryCallNeedsItsRight sends the example of each call without any right, with all other rights, with its own,
// with a node's certificate, and from another website.
func TestEveryCallNeedsItsRight(t *testing.T) {
	c := brokertest.StartCluster(t, brokertest.Options{AllPorts: true, Policy: rightsPolicy()})
	clients := map[string]*webtest.Client{"node": webtest.DialWith(t, c.Nodes["n1"], c.PKI.Broker("n1"))}
	as := func(t *testing.T, name string) *webtest.Client {
		if clients[name] == nil {
			clients[name] = webtest.Dial(t, c.Nodes["n1"], name)
		}
		return clients[name].For(t)
	}

	root := as(t, "root")
	root.Do("PUT", "/v1/topics/orders", "").Want(200)
	root.Do("PUT", "/v1/groups/billing", `{"topics":["orders"]}`).Want(200)
	root.Do("POST", "/v1/topics/orders/records", "secret").Want(200)
	root.Do("POST", "/v1/topics/orders/scheduled?due=1h", `{"body":"secret"}`).Want(200)

	for _, call := range web.Calls() {
		t.Run(call.Name, func(t *testing.T) {
			sendExample(as(t, "node"), call).Want(403, `"code":"identity"`)
			if call.Method != "GET" {
				sendExample(as(t, "root"), call, "Sec-Fetch-Site", "same-site").Want(403, "another website")
				sendExample(as(t, "root"), call, "Origin", "https://evil.example").Want(403, "another website")
			}

			sendExample(as(t, "root"), call, "Sec-Fetch-Site", "cross-site", "Sec-Fetch-Dest", "empty").Want(403)
			header := sendExample(as(t, "nobody"), call, "Origin", "https://evil.example").Header
			if origin := header.Get("Access-Control-Allow-Origin"); origin != "" {
				t.Errorf("%s may read the answer", origin)
			}
			if strings.HasPrefix(call.Path, "/v1/") {
				sendExample(as(t, "root"), call, "Sec-Fetch-Site", "same-site", "Sec-Fetch-Dest", "document").Want(403)
			}

			switch nobody := sendExample(as(t, "nobody"), call); call.Right {
			case api.Anybody:
				nobody.Want(200)
			case api.Filtered:
				shown := regexp.MustCompile(`[">](orders|billing|secret)["<]|client/root`).FindString(nobody.Body)
				if nobody.Status != 403 && nobody.Status != 404 && (call.Method != "GET" || shown != "") {
					t.Errorf("without a right: %d %s", nobody.Status, nobody.Body)
				}
			default:
				nobody.Want(403)
				if call.Needs().Or == nil {
					sendExample(as(t, "without-"+call.Right), call).Want(403)
				}
				for verb := range strings.SplitSeq(call.Right, " or ") {
					if got := sendExample(as(t, "only-"+verb), call); got.Status == 403 || got.Status == 500 {
						t.Errorf("with the right %s: %d %s", verb, got.Status, got.Body)
					}
				}
			}
		})
	}
}
