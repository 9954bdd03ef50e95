package web_test

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/broker/internal/web/records"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// fixture is a cluster with clients of its first node.
type fixture struct {
	*webtest.Client
	t       *testing.T
	cluster *brokertest.Cluster
	native  *client.Client
}

// withFixture runs steps against one cluster, with a network and a clock of its own.
func withFixture(t *testing.T, o brokertest.Options, steps ...func(*fixture)) {
	synctest.Test(t, func(t *testing.T) {
		o.Memory, o.AllPorts = true, true
		c := brokertest.StartCluster(t, o)
		f := &fixture{webtest.Dial(t, c.Nodes["n1"], "app"), t, c, c.Native("admin")}
		for _, step := range steps {
			step(f)
		}
	})
}

func (f *fixture) must(_ any, err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) create(name string, partitions uint32) {
	f.must(f.native.Topics().Create(f.t.Context(), name, client.TopicSpec{Partitions: partitions}))
}

func pathOf(name string) string { return "/v1/topics/" + name + "/records" }

func (f *fixture) post(name, body string, headers ...string) webtest.Response {
	return f.Do("POST", pathOf(name), body, headers...)
}

func (f *fixture) postLines(name, body string, headers ...string) webtest.Response {
	return f.post(name, body, append(headers, "Content-Type", api.MediaNDJSON)...)
}

func (f *fixture) get(name, query string, headers ...string) webtest.Response {
	return f.Do("GET", pathOf(name)+"?"+query, "", headers...)
}

// line has the members of all lines in responses.
type line struct {
	records.Ack
	Body, Event, Cursor string
	Error               api.Problem
}

func (f *fixture) lines(r webtest.Response) []line {
	f.t.Helper()
	return f.linesWithStatus(200, r)
}

func (f *fixture) linesWithStatus(status int, r webtest.Response) (list []line) {
	f.t.Helper()
	for text := range strings.Lines(r.Want(status).Body) {
		var l line
		f.must(nil, json.Unmarshal([]byte(text), &l))
		list = append(list, l)
	}
	return list
}

// numbered returns n lines whose bodies are their numbers. Every third has no key.
func numbered(n int) string {
	var b strings.Builder
	for i := 1; i <= n; i++ {
		if i%3 == 0 {
			fmt.Fprintf(&b, "{\"body\":\"%d\"}\n", i)
		} else {
			fmt.Fprintf(&b, "{\"key\":\"%d\",\"body\":\"%[1]d\"}\n", i)
		}
	}
	return b.String()
}

// wantNumbered checks with the Go client that a topic has exactly n numbered lines, where their answers say.
func (f *fixture) wantNumbered(name string, n int, answers []line) {
	f.t.Helper()
	sub, err := f.native.Subscribe(f.t.Context(),
		client.SubscribeOptions{Topics: []string{name}, From: client.Earliest(), StopAtEnd: true})
	f.must(nil, err)
	defer sub.Close()

	count := 0
	for m, err := range sub.Messages(f.t.Context()) {
		f.must(nil, err)
		i, _ := strconv.Atoi(string(m.Body))
		if a := answers[i-1]; a.Line != i || a.Partition != m.Partition || a.Offset != m.Offset {
			f.t.Fatalf("line %d is at %d@%d, the answer is %+v", i, m.Partition, m.Offset, a)
		}
		count++
	}

	if count != n || len(answers) != n {
		f.t.Fatalf("%d records and %d answers, want %d", count, len(answers), n)
	}
}

func TestPublish(t *testing.T) {
	limits := session.DefaultLimits()
	limits.RecordBytes, limits.BatchBytes = 2<<10, 2<<10
	withFixture(t, brokertest.Options{Limits: limits}, singleRecord, badRequests, badLines, cloudEvents, repeats,
		compressedBodies)
}

func compressedBodies(f *fixture) {
	gzipped := func(text string) string {
		var b bytes.Buffer
		w := gzip.NewWriter(&b)
		io.WriteString(w, text)
		w.Close()
		return b.String()
	}

	const header = "Content-Encoding"
	for coding, pack := range map[string]func(string) string{"gzip": gzipped,
		"ZSTD": func(text string) string { return string(zstd.EncodeTo(nil, []byte(text))) }} {
		f.Do("PUT", "/v1/topics/"+coding, pack(`{"partitions":2}`), header, coding).Want(200, `"partitions":2`)
		lines := pack(numbered(50))
		f.postLines(coding, lines[:len(lines)-2], header, coding).Want(400, "rejected")
		f.postLines(coding, numbered(50), header, coding).Want(400, "rejected")
		f.postLines(coding, lines).Want(400, "no line was stored")
		f.post(coding, pack(strings.Repeat("x", 1<<20)), header, coding).Want(413)
		f.post(coding, strings.Repeat(pack(""), 1000)+pack("x"), header, coding).Want(413)
		f.wantNumbered(coding, 50, f.lines(f.postLines(coding, lines, header, coding)))
		f.post(coding, pack("plain"), header, coding).Want(200)
		f.get(coding, "").Want(200, `"body":"plain"`)
	}

	const hugeWindow = "\x28\xb5\x2f\xfd\x00\x90\x09\x00\x00x" // 256 MiB, for the text "x"
	f.post("bad", hugeWindow, header, "zstd").Want(400, "window")
	for _, coding := range []string{"br", "deflate", "gzip, gzip"} {
		if r := f.post("bad", "x", header, coding).Want(415, "rejected"); r.Header.Get("Accept-Encoding") != "gzip, zstd" {
			f.t.Errorf("headers of the refusal: %v", r.Header)
		}
	}
	f.post("bad", "x", header, "identity").Want(200, `"offset":0`)
}

