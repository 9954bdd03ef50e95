package setting

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// DelayMax is the longest delay of a delivery, and the longest time to acknowledge one.
const DelayMax = 365 * 24 * time.Hour

// Group has the settings of a consumer group.
var Group = newTable("group", checkGroup,
	Setting{Number: 1, Name: "topics", Type: Patterns, Since: 1,
		Doc: "The names or patterns of the group's topics. The group keeps its positions when they change."},
	Setting{Number: 2, Name: "ack_wait", Type: Duration, Default: protocol.DefaultAckWait.String(), Max: uint64(DelayMax),
		Since: 1,
		Doc: "The lease duration (visibility timeout). A record is redelivered unless it is settled or extended within " +
			"this time."},
	Setting{Number: 3, Name: "max_deliver", Type: Number, Limit: true, Since: 1,
		Doc: "The number of deliveries after which a record is dead."},
	Setting{Number: 4, Name: "backoff", Type: Durations, Max: uint64(DelayMax), Since: 1,
		Doc: "The retry delays; the last one repeats, and 0s retries immediately. The default is 1s, 5s, 30s, 1m after a " +
			"nack."},
	Setting{Number: 5, Name: "max_in_flight", Type: Number, Limit: true, Since: 1,
		Doc: "The maximum number of unacknowledged records that all members hold together."},
	Setting{Number: 6, Name: "order", Type: Choice, Choices: []string{"none", "key"}, Default: "none", Fixed: true,
		Since: 1,
		Doc:   "With key, records with the same key are delivered one at a time, in order."},
	Setting{Number: 7, Name: "dead_letter", Type: Text, Since: 1,
		Doc: "The dead-letter topic, which receives copies of dead records. Without one, they are parked."},
	Setting{Number: 8, Name: "filter_headers", Type: Headers, Fixed: true, Since: 1,
		Doc: "Deliver only records that have all these headers."},
	Setting{Number: 9, Name: "ranks", Type: Patterns, Since: 3,
		Doc: "Priorities: topics or patterns to deliver first, the most urgent first. Other topics come last."},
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

	if err := checkRanks(s); err != nil {
		return err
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

// checkRanks refuses a rank that no topic could ever have.
func checkRanks(s *protocol.GroupSpec) error {
	if len(s.Ranks) > protocol.RanksMax {
		return fmt.Errorf("a group can list %d ranks, not %d", protocol.RanksMax, len(s.Ranks))
	}

	for i, rank := range s.Ranks {
		if !slices.ContainsFunc(s.Topics, func(consumed string) bool { return overlap(consumed, rank) }) {
			return fmt.Errorf("rank %s matches none of the group's topics; add it to them, or take it out of the ranks", rank)
		}

		for _, higher := range s.Ranks[:i] {
			if covers(higher, rank) {
				return fmt.Errorf("rank %s would have no topic, because %s is listed before it; list each topic once, "+
					"and the narrower pattern first", rank, higher)
			}
		}
	}
	return nil
}

// overlap reports whether some name matches both patterns, which must be valid.
func overlap(a, b string) bool {
	first, _ := topic.ParsePattern(a)
	second, _ := topic.ParsePattern(b)
	return first.Overlaps(second)
}

// covers reports whether the pattern wide matches every name that narrow matches.
func covers(wide, narrow string) bool {
	// As a name, a wildcard is one segment that only a wildcard matches. But ">" can also stand for several segments.
	if strings.HasSuffix(narrow, ">") && !strings.HasSuffix(wide, ">") {
		return false
	}
	return topic.Match(wide, topic.Name(narrow))
}
