package web_test

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/broker/audit"
	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/snapshot"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

type list struct {
	Items []struct {
		Name string
		ID   json.RawMessage
	}
	Next string
}

// walk reads a list one item at a time, and returns the names or ids.
func walk(h *webtest.Client, path string) (names []string) {
	for next, more := "", true; more; more = next != "" {
		var l list
		h.Do("GET", path+"limit=1&page="+next, "").Want(200).Decode(&l)
		for _, item := range l.Items {
			names = append(names, item.Name+string(item.ID))
		}
		next = l.Next
	}
	return names
}

func TestCalls(t *testing.T) {
	suite.Need(t, suite.Check)
	auditFile := filepath.Join(t.TempDir(), "audit.log")
	c := brokertest.StartCluster(t, brokertest.Options{AllPorts: true, Change: func(o *node.Options) {
		o.Audit = &audit.Options{File: auditFile}
	}})
	h := webtest.Dial(t, c.Nodes["n1"], "root")
	t.Run("topics", func(t *testing.T) { topics(t, h.For(t)) })
	t.Run("groups", func(t *testing.T) { groups(t, h.For(t)) })
	t.Run("send back", func(t *testing.T) { sendBack(t, h.For(t)) })
	t.Run("dead letters", func(t *testing.T) { deadLetters(t, h.For(t)) })
	t.Run("scheduled", func(t *testing.T) { scheduled(t, h.For(t)) })
	t.Run("requests", func(t *testing.T) { requests(t, h.For(t), c.Native("responder")) })
	t.Run("bad input", func(t *testing.T) { badInput(h.For(t)) })
	t.Run("backup", func(t *testing.T) { backup(t, h.For(t)) })
	t.Run("policy", func(t *testing.T) { policyAndRevocations(h.For(t)) })
	h.Transport.CloseIdleConnections()
	c.Stop("n1")
	text, err := os.ReadFile(auditFile)
	for _, event := range []string{"connect", "change", "denied", "disconnect"} {
		if !regexp.MustCompile(`"` + event + `".*"port":"https".*client/root`).Match(text) {
			t.Errorf("the audit log has no %s on the HTTPS port: %v", event, err)
		}
	}
}

func topics(t *testing.T, h *webtest.Client) {
	h.Do("PUT", "/v1/topics/t.a", `{"partitions":2,"max_age":"1d","max_records":7}`).Want(200, `"partition":1`)
	h.Do("PUT", "/v1/topics/t.a", "").Want(409, `"code":"exists"`, `"outcome":"rejected"`)
	h.Do("PUT", "/v1/topics/t.a?if_not_exists", "").Want(200, `"max_records":7`)
	h.Do("PATCH", "/v1/topics/t.a", `{"max_records":0,"max_bytes":9}`).Want(200)
	h.Do("GET", "/v1/topics/t.a", "").Want(200, `"max_age":"24h0m0s"`, `"max_records":0`, `"max_bytes":9`)
	h.Do("PUT", "/v1/topics/t.b", `{"compact":true,"min_age":"1s","tombstone_age":"2s"}`).
		Want(200, `"compact":true,"min_age":"1s","tombstone_age":"2s"`)
	h.Do("PUT", "/v1/topics/other", "").Want(200)
	if names := walk(h, "/v1/topics?pattern=t.*&"); !slices.Equal(names, []string{"t.a", "t.b"}) {
		t.Error(names)
	}

	var first list
	h.Do("GET", "/v1/topics?limit=1", "").Decode(&first)
	h.Do("GET", "/v1/groups?page="+first.Next, "").Want(400, "page token")
	h.Do("DELETE", "/v1/topics/t.a", "").Want(200)
	h.Do("GET", "/v1/topics/t.a", "").Want(404)
}

