package search_test

import (
	"encoding/json"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/search"
)

func matches(t testing.TB, q search.Query, r *batch.Record) bool {
	t.Helper()
	f, err := search.Compile(q, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	return f.Match(r)
}

func TestTextIsFoundAsStoredAndAsDisplayed(t *testing.T) {
	for _, c := range []struct {
		body, text string
		want       bool
	}{
		{`{"name": "M\u00fcller"}`, `Müller`, true},
		{`{"name":"Müller"}`, `M\u00fcller`, true},
		{`{"path":"C:\\new\\table"}`, `C:\new`, true},
		{`{"name":"Müller"}`, `"name": "Müller"`, true},
		{`{"name": "M\u00fcller"}`, `"name":"Müller"`, true},
		{`{"mood":"\ud83d\ude00"}`, `😀`, true},
		{`{"url":"https:\/\/shop"}`, `https://shop`, true},
		{"first\n\tsecond", `first second`, true},
		{"\x00\xff", `\x00\xff`, true},
		{`C:\new\path`, `C:\new`, true},
		{`{"name":"Müller"}`, `müller`, false},
		{`order17`, `order 17`, false},
		{`{"id":171}`, `"id": 17,`, false},
		{`\ud83d`, `😀`, false},
		{`abc`, ` `, false},
	} {
		if got := matches(t, search.Query{Text: c.text}, &batch.Record{Body: []byte(c.body)}); got != c.want {
			t.Errorf("%q in %q: got %v", c.text, c.body, got)
		}
	}
}

func TestRecordMustMeetAllConditions(t *testing.T) {
	r := &batch.Record{Key: []byte("k\x00"), Body: []byte("paid"), Headers: batch.Headers{
		{Name: "region", Value: []byte("eu")}, {Name: "Content-Type", Value: []byte("a/b; charset=x")}}}
	for want, queries := range map[bool][]search.Query{
		true: {
			{},
			{Key: new("k\x00")},
			{Key: new(`k\x00`), Text: "paid", Headers: []string{"region"}},
			{Headers: []string{"region=eu", "region = eu", "region: eu", "Content-Type: a/b; charset=x"}},
		},
		false: {
			{Key: new("k")},
			{Key: new("")},
			{Key: new(`k\x00`), Text: "open"},
			{Headers: []string{"region=eu", "zone"}},
			{Headers: []string{"region="}},
		},
	} {
		for i, q := range queries {
			if matches(t, q, r) != want {
				t.Errorf("query %d of those that should give %v", i, want)
			}
		}
	}

	if matches(t, search.Query{Key: new("")}, &batch.Record{}) {
		t.Error("the empty key finds a record without a key")
	}
}

func TestInvalidQueryNamesItsField(t *testing.T) {
	for field, q := range map[string]search.Query{
		"header \"=eu\"": {Headers: []string{"=eu"}},
		"header: ":       {Headers: make([]string, search.HeadersMax+1)},
		"text":           {Text: strings.Repeat("a", search.TextBytesMax+1)},
		"until":          {Until: "noon"},
	} {
		if _, err := search.Compile(q, time.Now()); err == nil || !strings.HasPrefix(err.Error(), field) {
			t.Errorf("got %v, want an error about %s", err, field)
		}
	}
}

// The web UI displays the strings of a JSON body as Go quotes them.
func FuzzDisplayedStringIsFound(f *testing.F) {
	for _, seed := range []string{"Müller", "<a href=\"x\">\n", `\u00`, "\U000e0001 , \\"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, s string) {
		s = strings.ToValidUTF8(s[:min(len(s), 200)], "")
		body, _ := json.Marshal(map[string]string{"k": s})
		if displayed := `"k": ` + strconv.Quote(s); !matches(t, search.Query{Text: displayed}, &batch.Record{Body: body}) {
			t.Errorf("%s is not found in %s", displayed, body)
		}
	})
}
