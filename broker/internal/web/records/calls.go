package records

import (
	"net/http"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/protocol/recordjson"
)

const path = "/v1/topics/{topic}/records"

// Calls returns the calls of this package.
func Calls() []api.Call { return api.Tagged("records", []api.Call{publishCall(), readCall()}) }

func publishCall() api.Call {
	result := api.OneOf("AckLine", Ack{}, FailedLine{})
	header := func(name, doc string) api.Param { return api.Param{Name: name, In: "header", Doc: doc} }
	return api.Call{
		Name: "publishRecords", Method: http.MethodPost, Keeps: apierror.KeepsRecords | apierror.KeepsAudit, Path: path,
		Right: "publish", Quota: "publish",
		Handle:  publish,
		Summary: "Publish the body as one record, a CloudEvent, or one record for each line",
		Params: []api.Param{
			api.IdempotencyParam,
			header(headerKey, "The record key, which determines the partition."),
			header(headerKeyBase64, "The key in base64."),
			header(headerHeaders, `Headers of the record, as {"NAME":"VALUE"}. Waxwing-Header-NAME sets a single one.`),
			header(headerEventTime, "When the event happened: RFC 3339, or Unix milliseconds."),
			{Name: headerTTL, In: "header", Type: api.Duration, Doc: "The record's time to live, after which it is " +
				"no longer delivered."},
			{Name: headerPartition, In: "header", Type: api.Integer, Doc: "The partition to publish to, regardless of the key."},
		},
		Body:    api.Content{"*/*": nil, mediaCloudEvent: nil, api.MediaNDJSON: RecordLine{}},
		Answer:  api.Content{api.MediaJSON: Ack{}, api.MediaNDJSON: result},
		Partial: api.Content{api.MediaNDJSON: result},
		Example: api.Example{Path: "/v1/topics/orders/records", ContentType: "text/plain", Body: "hello"},
	}
}

func readCall() api.Call {
	line := api.OneOf("ReadLine", recordjson.Record{}, ReadEvent{})
	return api.Call{
		Name: "readRecords", Method: http.MethodGet, Keeps: apierror.KeepsMemory, Path: path, Right: "subscribe",
		Quota: "read", Handle: read,
		Summary: "Read the records of a topic or a pattern, as lines or as an event stream",
		Params: []api.Param{
			{Name: "from", Doc: "earliest (default), latest (default for streams), an offset, a time, -1h or tail:N."},
			{Name: "limit", Type: api.Integer, Doc: "End after this many records."},
			{Name: "wait", Type: api.Duration, Doc: "How long to wait for a record if there is none, such as 30s."},
			{Name: "partition", Type: api.Integer, Doc: "Read only this partition."},
			{Name: "key", Doc: "Return only records with this key."},
			{Name: "header", Doc: "Return only records with this header: NAME=VALUE, or NAME for any value. Repeatable."},
			{Name: "text", Doc: "Return only records whose body contains this text. It is case-sensitive."},
			{Name: "until", Doc: "End after the records up to this time, or an age such as 2h."},
			{Name: "progress", Type: api.Boolean, Doc: "Send a progress event with a cursor about once a second."},
			{Name: "cursor", Doc: "Continue an earlier read. The last line of the response contains the next cursor, even if " +
				"there are no records."},
			{Name: headerLastEventID, In: "header", Doc: "Continue an event stream after this event."},
		},
		Answer:  api.Content{api.MediaNDJSON: line, api.MediaEvents: line},
		Example: api.Example{Path: "/v1/topics/orders/records?limit=1"},
	}
}

// RecordLine is a line to publish.
type RecordLine struct {
	recordjson.Fields
	Partition uint32 `json:"partition,omitempty"`
}

// Ack says where a record is stored.
type Ack struct {
	Line      int    `json:"line,omitempty" doc:"The line of the request, from 1."`
	Topic     string `json:"topic"`
	Partition uint32 `json:"partition"`
	Offset    int64  `json:"offset"`
	Time      string `json:"time" format:"date-time"`
	Duplicate bool   `json:"duplicate" doc:"An earlier request with the same Idempotency-Key stored the record."`
}

// FailedLine answers a line that is rejected, or whose outcome is unknown.
type FailedLine struct {
	Line     int         `json:"line"`
	LastLine int         `json:"last_line,omitempty" doc:"The error also applies to all lines up to this one."`
	Error    api.Problem `json:"error"`
}

// ReadEvent is a line or event of a read that is not a record: a notice, an error, or the end.
type ReadEvent struct {
	Event     string       `json:"event" enum:"gap,deleted,denied,limited,progress,error,end"`
	Topic     string       `json:"topic,omitempty"`
	Partition *uint32      `json:"partition,omitempty"`
	Next      int64        `json:"next_offset,omitempty" doc:"After a gap: where the partition continues."`
	Remaining int64        `json:"remaining,omitempty" doc:"With progress: how many offsets are left, at most."`
	Detail    string       `json:"detail,omitempty"`
	Cursor    string       `json:"cursor,omitempty"`
	Error     *api.Problem `json:"error,omitempty"`
}
