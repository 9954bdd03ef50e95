package web_test

import (
	"cmp"
	"html"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/storage/bucket"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/pagetest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// TestPages runs its steps in order on one broker, in a bubble so that it can wait for samples.
func TestPages(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s := pagetest.New(t, brokertest.Options{Memory: true})
		ops := s.Client("ops")
		for _, step := range []func(*testing.T, *pagetest.Site, *webtest.Client){
			emptyPagesTeach, ratesAndLag, onlyOwnRights, otherSites, topicList, recordPaging, recordSearch, hostileRecords,
			badPageInput, confirmation, topicDetails, bodySearch, createAndPublish, pauseAndReset, harmlessCommands, simulator,
			purgeAndRemove, drafts, revoked,
		} {
			step(t, s, ops)
		}
	})
}

var tags = regexp.MustCompile(`<[^>]*>`)

// see checks the text of a page, and returns its HTML. A text that starts with ! must be missing.
func see(t testing.TB, r webtest.Response, status int, texts ...string) string {
	t.Helper()
	_, main, _ := strings.Cut(r.Want(status).Body, `<main id="main">`)
	text := strings.Join(strings.Fields(html.UnescapeString(tags.ReplaceAllString(main, " "))), " ")
	for _, want := range texts {
		if part, missing := strings.CutPrefix(want, "!"); strings.Contains(text, part) == missing {
			t.Errorf("want %q in: %.1500s", want, text)
		}
	}

	if strings.Contains(r.Body, "<img id=attack") || strings.ContainsAny(r.Body, "\x00\x1b\u202e") {
		t.Errorf("hostile text is not escaped in: %.1500s", text)
	}
	return r.Body
}

func get(h *webtest.Client, path string) webtest.Response { return h.Do("GET", "/"+path, "") }

// find returns the first group of each match.
func find(page, expression string) (found []string) {
	for _, m := range regexp.MustCompile(expression).FindAllStringSubmatch(page, -1) {
		found = append(found, html.UnescapeString(m[1]))
	}
	return found
}

func emptyPagesTeach(t *testing.T, _ *pagetest.Site, ops *webtest.Client) {
	see(t, get(ops, ""), 200, "1 node, healthy", "n1 leader", "waxwing topic create", "waxwing group create")
	see(t, get(ops, "clients"), 200, "client/ops ", " 2000-", "Nothing published or read", "waxwing token create")
}

func ratesAndLag(t *testing.T, s *pagetest.Site, ops *webtest.Client) {
	s.Publish("orders.eu", pagetest.Orders(10)...)
	s.Publish("orders.secret", pagetest.Orders(100)...)
	s.Group("billing", "orders.>", "")
	spec := client.GroupSpec{Topics: []string{"*.eu", "orders.eu"}} // both match, but it counts once
	if _, err := s.Ops.Groups().Create(t.Context(), "audit", spec, client.Start{}); err != nil {
		t.Fatal(err)
	}

	get(ops, "record?topic=orders.eu").Want(200)
	time.Sleep(5 * time.Second)
	synctest.Wait()
	see(t, get(ops, ""), 200, "22 in", "! 0 out (n1)", "120 records", "orders.secret 20 orders.eu 2",
		"billing 110 audit 10")
}

func onlyOwnRights(t *testing.T, s *pagetest.Site, _ *webtest.Client) {
	billing := s.Client("billing")
	see(t, get(billing, ""), 200, "needs the permission observe",
		"orders.eu 2", "billing 10 ", "!secret", "!audit", "!22 in")
	see(t, get(billing, "topics"), 200, "orders.eu", "!secret")
	see(t, get(billing, "groups"), 200, "billing without a worker orders.> 0 ≥ 10 ", "!audit")
	see(t, get(billing, "group?name=billing"), 200, "Lag ≥ 10 ", "!secret")
	see(t, get(billing, "clients"), 200, "needs the permission observe", "needs the permission admin", "!client/ops")
	if page := see(t, get(billing, "policy"), 200, "allow subscribe orders.>"); strings.Contains(page, "client/ops") {
		t.Error("the policy page shows another identity")
	}

	for _, path := range []string{"topic?name=orders.secret", "topic?name=orders.secret&seen=0",
		"record?topic=orders.secret&as=file"} {
		see(t, get(billing, path), 403, "bindings[2].deny[0] , line 16")
	}

	for _, path := range []string{"topic?name=missing", "group?name=audit", "draft", "policy?identity=other"} {
		see(t, get(billing, path), 403, "Default deny")
	}

	see(t, get(s.Client("shop"), "record?topic=orders.eu"), 403)
	see(t, billing.Do("POST", "/confirm?group=billing&op=purge", "items=1.0.0.0"), 403)
}

