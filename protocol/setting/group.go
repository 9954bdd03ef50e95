package setting

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// DelayMax is the longest delay of a delivery, and the longest time to acknowledge one.
const DelayMax = 365 * 24 * time.Hour

// Group has the settings of a consumer group.
var Group = newTable("group", checkGroup,
	Setting{Number: 1, Name: "topics", Type: Patterns, Since: 1,
		Doc: "The names or patterns of its topics. The group keeps its positions when they change."},
	Setting{Number: 2, Name: "ack_wait", Type: Duration, Default: protocol.DefaultAckWait.String(), Max: uint64(DelayMax),
		Since: 1, Doc: "A record is delivered again unless its member settles it or extends its lease in this time."},
	Setting{Number: 3, Name: "max_deliver", Type: Number, Limit: true, Since: 1,
		Doc: "A record is dead after this many deliveries."},
	Setting{Number: 4, Name: "backoff", Type: Durations, Max: uint64(DelayMax), Since: 1,
		Doc: "Delays before a failed record returns; the last one repeats. Without any: 1s, 5s, 30s, 1m after a nack."},
	Setting{Number: 5, Name: "max_in_flight", Type: Number, Limit: true, Since: 1,
		Doc: "The most unacknowledged records that all members together may hold."},
	Setting{Number: 6, Name: "order", Type: Choice, Choices: []string{"none", "key"}, Default: "none", Fixed: true,
		Since: 1, Doc: "With key, records of one key are delivered one at a time and in order."},
	Setting{Number: 7, Name: "dead_letter", Type: Text, Since: 1,
		Doc: "The topic for copies of dead records. Without one, they are parked."},
	Setting{Number: 8, Name: "filter_headers", Type: Headers, Fixed: true, Since: 1,
		Doc: "Deliver only records with all these headers."},
)

// checkGroup checks the rules that involve several values of a group's settings.
func checkGroup(s *protocol.GroupSpec) error {
	if len(s.Topics) == 0 {
		return errors.New("a group needs a topic")
	}

	for i, p := range s.Topics {
		if slices.Contains(s.Topics[:i], p) {
			return fmt.Errorf("topic %s is listed twice", p)
		}
	}

	for i, f := range s.Filters {
		if f.Nil && len(f.Value) > 0 {
			return fmt.Errorf("header %q cannot be nil and have a value", f.Name)
		}

		// Table.Same compares encodings, so equal sets of filters must have the same order.
		if i > 0 && protocol.CompareFilters(f, s.Filters[i-1]) <= 0 {
			return fmt.Errorf("header %q is listed twice, or the headers are not sorted", f.Name)
		}
	}

	if s.DeadLetter == "" {
		return nil
	}
	if _, err := topic.ParseName(s.DeadLetter); err != nil {
		return err
	}
	if s.Matches(s.DeadLetterTopic()) {
		return fmt.Errorf("the group would consume its own dead letters in %s", s.DeadLetter)
	}
	return nil
}