func singleRecord(f *fixture) {
	f.create("single", 7)
	f.post("single", "\xff", "Content-Type", "image/png", "Waxwing-Key", "k", "Waxwing-Header-Trace", "1",
		"Waxwing-Headers", `{"Up":null}`, "Waxwing-Event-Time", "1000", "Waxwing-TTL", "1h").
		Want(200, fmt.Sprintf(`"partition":%d,"offset":0`, topic.PartitionFor([]byte("k"), 7)))
	fields := `"key":"k","headers":[{"name":"content-type","value":"image/png"},{"name":"trace","value":"1"},` +
		`{"name":"Up","value":null}],"body_base64":"/w==","ttl":"1h0m0s","event_time":"1970-01-01T00:00:01.000Z",` +
		`"publisher":"spiffe://test.example/client/app"`
	f.postLines("copy", f.get("single", "").Want(200, fields).Body).Want(200)
	f.get("copy", "").Want(200, fields)
	f.post("single", "", "Waxwing-Partition", "6", "Waxwing-Key-Base64", "/w==").Want(200)
	f.get("single", "partition=6").Want(200, `"key_base64":"/w==","body":""`)
}

func badRequests(f *fixture) {
	f.create("bad", 1)
	for name, value := range map[string]string{"Waxwing-Kye": "k", "Waxwing-TTL": "-1s", "Waxwing-Event-Time": "now",
		"Waxwing-Partition": "-1", "Waxwing-Headers": "{", "Waxwing-Key-Base64": "?", "Ce-Specversion": "1.0",
		"Idempotency-Key": strings.Repeat("k", 256), "Content-Type": "application/cloudevents+json"} {
		f.post("bad", "x", name, value).Want(400, "rejected")
	}

	f.post("bad.*", "x").Want(400)
	f.post("bad", "x", "Waxwing-Partition", "1").Want(404)
	f.post("bad", strings.Repeat("x", 2<<10)).Want(413)
	f.postLines("bad", "\n").Want(400)
	f.postLines("bad", "{}", "Waxwing-Key", "k").Want(400)
	f.postLines("bad", strings.Repeat("x\n", 2)).Want(400, "no line was stored", "line 1: ", "rejected")
	f.postLines("bad", strings.Repeat("\n", 2000)+`{"partition":1}`).Want(404, "line 2001: ")
	f.postLines("bad", strings.Repeat("x\n", 2000)+"{}").Want(400, "no line was stored")
	f.wantNumbered("bad", 0, nil)
}

func badLines(f *fixture) {
	f.must(f.native.Topics().Create(f.t.Context(), "table", client.TopicSpec{Compact: true}))
	var got []string
	for _, l := range f.linesWithStatus(422, f.postLines("table", "{\"key\":\"a\"}\r\n\n{\n{}\n"+`{"key":"a","partition":1}
		{"key":"`+strings.Repeat("k", 2<<10)+`"}
		{"key":"a","expect_offset":1}
		{"key":"a","body":null}`)) {
		got = append(got, fmt.Sprint(l.Line, " ", cmp.Or(l.Error.Code, fmt.Sprint(l.Offset))))
	}

	if strings.Join(got, ", ") != "1 0, 3 invalid, 4 invalid, 5 not_found, 6 too_large, 7 invalid, 8 1" {
		f.t.Errorf("answers: %q", got)
	}

	// A long line is a chunk of its own, and no more than one bad line.
	f.postLines("table", strings.Repeat("x", 600<<10)+"\n"+`{"key":"b"}`).Want(422, `{"line":1,"error"`, `"offset":2`)
}

func TestCloudEventHasFewAttributes(t *testing.T) {
	withFixture(t, brokertest.Options{}, func(f *fixture) {
		event := []byte(`{"specversion":"1.0","id":"1","source":"/a","type":"t"`)
		for i := range 1024 {
			event = fmt.Appendf(event, `,"a%d":1`, i)
		}
		f.post("events", string(event)+"}", "Content-Type", "application/cloudevents+json").Want(400, "1024 attributes")
	})
}

