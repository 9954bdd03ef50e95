package setting

import (
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// CheckUnprotected returns an error if a topic is protected. action says what the caller wants to do with the topic,
// such as "remove it".
func CheckUnprotected(name topic.Name, s *protocol.TopicSpec, action string) error {
	if !s.Protected {
		return nil
	}

	return fmt.Errorf("topic %s is protected; to %s, first run: waxwing topic unprotect %[1]s", name, action)
}

// CheckProtection returns an error if a protected topic would lose its protection, or would delete records earlier than
// before. Both specs must have their defaults filled in.
func CheckProtection(name topic.Name, old, next *protocol.TopicSpec) error {
	var action string
	switch {
	case !next.Protected:
		action = "set protected to false"
	case isTighter(next.MaxAge, old.MaxAge):
		action = "lower its max_age"
	case isTighter(next.MaxBytes, old.MaxBytes):
		action = "lower its max_bytes"
	case isTighter(next.MaxRecords, old.MaxRecords):
		action = "lower its max_records"
	case next.Queue && !old.Queue:
		action = "make it a queue"
	case next.Compact && !old.Compact:
		action = "compact it"
	case next.Compact && next.MinAge < old.MinAge:
		action = "lower its min_age"
	case next.Compact && next.TombstoneAge < old.TombstoneAge:
		action = "lower its tombstone_age"
	default:
		return nil
	}

	return CheckUnprotected(name, old, action)
}

// isTighter reports whether the limit next allows less than old. 0 means no limit.
func isTighter[T uint64 | time.Duration](next, old T) bool {
	return next != 0 && (old == 0 || next < old)
}
