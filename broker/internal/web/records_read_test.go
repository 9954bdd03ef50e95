package web_test

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

func TestRead(t *testing.T) {
	withFixture(t, brokertest.Options{}, starts, longPoll, cursors, forgedCursors, eventStream, gap)
}

// wantRead checks the bodies and events of a read, and returns its cursor.
func (f *fixture) wantRead(name, query, want string) (cursor string) {
	f.t.Helper()
	var got []string
	for _, l := range f.lines(f.get(name, query)) {
		got, cursor = append(got, l.Body+l.Event), l.Cursor
	}
	if strings.Join(got, " ") != want {
		f.t.Errorf("%s?%s: %q, want %q", name, query, got, want)
	}
	return cursor
}

func starts(f *fixture) {
	f.postLines("t", numbered(3)+`{"body":"expired","ttl":"1s"}`).Want(200)
	time.Sleep(2 * time.Second)
	at := f.lines(f.post("t", "4"))[0].Time
	for query, want := range map[string]string{"": "1 2 3 4", "from=latest": "", "from=1&limit=1": "2",
		"from=" + at: "4", "from=-1s": "4", "key=2": "2", "key=": "", "wait=1h": "1 2 3 4"} {
		f.wantRead("t", query, want)
	}

	for _, query := range []string{"from=x", "from=99", "limit=0", "wait=x", "partition=-1", "cursor=x"} {
		f.get("t", query).Want(400)
	}

	f.get("missing", "").Want(404)
	f.get("t", "partition=1").Want(404)
	f.wantRead("missing.*", "", "")
}

func longPoll(f *fixture) {
	began := time.Now()
	f.wantRead("t", "from=latest&wait=2s", "")
	time.AfterFunc(time.Second, func() { f.native.PublishAsync(f.t.Context(), "t", client.Record{Body: []byte("5")}) })
	f.wantRead("t", "from=latest&wait=1m", "5")
	if took := time.Since(began); took.Round(time.Second) != 3*time.Second {
		f.t.Errorf("both took %v", took)
	}
}

func cursors(f *fixture) {
	f.postLines("c.a", numbered(3)).Want(200)
	cursor := f.wantRead("c.*", "limit=2&cursor=", "1 2 end")
	cursor = f.wantRead("c.*", "cursor="+cursor, "3 end")
	f.post("c.b", "new").Want(200)
	cursor = f.wantRead("c.*", "from=latest&cursor="+cursor, "new end")
	f.wantRead("c.*", "cursor="+cursor, "end")
	f.get("c.a", "cursor="+cursor).Want(400, "another topic")

	cursor = f.wantRead("c.b", "cursor=", "new end")
	f.must(nil, f.native.Topics().Delete(f.t.Context(), "c.b"))
	f.create("c.b", 1)
	cursor = f.wantRead("c.b", "cursor="+cursor, "deleted end")
	f.post("c.b", "again").Want(200)
	f.wantRead("c.b", "cursor="+cursor, "again end")
}

func gap(f *fixture) {
	f.must(f.native.Topics().Create(f.t.Context(), "short", client.TopicSpec{MaxRecords: 1}))
	cursor := f.wantRead("short", "cursor=", "end")
	f.post("short", "1").Want(200)
	f.post("short", "2").Want(200)
	time.Sleep(15 * time.Second)
	f.wantRead("short", "cursor="+cursor, "gap 2 end")
}

// deny applies a policy under which nobody may subscribe to a topic.
func (f *fixture) deny(name string) {
	old, err := admin.New(f.native).Policy().Get(f.t.Context())
	f.must(nil, err)
	text := strings.Replace(brokertest.Policy, "bindings:",
		"    deny: [{verbs: [subscribe], topics: ["+name+"]}]\nbindings:", 1)
	f.must(admin.New(f.native).Policy().Apply(f.t.Context(),
		admin.PolicyChange{Document: []byte(text), Expect: old.Version}))
}