func otherSites(t *testing.T, _ *pagetest.Site, ops *webtest.Client) {
	ops.Do("POST", "/draft", "version=1", "Sec-Fetch-Site", "same-site", "Sec-Fetch-Dest", "document").Want(403)
	ops.Do("GET", "/topics", "", "Sec-Fetch-Site", "cross-site", "Sec-Fetch-Dest", "image").Want(403)
	r := ops.Do("GET", "/topics", "", "Sec-Fetch-Site", "cross-site", "Sec-Fetch-Dest", "document").Want(200)
	if csp := r.Header.Get("Content-Security-Policy"); !strings.Contains(csp, "frame-ancestors 'none'") ||
		!strings.Contains(csp, "default-src 'none'") || strings.Contains(csp, "unsafe") {
		t.Errorf("content security policy: %s", csp)
	}
}

func topicList(t *testing.T, s *pagetest.Site, ops *webtest.Client) {
	s.ManyTopics(102)
	first := see(t, get(ops, "topics?q=DEV"), 200, "d00099", "!d00100")
	see(t, get(ops, find(first, `rel="next" href="(.*?)"`)[0]), 200, "!d00099", "d00100", "!orders", "!Next page")
	see(t, get(ops, "topics?q=*.eu"), 200, "orders.eu", "!devices")
	if size := len(first + get(ops, "static/page.css").Want(200).Body + get(ops, "static/page.js").Body); size > 100e3 {
		t.Errorf("a full page with its files has %d bytes", size)
	}
}

func badPageInput(t *testing.T, _ *pagetest.Site, ops *webtest.Client) {
	for _, path := range []string{"topics?q=", "topics?after=", "topic?name=", "topic?name=orders.eu&offset=",
		"topic?name=orders.eu&since=", "topic?name=orders.eu&until=", "topic?name=orders.eu&text=", "topics?done=",
		"topic?name=orders.eu&key=", "topic?name=orders.eu&header=", "topic?name=orders.eu&found=",
		"publish?topic=", "reset?group=",
		"topic?name=orders.eu&published=", "topic?name=orders.eu&partition=", "topic?name=orders.eu&before=",
		"record?topic=orders.eu&offset=", "record?topic=orders.eu&partition=", "group?name=billing&at=", "clients?q=",
		"dead-letter?group=billing&at=", "confirm?group=billing&op=", "policy?identity=", "policy?verb=manage&resource=",
		"groups?sort=", "groups?skip=", "groups?q="} {
		for _, value := range []string{pagetest.Attack, "-1", "9223372036854775807", "1.9223372036854775807"} {
			r := get(ops, path+url.QueryEscape(value))
			see(t, r, min(r.Status, 404), "!Internal")
		}
	}
	get(ops, "static/..%2ftemplates%2flayout.html").Want(404)
}

func confirmation(t *testing.T, s *pagetest.Site, ops *webtest.Client) {
	for op, deadLetterTopic := range map[string]string{"replay": "", "purge": "dead"} {
		s.Group(op, "orders.eu", deadLetterTopic)
		s.Reject(op, pagetest.Attack, "second")
		path := "confirm?group=" + op + "&op=" + op
		items := find(see(t, get(ops, path), 200, "2 records?"), `name="items" value="(.*?)"`)
		s.Reject(op, "after the question")
		rows := find(see(t, get(ops, "group?name="+op), 200, "Lag 7 ", pagetest.Attack), `href="(dead-letter.*?)"`)
		one := find(see(t, get(ops, rows[1]), 200, `"id": 1`, "second"), `href="(confirm.*?)"`)
		see(t, get(ops, one[0]), 200, "Replay 1 record?")
		see(t, ops.Do("POST", "/"+path, url.Values{"items": items}.Encode()), 200, "ed 2 records.", "!second",
			"after the question", map[string]string{"replay": "Lag 9 ", "purge": "Lag 7 "}[op])
		see(t, get(ops, rows[1]), 404)
	}
}

func simulator(t *testing.T, _ *pagetest.Site, ops *webtest.Client) {
	const ask = "policy?identity=spiffe://test.example/client/billing&verb=subscribe&resource="
	see(t, get(ops, ask+"orders.eu").Want(200, `id="L14" aria-current`), 200, "Allowed")
	see(t, get(ops, ask+"orders.secret").Want(200, `id="L16" aria-current`), 200, "Denied")
	see(t, get(ops, "policy?identity=client/shop&verb=publish&resource=orders.eu"), 200, "Allowed")
}