func groups(t *testing.T, h *webtest.Client) {
	const settings = `"topics":["g"],"ack_wait":"7s","max_deliver":3,"backoff":["1s","2s"],"max_in_flight":9,` +
		`"order":"key","dead_letter":"g.dead","filter_headers":[{"name":"a","value":"b"},{"name":"c","value":null}],` +
		`"ranks":["g"]`
	for _, s := range setting.Group.Rows {
		if !strings.Contains(settings, `"`+s.Name+`"`) {
			t.Errorf("the setting %s is missing", s.Name)
		}
	}

	h.Do("POST", "/v1/topics/g/records", "x").Want(200)
	h.Do("PUT", "/v1/groups/all", "{"+settings+"}").Want(200, settings)
	h.Do("PATCH", "/v1/groups/all", `{"max_deliver":0}`).Want(200, `"ack_wait":"7s","max_deliver":0`)
	h.Do("PUT", "/v1/groups/g", `{"topics":["g"],"from":"latest"}`).Want(200)
	h.Do("POST", "/v1/groups/g/pause", "").Want(200, `"paused":true`)
	h.Do("POST", "/v1/groups/g/resume", "").Want(200, `"paused":false`)
	h.Do("POST", "/v1/groups/g/reset", `{"to":"earliest","dry_run":true}`).Want(200, `"again":1`)
	h.Do("GET", "/v1/groups/g", "").Want(200, `"lag":{"records":0`)
	h.Do("POST", "/v1/groups/g/reset", `{"to":"earliest"}`).Want(200)
	h.Do("GET", "/v1/groups/g", "").Want(200, `"lag":{"records":1`)
	h.Do("POST", "/v1/groups/g/reset", `{"to":"1","topic":"g","partition":0}`).Want(200, `"skipped":1`)
	if names := walk(h, "/v1/groups?"); !slices.Equal(names, []string{"all", "g"}) {
		t.Error(names)
	}

	h.Do("DELETE", "/v1/groups/g", "").Want(200)
	h.Do("GET", "/v1/groups/g", "").Want(404)
}

func deadLetters(t *testing.T, h *webtest.Client) {
	const group = "/v1/groups/d"
	h.Do("PUT", group, `{"topics":["d.*"]}`).Want(200)
	for _, body := range []string{"first", "second"} {
		h.Do("POST", "/v1/topics/d.a/records", body).Want(200)
		var taken struct{ Records []struct{ Lease string } }
		h.Do("POST", group+"/take?wait=1m", "").Want(200, body).Decode(&taken)
		h.Do("POST", group+"/settle", `{"leases":[{"action":"reject","lease":"`+taken.Records[0].Lease+`"}]}`).Want(200)
	}

	h.Do("GET", group+"/dead-letters?bodies", "").Want(200, `"body":"first"`, `"body":"second"`)
	ids := walk(h, group+"/dead-letters?")
	if len(ids) != 2 {
		t.Fatal(ids)
	}

	h.Do("POST", "/v1/groups/other/dead-letters/purge", `{"ids":[`+ids[0]+`]}`).Want(400)
	h.Do("POST", group+"/dead-letters/purge", `{"ids":[`+ids[0]+`]}`).Want(200, `"count":1`)
	h.Do("POST", group+"/dead-letters/replay", `{"ids":[`+ids[1]+`]}`).Want(200, `"count":1`)
	h.Do("POST", group+"/take?wait=1m", "").Want(200, `"body":"second"`)
	h.Do("GET", group+"/dead-letters", "").Want(200, `"items":[]`)
}

func scheduled(t *testing.T, h *webtest.Client) {
	h.Do("POST", "/v1/topics/s/scheduled?due=2001-01-01T00:00:00Z", `{"body":"now"}`).Want(200)
	h.Do("GET", "/v1/topics/s/records?wait=1h", "").Want(200, `"body":"now"`)
	for range 2 {
		h.Do("POST", "/v1/topics/s/scheduled?due=7d", `{"body":"later"}`).Want(200)
	}
	ids := walk(h, "/v1/scheduled?")
	if len(ids) != 2 {
		t.Fatal(ids)
	}
	h.Do("DELETE", "/v1/scheduled/"+ids[0], "").Want(200)
	h.Do("DELETE", "/v1/scheduled/"+ids[0], "").Want(404)
}

func requests(t *testing.T, h *webtest.Client, native *client.Client) {
	const path = "/v1/topics/r/requests?timeout="
	h.Do("POST", path+"5m", `{"body":"x"}`).Want(503, "no_responders")
	_, err := native.Respond(t.Context(), "r", client.RespondOptions{},
		func(_ context.Context, call *client.Call) (client.Record, error) {
			switch string(call.Body) {
			case "fail":
				return client.Record{}, errors.New("sold out")
			case "hang":
				<-t.Context().Done()
			}
			return call.Record, nil
		})
	if err != nil {
		t.Fatal(err)
	}

	h.Do("POST", path+"5m", `{"body":"x"}`).Want(200, `"body":"x"`, "client/responder")
	h.Do("POST", path+"5m", `{"body":"fail"}`).Want(200, `"failed":true`, "sold out")
	h.Do("POST", path+"20ms", `{"body":"hang"}`).Want(504, `"outcome":"unknown"`, `"retryable":false`)
}

