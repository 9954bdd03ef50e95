package records

import (
	"cmp"
	"math"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/position"
	"github.com/waxwing-mq/waxwing/protocol/search"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const (
	headerLastEventID = "Last-Event-ID"
	waitMax           = time.Hour
)

// query holds the parameters of a read.
type query struct {
	pattern     topic.Pattern
	partition   int // -1 means all partitions
	start       protocol.StartKind
	startValue  int64
	filter      *search.Filter
	limit       int
	wait        time.Duration
	eventStream bool
	token       string // where to continue; it overrides start
	wantsCursor bool
	progress    bool // whether the client wants progress events
}

// parseQuery reads the parameters of a read from the path, the query and the request headers.
func parseQuery(r *api.Request) (q query, err error) {
	if q.pattern, err = topic.ParsePattern(r.PathValue("topic")); err != nil {
		return q, apierror.Invalid("%v", err)
	}

	// By default, a plain read returns the stored records and ends. An event stream follows new records for ever,
	// unless it has an end.
	values := r.URL.Query()
	from := "earliest"
	wait := time.Duration(0)
	q.eventStream = strings.Contains(r.Header.Get("Accept"), api.MediaEvents)
	if q.eventStream && values.Get("until") == "" {
		from = "latest"
		wait = math.MaxInt64
	}

	from = cmp.Or(values.Get("from"), from)
	if q.start, q.startValue, err = position.Parse(from); err != nil {
		return q, apierror.Invalid("from=%.64q: %.200v", from, err)
	}

	conditions := search.Query{Headers: values["header"], Text: values.Get("text"), Until: values.Get("until")}
	if values.Has("key") {
		conditions.Key = new(values.Get("key"))
	}
	if q.filter, err = search.Compile(conditions, time.Now()); err != nil {
		return q, apierror.Invalid("%v", err)
	}
	if q.progress, err = r.Bool("progress"); err != nil {
		return q, err
	}

	// An event stream reconnects with its original URL, so the header is newer than a cursor in the query.
	q.token = cmp.Or(r.Header.Get(headerLastEventID), values.Get("cursor"))
	q.wantsCursor = values.Has("cursor")

	if q.partition, err = r.Int("partition", -1, 0, math.MaxInt32); err != nil {
		return q, err
	}
	if q.limit, err = r.Int("limit", math.MaxInt, 1, math.MaxInt); err != nil {
		return q, err
	}

	q.wait, err = r.Duration("wait", wait, waitMax)
	return q, err
}