func drafts(t *testing.T, s *pagetest.Site, ops *webtest.Client) {
	submit := func(from, to, apply string) webtest.Response {
		document := strings.NewReplacer(from, to, "\n", "\r\n").Replace(pagetest.Policy)
		return ops.Do("POST", "/draft", url.Values{"version": {"1"}, "document": {document}, "apply": {apply}}.Encode())
	}

	see(t, submit("tests:", pagetest.Attack, ""), 200, "cannot be applied", "!Apply to")
	see(t, submit("[publish]", "[manage]", "x"), 200, "test fails", "!Apply to")
	see(t, submit("observe, admin", "observe", ""), 200, "lock out", "!Apply to")
	see(t, submit("[publish]", "[publish, consume, manage], groups: [other]", ""), 200, "Warning: ",
		"give manage a rule of its own")
	see(t, submit("[publish]", "[publish, admin]", ""), 200, "1 change + spiffe://test.example/client/shop")
	see(t, submit("auto_create:", "quotas: [{topics: a, storage: 1GiB}]\r\nauto_create:", ""), 200, "~ quotas change")
	checked := find(see(t, submit("secret", "us", ""), 200, "4 changes", "orders.secret", "orders.us"),
		`name="apply" value="(.*?)"`)[0]
	see(t, submit("secret", "other", checked), 200, "Not applied")
	for range 2 { // A double click sends the form twice.
		see(t, submit("secret", "us", checked), 200, "was applied. Policy", "Version 2")
	}
	see(t, submit("secret", "other", checked), 200, "version 2 was applied in the meantime")
	got, err := admin.New(s.Ops).Policy().Get(t.Context())
	if err != nil || string(got.Document) != strings.Replace(pagetest.Policy, "secret", "us", 1) {
		t.Errorf("policy in force: %s, %v", got.Document, err)
	}
}

func revoked(t *testing.T, s *pagetest.Site, _ *webtest.Client) {
	billing := s.Client("billing")
	get(billing, "groups").Want(200)
	entry := admin.Revocation{Identity: "spiffe://test.example/client/billing"}
	if _, err := admin.New(s.Ops).Revocations().Add(t.Context(), entry, admin.RevokeOptions{}); err != nil {
		t.Fatal(err)
	}

	if r, err := billing.HTTP.Get(billing.URL + "/groups"); err == nil { // else the connection has ended already
		defer r.Body.Close()
		if r.StatusCode != 403 {
			t.Errorf("a revoked identity gets %s", r.Status)
		}
	}
}

func TestOverviewShowsLostNodes(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := pagetest.New(t, brokertest.Options{Memory: true, Nodes: 3})
		s.Publish("orders.eu", pagetest.Orders(1)...)
		s.Group("billing", "orders.eu", "")
		ops := s.Client("ops")
		get(webtest.Dial(t, s.Nodes["n2"], "shop"), "").Want(200)
		time.Sleep(time.Second)
		see(t, get(ops, "clients"), 200, "client/shop", "Publishes Reads client/")
		see(t, get(ops, "topics"), 200, "Stored Bytes/s", " B/s")
		s.Stop("n3")
		time.Sleep(5 * time.Second)
		see(t, get(ops, ""), 200, "1 of 3 nodes unhealthy", "n3 No response", "billing")
		see(t, get(ops, "clients"), 200, "No response from n3")
		s.Stop("n2")
		time.Sleep(20 * time.Second)
		see(t, get(ops, ""), 200, "n1 No leader", "n2 No response", "!billing")
		see(t, get(ops, "groups"), 503, "!billing")
		see(t, post(ops, "publish?topic=orders.eu", "body", "my text"), 503, "my text", "no contact with a leader")
		see(t, post(ops, "draft", "version", "1", "document", "my policy"), 503, "my policy", "no contact with a leader")
	})
}

func TestOverviewShowsTheArchive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		folder := filepath.Join(t.TempDir(), "archive")
		b, bucketErr := bucket.Open("file://" + folder)
		_, key, keyErr := archive.GenerateKey()
		recipients, err := archive.ParseRecipients([]string{key})
		if err := cmp.Or(bucketErr, keyErr, err); err != nil {
			t.Fatal(err)
		}

		s := pagetest.New(t, brokertest.Options{Memory: true, Change: func(o *node.Options) {
			o.Replica.Archive = &cluster.ArchiveOptions{Bucket: b, Recipients: recipients, Keep: time.Minute}
		}})
		ops := s.Client("ops")
		time.Sleep(3 * time.Second)
		see(t, get(ops, ""), 200, "Archive Restorable up to 2000-01-01", "Behind by 0 s", "Last gap none")
		synctest.Wait()
		if err := cmp.Or(os.RemoveAll(folder), os.WriteFile(folder, nil, 0o600)); err != nil {
			t.Fatal(err)
		}

		s.Publish("orders.eu", pagetest.Orders(1)...)
		time.Sleep(5 * time.Second)
		see(t, get(ops, ""), 200, "Archive Failing", "Behind by 5 s", "not a directory")
	})
}
