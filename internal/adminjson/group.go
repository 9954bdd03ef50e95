package adminjson

import (
	"github.com/waxwing-mq/waxwing/internal/recordjson"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// Position is where a group is in one partition.
type Position struct {
	Topic     string `json:"topic"`
	Partition uint32 `json:"partition"`
	AckFloor  int64  `json:"ack_floor"`
	End       int64  `json:"end"`
	Pending   uint64 `json:"pending"`
	Retries   uint64 `json:"retries"`
	Parked    uint64 `json:"parked"`
	Lost      uint64 `json:"lost"`
	Oldest    string `json:"oldest,omitempty"`
}

// Lag is how far a group is behind the ends of its partitions.
type Lag struct {
	Records uint64  `json:"records"`
	Seconds float64 `json:"seconds"` // age of the oldest unsettled record
}

// GroupMembers lists the members of a group. It is missing if the leader did not answer.
type GroupMembers struct {
	InFlight uint64        `json:"in_flight"`
	Count    uint64        `json:"count"`
	List     []GroupMember `json:"list"`
}

// GroupMember is one consumer.
type GroupMember struct {
	Identity string `json:"identity"`
	Node     string `json:"node"`
	Held     uint64 `json:"held"`
}

// GroupKind says which clients a group belongs to.
func GroupKind(i *protocol.GroupInfo) string {
	if i.Kafka {
		return "kafka"
	}
	return "native"
}

// LagOf sums up the positions of a group.
func LagOf(i *protocol.GroupInfo) *Lag {
	lag := &Lag{}
	for _, p := range i.Positions {
		lag.Records += p.Pending
		lag.Seconds = max(lag.Seconds, float64(p.AgeMs)/1000)
	}
	return lag
}

// Move is one partition in the plan of a reset.
type Move struct {
	Topic     string `json:"topic"`
	Partition uint32 `json:"partition"`
	From      int64  `json:"from"`
	To        int64  `json:"to"`
	Again     int64  `json:"again"`
	Skipped   int64  `json:"skipped"`
}

// MoveOf converts a move.
func MoveOf(m *protocol.GroupMove) Move {
	return Move{m.Topic, m.Partition, m.From, m.To, max(m.From-m.To, 0), max(m.To-m.From, 0)}
}

// PositionOf converts a position.
func PositionOf(p *protocol.GroupPosition) Position {
	j := Position{Topic: p.Topic, Partition: p.Partition, AckFloor: p.AckFloor, End: p.End, Pending: p.Pending,
		Retries: p.Retries, Parked: p.Parked, Lost: p.Lost}
	if !p.Oldest.IsZero() {
		j.Oldest = FormatTime(p.Oldest)
	}
	return j
}

// GroupMembersOf converts the members of a group.
func GroupMembersOf(inFlight, count uint64, list []protocol.GroupMember) *GroupMembers {
	return &GroupMembers{inFlight, count, List(list, func(m *protocol.GroupMember) GroupMember { return GroupMember(*m) })}
}

// HeadersOf returns the JSON form of a group's filters.
func HeadersOf(filters []protocol.HeaderFilter) (headers []recordjson.Header) {
	for _, f := range filters {
		if f.Nil {
			f.Value = nil
		}
		headers = append(headers, recordjson.HeaderOf(batch.Header{Name: f.Name, Value: f.Value}))
	}
	return headers
}