func badInput(h *webtest.Client) {
	long := strings.Repeat("x", 10_000)
	for _, line := range []string{
		`PUT /v1/topics/b {`, `PUT /v1/topics/b {}{}`, `PUT /v1/topics/b {"partition":2}`, `PUT /v1/topics/%ff%00 `,
		`PUT /v1/topics/b {"max_age":"1us"}`, `PUT /v1/topics/b {"max_age":5}`, `PATCH /v1/topics/b {}`,
		`PUT /v1/topics/b {"max_bytes":18446744073709551615}`, `GET /v1/topics?limit=0 `, `GET /v1/topics?page=AQ `,
		`PUT /v1/groups/b null`, `PUT /v1/groups/b {"topics":["*"],"order":"x"}`, `POST /v1/groups/b/reset {}`,
		`PUT /v1/groups/b {"topics":["*"],"backoff":[` + strings.Repeat(`"1s",`, 40) + `"1s"]}`,
		`POST /v1/revocations {"identity":"a","serial":"1"}`, `POST /v1/revocations {"identity":"` + long + `"}`,
		`PUT /v1/cluster/members/` + long + ` {}`, `POST /v1/tokens {"identity":"a","ttl":"9d"}`,
		`PUT /v1/policy bindings: []`, `PUT /v1/policy?expect=1 [`, `POST /v1/topics/b/scheduled {"body":""}`,
		`GET /v1/policy/explain?action=admin&identity=` + long + ` `,
	} {
		part := strings.SplitN(line, " ", 3)
		h.Do(part[0], part[1], part[2]).Want(400)
	}

	h.Do("PUT", "/v1/topics/b", strings.Repeat(long, 20)).Want(413)
}

func backup(t *testing.T, h *webtest.Client) {
	h.Do("POST", "/v1/topics/large/records", strings.Repeat("x", 600_000)).Want(200) // more than one part
	r, err := snapshot.NewReader(strings.NewReader(h.Do("POST", "/v1/snapshots", "").Want(200).Body))
	for err == nil {
		_, err = r.Next()
	}
	if err != io.EOF {
		t.Error(err)
	}
	h.Do("GET", "/metrics", "").Want(200, "\nwaxwing_snapshots 0\n")
}

func policyAndRevocations(h *webtest.Client) {
	const document = `bindings:
  - identity: spiffe://test.example/client/root
    allow: [{verbs: [admin]}, {verbs: [manage], topics: [">"]}]
    deny: [{verbs: [manage], topics: [locked]}]
`
	h.Do("PUT", "/v1/policy?expect=1", "bindings: []").Want(409, "lockout")
	h.Do("PUT", "/v1/policy?expect=1", document).Want(200, `"version":2`)
	h.Do("PUT", "/v1/policy?expect=1", document).Want(409, "conflict")
	h.Do("PUT", "/v1/topics/locked", "").Want(403, `"rule":"`, `"line":4`, `"policy_version":2`, `"outcome":"rejected"`)
	h.Do("GET", "/v1/policy/explain?action=manage&resource=locked", "").Want(200, `"allow":false`, `"line":4`)

	h.Do("POST", "/v1/revocations", `{"identity":"spiffe://test.example/client/root"}`).Want(409, "lockout")

	const unknownIssuer = `{"serial":"0A:BC","issuer":"CN=x","reason":"lost"`
	h.Do("POST", "/v1/revocations", unknownIssuer+"}").Want(400, "nothing was revoked")
	h.Do("POST", "/v1/revocations", unknownIssuer+`,"force":true}`).Want(200, `"seen":false`)
	h.Do("GET", "/v1/revocations", "").Want(200, `"serial":"abc","issuer":"CN=x","reason":"lost"`)
	h.Do("POST", "/v1/revocations/remove", `{"serial":"abc","issuer":"CN=x"}`).Want(200)
	h.Do("GET", "/v1/revocations", "").Want(200, `"items":[]`)
}
