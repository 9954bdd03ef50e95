package web_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/broker/internal/web/records"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
)

func TestPartialPublishIs422WithEveryResult(t *testing.T) {
	withFixture(t, brokertest.Options{}, func(f *fixture) {
		for body, lines := range map[string]int{
			"{}\n" + strings.Repeat("x\n", 99): 100,
			numbered(3000) + "x\n":             3001, // The first chunks have no fault.
		} {
			response := f.postLines("t", body).Want(422, `"offset"`, `"error"`)
			if got := strings.Count(response.Body, "\n"); got != lines {
				f.t.Errorf("got %d results for %d lines", got, lines)
			}
		}
	})
}

// A queue accepts the first chunk, and then is full. Alone, that error would be a 429.
func TestPublishThatFillsAQueueIs422(t *testing.T) {
	withFixture(t, brokertest.Options{}, func(f *fixture) {
		for name, lines := range map[string]int{"few": 5000, "many": 500_000} {
			f.must(f.native.Topics().Create(f.t.Context(), name, client.TopicSpec{Queue: true, MaxRecords: 10}))
			body := f.postLines(name, strings.Repeat("{}\n", lines)).Want(422, "overloaded").Body

			info, err := f.native.Topics().Get(f.t.Context(), name)
			f.must(nil, err)
			if acks := strings.Count(body, `"offset"`); int64(acks) != info.Offsets[0].Next {
				f.t.Errorf("%d lines are acknowledged, and %d stored", acks, info.Offsets[0].Next)
			}

			next := 1
			for text := range strings.Lines(body) {
				var result records.FailedLine
				f.must(nil, json.Unmarshal([]byte(text), &result))
				if result.Line != next {
					f.t.Fatalf("got the result of line %d, want that of %d", result.Line, next)
				}
				next = max(result.Line, result.LastLine) + 1
			}
			if next != lines+1 || len(body) > 4<<20 {
				f.t.Errorf("%d bytes have the results of %d of %d lines", len(body), next-1, lines)
			}
		}
	})
}

func TestManyInvalidLinesAreRefusedAtOnce(t *testing.T) {
	withFixture(t, brokertest.Options{}, func(f *fixture) {
		f.must(f.native.Topics().Create(f.t.Context(), "table", client.TopicSpec{Compact: true}))
		for _, bad := range []string{"x\n", "{}\n", `{"ttl":"` + strings.Repeat("x", 1000) + "\"}\n"} {
			response := f.postLines("table", `{"key":"good"}`+"\n"+strings.Repeat(bad, 10_000))
			if response.Status != 400 || len(response.Body) > 1000 || !strings.Contains(response.Body, "line 2: ") {
				f.t.Errorf("got status %d and %d bytes: %.200s", response.Status, len(response.Body), response.Body)
			}
		}
		f.wantNumbered("table", 0, nil)
	})
}

func TestPublishReadsLinesAsPeopleSaveThem(t *testing.T) {
	withFixture(t, brokertest.Options{}, func(f *fixture) {
		const text = "{\"body\":\"1\"}\r\n\r\n"
		wide := strings.Join(strings.Split(text, ""), "\x00")
		for name, body := range map[string]string{"utf8": "\ufeff" + text, "little": "\xff\xfe" + wide + "\x00",
			"big": "\xfe\xff\x00" + wide} {
			f.wantNumbered(name, 1, f.lines(f.postLines(name, body)))
		}

		f.Do("PUT", "/v1/topics/marked", "\ufeff"+`{"partitions":2}`).Want(200, `"partitions":2`)
		f.post("whole", "\xff\xfea\x00").Want(200)
		f.get("whole", "").Want(200, `"body_base64":"//5hAA=="`)

		f.postLines("t", `{"body": {"id": 1}}`).Want(400, "must be a string", "tojson")
		f.postLines("t", `[{"body":"a"}]`).Want(400, "JSON array", "one object per line")
	})
}
