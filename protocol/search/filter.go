package search

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// Limits of a Query.
const (
	HeadersMax   = 16
	TextBytesMax = 4 << 10
)

// Query is a search as a user has typed it. A record must meet all conditions. The zero value matches every record.
type Query struct {
	Key     *string  // the whole key; nil accepts any key, and no key
	Headers []string // each is NAME=VALUE, NAME: VALUE, or NAME for any value
	Text    string   // a part of the body; case-sensitive
	Until   string   // the latest publish time, inclusive: a timestamp, or an age such as 2h
}

// IsEmpty reports whether the query matches every record.
func (q Query) IsEmpty() bool {
	return q.Key == nil && len(q.Headers) == 0 && q.Text == "" && q.Until == ""
}

// Filter is a compiled Query. It is not safe for concurrent use.
type Filter struct {
	key     *value
	headers []header
	text    *text
	untilMs int64
}

// Compile checks a query. Its errors name the invalid field. An age in Until counts back from now.
func Compile(q Query, now time.Time) (*Filter, error) {
	switch {
	case len(q.Headers) > HeadersMax:
		return nil, fmt.Errorf("header: a search takes at most %d", HeadersMax)
	case len(q.Text) > TextBytesMax:
		return nil, fmt.Errorf("text: a search takes at most %d bytes", TextBytesMax)
	}

	f := &Filter{untilMs: math.MaxInt64}
	if q.Key != nil {
		f.key = newValue(*q.Key)
	}
	if q.Text != "" {
		f.text = newText(q.Text)
	}

	for _, condition := range q.Headers {
		h := parseHeader(condition)
		if len(h.name.typed) == 0 {
			return nil, fmt.Errorf("header %.64q: write NAME=VALUE, or NAME for any value", condition)
		}
		f.headers = append(f.headers, h)
	}

	if q.Until != "" {
		until, err := units.ParseTime(q.Until, now, units.Past)
		if err != nil {
			return nil, fmt.Errorf("until %.64q: %w", q.Until, err)
		}
		f.untilMs = until.UnixMilli()
	}
	return f, nil
}

// IsPast reports whether a publish time, in Unix milliseconds, is after Query.Until. Times never fall within a
// partition, so none of its later records can match either.
func (f *Filter) IsPast(timeMs int64) bool { return timeMs > f.untilMs }

// Match reports whether a record has the key, the headers and the text. Check its time with IsPast.
func (f *Filter) Match(r *batch.Record) bool {
	if f.key != nil && (r.Key == nil || !f.key.equals(r.Key)) {
		return false
	}

	for _, h := range f.headers {
		if !slices.ContainsFunc(r.Headers, h.matches) {
			return false
		}
	}

	return f.text == nil || f.text.isIn(r.Body)
}

// value is a key, or a header's name or value. Displayed values escape unprintable characters but not backslashes, so
// a typed value can have two meanings.
type value struct{ typed, unescaped []byte }

func newValue(typed string) *value { return &value{[]byte(typed), unescape(nil, []byte(typed))} }

func (v *value) equals(b []byte) bool { return bytes.Equal(b, v.typed) || bytes.Equal(b, v.unescaped) }

type header struct {
	name  *value
	value *value // nil accepts any value
}

// parseHeader splits at the first separator, because a value may contain the other one.
func parseHeader(condition string) header {
	end := len(condition)
	for _, separator := range []string{"=", ": "} {
		if i := strings.Index(condition, separator); i >= 0 {
			end = min(end, i)
		}
	}

	h := header{name: newValue(strings.TrimSpace(condition[:end]))}
	if end < len(condition) {
		h.value = newValue(strings.TrimSpace(condition[end+1:]))
	}
	return h
}

func (h header) matches(stored batch.Header) bool {
	return h.name.equals([]byte(stored.Name)) && (h.value == nil || h.value.equals(stored.Value))
}
