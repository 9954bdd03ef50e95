package web_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const (
	keyHeader   = "Idempotency-Key"
	traceHeader = "Waxwing-Header-Traceparent"
	duplicate   = `"duplicate":true`
)

func TestRepeatsMayHaveOtherTraceHeaders(t *testing.T) {
	suite.Need(t, suite.Check)
	withFixture(t, brokertest.Options{}, repeatSingles, repeatLines, repeatInGo)
}

func repeatSingles(f *fixture) {
	f.create("single", 1)

	for key, body := range map[string]string{"plain": "x", "compressed": strings.Repeat("x", 100_000)} {
		f.post("single", body, keyHeader, key, traceHeader, "1").Want(200)
		f.post("single", body, keyHeader, key).Want(200, duplicate)
		for _, name := range []string{"Traceparent", "Tracestate", "Baggage", "Ce_traceparent"} {
			f.post("single", body, keyHeader, key, "Waxwing-Header-"+name, "2").Want(200, duplicate)
		}

		f.post("single", body+"y", keyHeader, key, traceHeader, "1").Want(409)
		f.post("single", body, keyHeader, key, "Waxwing-Header-Baggage-Claim", "1").Want(409)
		f.post("single", body, keyHeader, key, traceHeader, "2", "Waxwing-Partition", "0").Want(409)
	}
}

// withBaggage adds a trace header of that many bytes to each line.
func withBaggage(lines string, bytes int) string {
	return strings.ReplaceAll(lines, "{", `{"headers":{"baggage":"`+strings.Repeat("b", bytes)+`"},`)
}

// repeatLines sends headers of different lengths, so each attempt would end its chunks at other lines.
func repeatLines(f *fixture) {
	const n = 1100
	f.create("lines", 3)

	for _, body := range []string{withBaggage(numbered(n), 600), withBaggage(numbered(n), 1000), numbered(n)} {
		f.wantNumbered("lines", n, f.lines(f.postLines("lines", body, keyHeader, "lines")))
	}
	f.postLines("lines", withBaggage(numbered(n+1), 600), keyHeader, "lines").Want(409)

	// The refused line is a chunk of its own only between two long lines. Nothing then says where the next one began.
	around := func(bytes int) string {
		valid := withBaggage(numbered(1), bytes)
		return valid + "refused\n" + valid
	}
	f.postLines("lines", around(600_000), keyHeader, "refused").Want(422)
	f.postLines("lines", around(600_001), keyHeader, "refused").Want(422, duplicate)
	f.postLines("lines", around(1), keyHeader, "refused").Want(409)
}

// repeatInGo repeats requests of the HTTPS API with the Go client, for each way to choose a partition.
func repeatInGo(f *fixture) {
	c := f.cluster.Native("app")
	for name, route := range map[string]struct {
		headers []string
		json    string
		key     []byte
		option  client.PublishOption
	}{
		"keyless": {},
		"keyed":   {headers: []string{"Waxwing-Key", "k"}, json: `"key":"k",`, key: []byte("k")},
		"named":   {headers: []string{"Waxwing-Partition", "5"}, json: `"partition":5,`, option: client.ToPartition(5)},
	} {
		record := client.Record{Key: route.key, Body: []byte("x")}
		record.Headers.Set("TraceParent", "2")

		f.create(name, 7)
		first := f.lines(f.post(name, "x", append(route.headers, keyHeader, name, traceHeader, "1")...))[0]
		f.must(f.native.Topics().Alter(f.t.Context(), name, client.TopicSpec{Partitions: 23}))

		ack, err := c.Publish(f.t.Context(), name, record, route.option, client.IdempotencyKey(name))
		if err != nil || !ack.Duplicate || ack.Partition != first.Partition || ack.Offset != first.Offset {
			f.t.Errorf("%s: the repeat of %+v got %+v, %v", name, first.Ack, ack, err)
		}

		var want client.Scheduled
		body := fmt.Sprintf(`{%s"body":"x","headers":{"traceparent":"1"}}`, route.json)
		f.Do("POST", "/v1/topics/"+name+"/scheduled?due=1h", body, keyHeader, name).Want(200).Decode(&want)

		got, err := c.Schedule(f.t.Context(), name, record, client.Delay(time.Hour), route.option,
			client.IdempotencyKey(name))
		if err != nil || !got.Duplicate || got.ID != want.ID || got.Partition != want.Partition {
			f.t.Errorf("%s: the repeat of %+v got %+v, %v", name, want, got, err)
		}

		_, err = c.Schedule(f.t.Context(), name, record, client.Delay(0), route.option, client.IdempotencyKey(name))
		if !errors.Is(err, client.ErrConflict) {
			f.t.Errorf("%s: another delay got %v, want a conflict", name, err)
		}
	}
}
