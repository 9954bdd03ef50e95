package admin

import (
	"encoding/json"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/request"
	"github.com/waxwing-mq/waxwing/internal/adminjson"
	"github.com/waxwing-mq/waxwing/internal/recordjson"
	"github.com/waxwing-mq/waxwing/protocol"
)

// groupChange has the settings of a group that can change.
type groupChange struct {
	AckWait     *duration   `json:"ack_wait,omitempty" doc:"How long a member may hold a record; default 30s."`
	MaxDeliver  *uint64     `json:"max_deliver,omitempty" doc:"Deliveries before a record is dead; 0 means no limit."`
	Backoff     *[]duration `json:"backoff,omitempty" doc:"Delays before a failed record returns; the last repeats."`
	MaxInFlight *uint64     `json:"max_in_flight,omitempty" doc:"Records that all members hold; 0 means no limit."`
	DeadLetter  *string     `json:"dead_letter,omitempty" doc:"Topic for copies of dead records; empty parks them."`
}

// groupSettings is protocol.GroupSpec as a type from which the OpenAPI document is made. A test keeps the two alike.
type groupSettings struct {
	Topics []string `json:"topics" doc:"Names or patterns."`
	groupChange
	Order   string              `json:"order,omitempty" doc:"none or key."`
	Filters []recordjson.Header `json:"filter_headers,omitempty" doc:"Deliver only records with all these headers."`
}

func (c *groupChange) changes() (spec protocol.GroupSpec, mask uint8) {
	spec = protocol.GroupSpec{
		AckWait:     time.Duration(given(c.AckWait, &mask, protocol.AlterAckWait)),
		MaxDeliver:  given(c.MaxDeliver, &mask, protocol.AlterMaxDeliver),
		MaxInFlight: given(c.MaxInFlight, &mask, protocol.AlterMaxInFlight),
		DeadLetter:  given(c.DeadLetter, &mask, protocol.AlterDeadLetter),
	}
	for _, d := range given(c.Backoff, &mask, protocol.AlterBackoff) {
		spec.Backoff = append(spec.Backoff, time.Duration(d))
	}
	return spec, mask
}

func (s *groupSettings) spec() (protocol.GroupSpec, error) {
	spec, _ := s.changes()
	spec.Topics = s.Topics
	switch s.Order {
	case "", "none":
	case "key":
		spec.Order = protocol.OrderKey
	default:
		return spec, request.Invalid("order must be none or key, not %.64q", s.Order)
	}
	for _, f := range s.Filters {
		text, _ := json.Marshal(f)
		h, err := recordjson.ParseHeader(string(text))
		if err != nil {
			return spec, request.Invalid("filter_headers: %.200s", err)
		}
		spec.Filters = append(spec.Filters, protocol.HeaderFilter{Name: h.Name, Value: h.Value, Nil: h.Value == nil})
	}
	return spec, nil
}

func groupSettingsOf(spec *protocol.GroupSpec) groupSettings {
	backoff := adminjson.List(spec.Backoff, func(d *time.Duration) duration { return duration(*d) })
	s := groupSettings{Topics: spec.Topics, Order: "none", groupChange: groupChange{AckWait: new(duration(spec.AckWait)),
		MaxDeliver: &spec.MaxDeliver, Backoff: &backoff, MaxInFlight: &spec.MaxInFlight, DeadLetter: &spec.DeadLetter}}
	if spec.Order == protocol.OrderKey {
		s.Order = "key"
	}
	s.Filters = adminjson.HeadersOf(spec.Filters)
	return s
}
