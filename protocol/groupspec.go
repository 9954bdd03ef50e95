package protocol

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/recordjson"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// GroupSpec holds the settings of a consumer group. A zero value selects the default.
type GroupSpec struct {
	// Topics lists 1 to 64 distinct names or patterns. When the list changes, the group keeps its positions, even in
	// topics that it leaves, and starts at the first record of a topic that it has never consumed.
	Topics []string `json:"topics" max:"64,255"`
	// AckWait is how long a member may hold a record. The default is 30 seconds, and the maximum is 365 days.
	AckWait time.Duration `json:"ack_wait"`
	// MaxDeliver is the number of deliveries after which a record is dead. 0 means no limit.
	MaxDeliver uint64 `json:"max_deliver"`
	// Backoff lists the delays before deliveries 2, 3 and so on, each with 10% jitter. The last delay repeats. The default
	// is 1 s, 5 s, 30 s and 60 s after a nack, and no delay after an expired lease.
	Backoff []time.Duration `json:"backoff" max:"32"`
	// MaxInFlight is the maximum number of records that all members hold together. 0 means no limit.
	MaxInFlight uint64 `json:"max_in_flight"`
	// Order is the delivery order, `none` by default. It cannot be changed.
	Order Order `json:"order" max:"16"`
	// DeadLetter is the topic that receives copies of dead records. If it is empty, dead records are parked.
	DeadLetter string `json:"dead_letter" max:"255"`
	// Filters lists distinct headers that a record must all have. Other records are settled without a delivery. Filters
	// cannot be changed.
	Filters []HeaderFilter `json:"filter_headers" max:"16"`
	// Ranks assigns priorities. It lists up to 16 names or patterns, the most urgent first. A topic takes the priority of
	// the first matching entry, and unmatched topics come last. Each entry must overlap one of the group's topics, and no
	// earlier entry may cover it. A member receives the highest-priority record that is ready, but a record with more than
	// 3 failures or 20 deliveries shares time with lower priorities. It requires cluster version 3.
	Ranks []string `json:"ranks" max:"16,255"`
}

// MarshalJSON writes durations as text.
func (s GroupSpec) MarshalJSON() ([]byte, error) { return marshal(&s, nil) }

// UnmarshalJSON reads what MarshalJSON writes.
func (s *GroupSpec) UnmarshalJSON(b []byte) error { return unmarshal(b, s, true) }

// DefaultAckWait is the default of GroupSpec.AckWait.
const DefaultAckWait = 30 * time.Second

// DefaultBackoff returns the delays after a nack in a group without Backoff. They do not apply when a lease expires,
// because that record has waited already. For no delay, set Backoff to one delay of 0.
func DefaultBackoff() []time.Duration {
	return []time.Duration{time.Second, 5 * time.Second, 30 * time.Second, time.Minute}
}

// Order is a group's delivery order.
type Order string

// Orders.
const (
	OrderNone Order = "none" // no ordering
	OrderKey  Order = "key"  // only one record per key is leased at a time, in offset order
)

// HeaderFilter is a header that a record must have in order to be delivered.
type HeaderFilter struct {
	Name  string `json:"name" max:"255"`
	Value []byte `json:"value" max:"255"` // The filter matches if any header with this name has this value.
	Nil   bool   `json:"nil"`             // Match a nil value instead. The value must then be empty.
}

// MarshalJSON writes the filter like a header of a record: the value is text, null, or in value_base64.
func (f HeaderFilter) MarshalJSON() ([]byte, error) {
	h := batch.Header{Name: f.Name}
	if !f.Nil {
		h.Value = append([]byte{}, f.Value...)
	}
	return json.Marshal(recordjson.HeaderOf(h))
}

// UnmarshalJSON reads what MarshalJSON writes.
func (f *HeaderFilter) UnmarshalJSON(b []byte) error {
	if !bytes.HasPrefix(b, []byte("{")) {
		return errors.New(`a header is an object such as {"name":"kind","value":"paid"}`)
	}
	return f.Set(string(b))
}

// Set reads NAME=VALUE, or the JSON form.
func (f *HeaderFilter) Set(text string) error {
	h, err := recordjson.ParseHeader(text)
	*f = HeaderFilter{Name: h.Name, Value: bytes.Clone(h.Value), Nil: h.Value == nil}
	return err
}

// String returns the filter in human-readable form.
func (f HeaderFilter) String() string {
	if f.Nil {
		return fmt.Sprintf("%q=nil", f.Name)
	}
	return fmt.Sprintf("%q=%q", f.Name, f.Value)
}

// Matches reports whether a header has the filter's name and value.
func (f *HeaderFilter) Matches(name string, value []byte) bool {
	return name == f.Name && (value == nil) == f.Nil && bytes.Equal(value, f.Value)
}

// CompareFilters orders filters by name, then by value, with nil first.
func CompareFilters(a, b HeaderFilter) int {
	switch {
	case a.Name != b.Name:
		return cmp.Compare(a.Name, b.Name)
	case a.Nil == b.Nil:
		return bytes.Compare(a.Value, b.Value)
	case a.Nil:
		return -1
	}
	return 1
}

// Matches reports whether the group consumes a topic. No pattern matches the broker's own topics, which begin with $.
func (s *GroupSpec) Matches(name topic.Name) bool {
	return !strings.HasPrefix(string(name), "$") &&
		slices.ContainsFunc(s.Topics, func(pattern string) bool { return topic.Match(pattern, name) })
}

// RanksMax is the most entries of GroupSpec.Ranks.
const RanksMax = 16

// RankOf returns a topic's priority as an index into Ranks, or len(Ranks) if no entry matches. 0 is the highest.
func (s *GroupSpec) RankOf(name topic.Name) int {
	for rank, pattern := range s.Ranks {
		if topic.Match(pattern, name) {
			return rank
		}
	}
	return len(s.Ranks)
}

// DeadLetterTopic is DeadLetter as a name.
func (s *GroupSpec) DeadLetterTopic() topic.Name { return topic.Name(s.DeadLetter) }
