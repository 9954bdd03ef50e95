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
	if !next.Protected {
		return CheckUnprotected(name, old, "set protected to false")
	}
	if action := Shortening(old, next); action != "" {
		return CheckUnprotected(name, old, action)
	}

	return nil
}

// Shortening names a change after which a topic would delete records earlier than before, such as "lower its max_age".
// It returns "" if there is none. Both specs must have their defaults filled in.
func Shortening(old, next *protocol.TopicSpec) string {
	switch {
	case IsTighter(next.MaxAge, old.MaxAge):
		return "lower its max_age"
	case IsTighter(next.MaxBytes, old.MaxBytes):
		return "lower its max_bytes"
	case IsTighter(next.MaxRecords, old.MaxRecords):
		return "lower its max_records"
	case next.Queue && !old.Queue:
		return "make it a queue"
	case next.Compact && !old.Compact:
		return "compact it"
	case next.Compact && next.MinAge < old.MinAge:
		return "lower its min_age"
	case next.Compact && next.TombstoneAge < old.TombstoneAge:
		return "lower its tombstone_age"
	}

	return ""
}

// AnyShortening is like Shortening, but also names the end of a queue with a limit on its size. The state machine uses
// it only from cluster version 3, because the results of earlier versions must not change. Brokers always check it.
func AnyShortening(old, next *protocol.TopicSpec) string {
	if EndsLimitedQueue(old, next) {
		return "turn queue off"
	}
	return Shortening(old, next)
}

// EndsLimitedQueue reports whether a queue becomes a plain topic that has max_records or max_bytes. These limits then
// count the finished jobs, too, and so can delete unfinished ones.
func EndsLimitedQueue(old, next *protocol.TopicSpec) bool {
	return old.Queue && !next.Queue && (next.MaxRecords > 0 || next.MaxBytes > 0)
}

// IsTighter reports whether the limit next allows less than old. 0 means no limit.
func IsTighter[T uint64 | time.Duration](next, old T) bool {
	return next != 0 && (old == 0 || next < old)
}
