package protocol

import (
	"bytes"
	"cmp"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// GroupSpec holds the settings of a consumer group. The client, the broker, the state machine and the command line all
// use this one type.
type GroupSpec struct {
	Topics      []string        // names or patterns: at least one, at most 64
	AckWait     time.Duration   // how long a member may hold a record; 0 = DefaultAckWait
	MaxDeliver  uint64          // deliveries before a record is dead; 0 = no limit
	Backoff     []time.Duration // delay before delivery 2, 3, ...; the last one repeats; none = DefaultBackoff
	MaxInFlight uint64          // records that all members together hold; 0 = no limit
	Order       Order
	DeadLetter  string         // topic for copies of dead records; "" = they are parked
	Filters     []HeaderFilter // all must match; other records are settled without a delivery
}

// DefaultAckWait is the default of GroupSpec.AckWait.
const DefaultAckWait = 30 * time.Second

// DefaultBackoff returns the delays after a nack in a group without Backoff. They do not apply when a lease expires,
// because that record has waited already. For no delay, set Backoff to one delay of 0.
func DefaultBackoff() []time.Duration {
	return []time.Duration{time.Second, 5 * time.Second, 30 * time.Second, time.Minute}
}

// Order says in which order records of a group are delivered.
type Order uint8

// Orders.
const (
	OrderNone Order = 0
	OrderKey  Order = 1 // records of one key go to one member at a time, one after the other
)

// HeaderFilter is a header that a record must have to be delivered.
type HeaderFilter struct {
	Name  string
	Value []byte
	Nil   bool // the header's value is nil; Value must be empty
}

func (r *HeaderFilter) fields(f *codec.Fields) {
	codec.Str(f, &r.Name, filterBytes)
	f.Bin(&r.Value, filterBytes)
	f.Bool(&r.Nil)
}

// Matches reports whether a header has the filter's name and value.
func (r *HeaderFilter) Matches(name string, value []byte) bool {
	return name == r.Name && (value == nil) == r.Nil && bytes.Equal(value, r.Value)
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

// Bits of GroupAlter.Mask.
const (
	AlterAckWait uint8 = 1 << iota
	AlterMaxDeliver
	AlterBackoff
	AlterDeadLetter
	AlterMaxInFlight
)

// AlterGroupAll has all bits of GroupAlter.Mask.
const AlterGroupAll = AlterMaxInFlight<<1 - 1

// GroupSetting describes one field of a GroupSpec.
type GroupSetting struct {
	Field any    // pointer to the field
	Alter uint8  // its bit in GroupAlter.Mask; 0 = it cannot change
	Flag  string // name on the command line
	JSON  string // key in JSON
	Usage string
}

// Settings describes every field of s.
func (s *GroupSpec) Settings() []GroupSetting {
	return []GroupSetting{
		{&s.Topics, 0, "topic", "topics", "topic or `pattern` that the group consumes; repeatable"},
		{&s.AckWait, AlterAckWait, "ack-wait", "ack_wait",
			"`time` that a member has to acknowledge a record before it is redelivered"},
		{&s.MaxDeliver, AlterMaxDeliver, "max-deliver", "max_deliver",
			"a record is dead after `N` deliveries; 0 means no limit"},
		{&s.Backoff, AlterBackoff, "backoff", "backoff",
			"`delays` before a failed record returns; the last one repeats; 0s means at once (default 1s,5s,30s,1m)"},
		{&s.MaxInFlight, AlterMaxInFlight, "max-in-flight", "max_in_flight",
			"at most `N` unacknowledged records in the whole group; 0 means no limit"},
		{&s.Order, 0, "order", "order",
			"`none|key`; with key, records with the same key are delivered one at a time and in order"},
		{&s.DeadLetter, AlterDeadLetter, "dead-letter", "dead_letter",
			"`topic` for copies of dead records, created if it is missing; '' parks them in their own topic"},
		{&s.Filters, 0, "filter-header", "filter_headers",
			"deliver only records with the header `NAME=VALUE`; repeatable"},
	}
}

func (s *GroupSpec) fields(f *codec.Fields) {
	codec.List(f, &s.Topics, patternsMax, func(f *codec.Fields, v *string) { codec.Str(f, v, topic.MaxBytes) })
	f.Duration(&s.AckWait)
	codec.Uint(f, &s.MaxDeliver)
	codec.List(f, &s.Backoff, backoffsMax, (*codec.Fields).Duration)
	codec.Uint(f, &s.MaxInFlight)
	codec.Uint(f, &s.Order)
	codec.Str(f, &s.DeadLetter, topic.MaxBytes)
	codec.Structs(f, &s.Filters, filtersMax, (*HeaderFilter).fields)
}

// StoredFields visits the settings as raft entries and checkpoints store them, which differs from the wire. Stored
// logs depend on this layout and on its limits.
func (s *GroupSpec) StoredFields(f *codec.Fields) {
	codec.List(f, &s.Topics, patternsMax, func(f *codec.Fields, v *string) {
		codec.Str(f, v, topic.MaxBytes)
		_, err := topic.ParsePattern(*v)
		f.Require(err == nil, err)
	})
	byKey := s.Order == OrderKey
	if f.Bool(&byKey); byKey && f.Reading() {
		s.Order = OrderKey
	}
	f.Duration(&s.AckWait)
	codec.Uint(f, &s.MaxDeliver)
	codec.List(f, &s.Backoff, backoffsMax, (*codec.Fields).Duration)
	codec.Str(f, &s.DeadLetter, topic.MaxBytes)
	codec.Uint(f, &s.MaxInFlight)
	codec.Packed(f, &s.Filters, filtersMax, (*HeaderFilter).fields)
}

// Same reports whether all settings are the same.
func (s *GroupSpec) Same(other *GroupSpec) bool {
	return bytes.Equal(codec.AppendFields(nil, s.fields), codec.AppendFields(nil, other.fields))
}

// Merge copies the settings that mask selects.
func (s *GroupSpec) Merge(from *GroupSpec, mask uint8) {
	source := from.Settings()
	for i, to := range s.Settings() {
		if mask&to.Alter != 0 {
			reflect.ValueOf(to.Field).Elem().Set(reflect.ValueOf(source[i].Field).Elem())
		}
	}
}

// Matches reports whether the group consumes a topic. No pattern matches the broker's own topics, which begin with $.
func (s *GroupSpec) Matches(name topic.Name) bool {
	return !strings.HasPrefix(string(name), "$") &&
		slices.ContainsFunc(s.Topics, func(pattern string) bool { return topic.Match(pattern, name) })
}

// DeadLetterTopic is DeadLetter as a name.
func (s *GroupSpec) DeadLetterTopic() topic.Name { return topic.Name(s.DeadLetter) }