func cloudEvents(f *fixture) {
	const required = `{"specversion":"1.0","id":"1","source":"/a b","type":"t",`
	structured := func(rest string) webtest.Response {
		return f.post("events", required+rest, "Content-Type", "application/cloudevents+json; charset=utf-8")
	}
	want := `"key":"k","headers":[{"name":"ce_id","value":"1"},{"name":"ce_n","value":"5"},` +
		`{"name":"ce_partitionkey","value":"k"},{"name":"ce_source","value":"/a b"},` +
		`{"name":"ce_specversion","value":"1.0"},{"name":"ce_time","value":"2026-01-01T00:00:00Z"},` +
		`{"name":"ce_type","value":"t"},{"name":"content-type","value":"application/x-ndjson"}],"body":"x\n",` +
		`"event_time":"2026-01-01T00:00:00.000Z"`

	f.postLines("events", "x\n", "ce-specversion", "1.0", "ce-id", "1", "ce-source", "/a%20b", "ce-type", "t",
		"ce-n", "5", "ce-partitionkey", "k", "ce-time", "2026-01-01T00:00:00Z").Want(200)
	f.get("events", "").Want(200, want)
	for rest, want := range map[string]string{
		`"data":"x\n","n":5,"partitionkey":"k","time":"2026-01-01T00:00:00Z","subject":null,
			"datacontenttype":"application/x-ndjson"}`: want,
		`"data":"x"}`:           `"application/json"}],"body":"\"x\""`,
		`"data_base64":"/w=="}`: `"body_base64":"/w=="`,
		`"subject":"s"}`:        `"body":""`,
	} {
		structured(rest).Want(200)
		f.get("events", "from=tail:1").Want(200, want)
	}

	for _, rest := range []string{`"id":"2"}`, `"A":1}`, `"a":{}}`, `"data":1,"data_base64":""}`, `"time":"x"}`, `}`} {
		structured(rest).Want(400)
	}
}

func repeats(f *fixture) {
	f.create("many", 2)
	const n = 1_030 // two chunks
	f.wantNumbered("many", n, f.lines(f.postLines("many", numbered(n), "Idempotency-Key", "a")))
	f.must(f.native.Topics().Alter(f.t.Context(), "many", client.TopicSpec{Partitions: 5}))
	f.postLines("many", numbered(n+1), "Idempotency-Key", "a").Want(409)
	f.wantNumbered("many", n, f.lines(f.postLines("many", numbered(n), "Idempotency-Key", "a")))

	f.post("once", "x", "Idempotency-Key", "b").Want(200, `"offset":0`, `"duplicate":false`)
	f.post("once", "x", "Idempotency-Key", "b").Want(200, `"offset":0`, `"duplicate":true`)
	f.post("once", "y", "Idempotency-Key", "b").Want(409)
	f.post("once", "x", "Idempotency-Key", "b", "Waxwing-Key", "k").Want(409)
	f.post("many", "x", "Idempotency-Key", "b").Want(409)
	webtest.Dial(f.t, f.cluster.Nodes["n1"], "other").Do("POST", pathOf("once"), "x", "Idempotency-Key", "b").
		Want(200, `"offset":1`)
	f.post("once", "x").Want(200, `"offset":2`)
	f.post("once", "x").Want(200, `"offset":3`)
}

// TestOtherNodesContinue: keys and cursors of a node that has stopped work on the others. Without a majority the
// outcome is unknown.
func TestOtherNodesContinue(t *testing.T) {
	suite.Need(t, suite.Full)
	withFixture(t, brokertest.Options{Nodes: 3}, func(f *fixture) {
		f.create("t", 3)
		leader := f.cluster.AwaitLeader()
		f.Client = webtest.Dial(f.t, leader, "app")
		f.postLines("t", numbered(9), "Idempotency-Key", "a").Want(200)
		cursor := f.lines(f.get("t", "limit=4&cursor="))[4].Cursor
		f.cluster.Stop(leader.ID)
		f.cluster.AwaitLeader()
		time.Sleep(time.Second)

		for _, n := range f.cluster.Nodes {
			f.Client = webtest.Dial(f.t, n, "app")
			f.wantNumbered("t", 9, f.lines(f.postLines("t", numbered(9), "Idempotency-Key", "a")))
			if rest := f.lines(f.get("t", "cursor="+cursor)); len(rest) != 5+1 {
				f.t.Errorf("after the cursor: %+v", rest)
			}
		}

		f.Client = webtest.Dial(f.t, f.cluster.AwaitLeader(), "app")
		f.cluster.Stop(f.cluster.Followers()[0].ID)
		f.post("t", "no majority").Want(504, `"outcome":"unknown"`)
	})
}

// TestStoredCompression: the node compresses large records before it stores them.
func TestStoredCompression(t *testing.T) {
	withFixture(t, brokertest.Options{}, func(f *fixture) {
		body := strings.Repeat("waxwing ", 8<<10)
		f.create("t", 1)
		f.post("t", body)
		if n := f.cluster.Nodes["n1"].StoredBytes("t"); n == 0 || n > uint64(len(body)/10) {
			f.t.Errorf("a body of %d bytes takes %d", len(body), n)
		}
	})
}