// forgedCursors: a cursor neither opens nor names a topic that its user may not read.
func forgedCursors(f *fixture) {
	cursor := f.wantRead("c.*", "from=latest&cursor=", "end")
	f.post("c.a", "secret").Want(200)
	f.deny("c.a")
	f.wantRead("c.*", "cursor="+cursor, "end")
}

// nextEvent returns the fields of the next block of an event stream.
func nextEvent(s *bufio.Scanner) map[string]string {
	fields := map[string]string{}
	for s.Scan() && s.Text() != "" {
		name, value, _ := strings.Cut(s.Text(), ": ")
		fields[name] = value
	}
	return fields
}

func eventStream(f *fixture) {
	open := func(id string) *bufio.Scanner {
		return bufio.NewScanner(f.Open("GET", pathOf("s.>"), "", "Accept", api.MediaEvents, "Last-Event-ID", id).Body)
	}
	f.post("s.old", "old").Want(200)
	live := open("")
	id := nextEvent(live)["id"]
	f.postLines("s.new", numbered(3)).Want(200)

	for i := range 3 {
		resumed := open(id)
		nextEvent(resumed)
		a, b := nextEvent(live), nextEvent(resumed)
		id = a["id"]
		if !maps.Equal(a, b) || !strings.Contains(a["data"], fmt.Sprintf(`"body":"%d"`, i+1)) {
			f.t.Fatalf("record %d: live %v, resumed %v", i+1, a, b)
		}
	}

	if e := nextEvent(live); len(e) != 1 || e["id"] != id {
		f.t.Errorf("an idle stream sent %v", e)
	}

	f.must(nil, f.native.Topics().Delete(f.t.Context(), "s.new"))
	if e := nextEvent(live); e["event"] != "deleted" {
		f.t.Errorf("after the deletion: %v", e)
	}
	f.get("s.old", "from=0&limit=1", "Accept", api.MediaEvents).Want(200, `"body":"old"`, "event: end")
}

func (f *fixture) deliveredRecords() float64 {
	_, _, registry := f.cluster.Nodes["n1"].Parts()
	families, err := registry.Gather()
	f.must(nil, err)
	for _, m := range families {
		if m.GetName() == "waxwing_delivered_records_total" {
			return m.Metric[0].Counter.GetValue()
		}
	}
	return 0
}

// TestSlowReader: the broker reads little ahead of a client. A client that loses its right does not get even that.
func TestSlowReader(t *testing.T) {
	suite.Need(t, suite.Check)
	const batches, each = 5, 100
	withFixture(t, brokertest.Options{}, func(f *fixture) {
		// A batch has 300,000 bytes, and six times as much in JSON.
		body := `{"body_base64":"` + strings.Repeat("A", 4_000) + "\"}\n"
		for range batches {
			f.postLines("big", strings.Repeat(body, each)).Want(200)
		}

		stop := func(code string, change func()) {
			before := f.deliveredRecords()
			response := webtest.DialHTTP1(f.t, f.cluster.Nodes["n1"], code).Open("GET", pathOf("big"), "")
			synctest.Wait()
			if n := f.deliveredRecords() - before; n != 2*each {
				f.t.Errorf("%v records were read for a client that takes none", n)
			}

			change()
			synctest.Wait()
			text, err := io.ReadAll(response.Body)
			n := bytes.Count(text, []byte(`"offset"`))
			if err == nil || n >= each || !bytes.Contains(text, []byte(`"code":"`+code+`"`)) {
				f.t.Errorf("%s: %d records and %v after %q", code, n, err, text[max(len(text)-200, 0):])
			}
		}

		stop("revoked", func() {
			f.must(admin.New(f.native).Revocations().Add(f.t.Context(),
				admin.Revocation{Identity: "spiffe://test.example/client/revoked"}, admin.RevokeOptions{}))
		})

		f.wantRead("big", "key=none", "") // credit is returned up to the end
		stop("denied", func() { f.deny("big") })
	})
}
