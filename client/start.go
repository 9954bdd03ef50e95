package client

import (
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
)

// Start says where reading begins. The zero value is the default: Earliest for a new group, otherwise Latest.
type Start struct {
	set   bool
	kind  protocol.StartKind
	value int64
}

// Latest starts after the newest record.
func Latest() Start { return Start{set: true, kind: protocol.StartLatest} }

// Earliest starts at the oldest record that is still there.
func Earliest() Start { return Start{set: true, kind: protocol.StartEarliest} }

// AtOffset starts at one offset. It needs exactly one partition: one topic name
// with one partition, or SubscribeOptions.Partition.
func AtOffset(n int64) Start { return Start{set: true, kind: protocol.StartOffset, value: n} }

// At starts at the first record that was appended at t or later.
func At(t time.Time) Start { return Start{set: true, kind: protocol.StartTime, value: t.UnixMilli()} }

// Since starts at the first record that was appended in the last d, by the broker's time.
func Since(d time.Duration) Start {
	return Start{set: true, kind: protocol.StartAgo, value: d.Milliseconds()}
}

// Tail starts n records before the end of each partition.
func Tail(n int64) Start { return Start{set: true, kind: protocol.StartTail, value: n} }

// String names the start in words, as the CLI's --from does.
func (s Start) String() string {
	switch {
	case s.kind == protocol.StartAgo:
		return "-" + (time.Duration(s.value) * time.Millisecond).String()
	case s.kind == protocol.StartEarliest:
		return "earliest"
	case s.kind == protocol.StartOffset:
		return fmt.Sprintf("offset %d", s.value)
	case s.kind == protocol.StartTime:
		return time.UnixMilli(s.value).UTC().Format(time.RFC3339Nano)
	case s.kind == protocol.StartTail:
		return fmt.Sprintf("tail %d", s.value)
	}
	return "latest"
}

// wire returns the start as the protocol encodes it.
func (s Start) wire() (protocol.StartKind, int64) { return s.kind, s.value }
