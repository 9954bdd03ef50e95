package manage

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// unbounded is a count that any later count stays within.
const unbounded = math.MaxInt64

// extent says how far a change reaches. A preview returns it as a token, and a change that brings the token back goes
// no further. A token only restricts a request that is allowed without it, so it needs no signature.
type extent struct {
	action  string
	subject uint64           // tells the topic or group from a later one with the same name
	counts  []uint64         // what the change takes; their number depends only on the action
	ends    []topic.Position // where a purge or a reset stops
}

// token returns the action, and then all numbers, separated by dots. It needs no escaping in a URL.
func (e *extent) token() string {
	text := fmt.Appendf(nil, "%s.%d", e.action, e.subject)
	for _, count := range e.counts {
		text = fmt.Appendf(text, ".%d", count)
	}
	for _, end := range e.ends {
		text = fmt.Appendf(text, ".%d.%d", end.Partition, end.Offset)
	}
	return string(text)
}

// parseExtent reads the token of an action that has the given number of counts.
func parseExtent(token, action string, counts int) (*extent, *apierror.Error) {
	invalid := apierror.Invalid("confirm is not from a preview of this change; send it back exactly as you got it")

	list, isAction := strings.CutPrefix(token, action+".")
	if !isAction {
		return nil, invalid
	}

	var numbers []uint64
	for text := range strings.SplitSeq(list, ".") {
		number, err := strconv.ParseUint(text, 10, 63)
		if err != nil {
			return nil, invalid
		}
		numbers = append(numbers, number)
	}
	if len(numbers) <= counts || (len(numbers)-1-counts)%2 != 0 {
		return nil, invalid
	}

	e := &extent{action: action, subject: numbers[0], counts: numbers[1 : 1+counts]}
	for pair := range slices.Chunk(numbers[1+counts:], 2) {
		e.ends = append(e.ends, topic.Position{Partition: topic.PartitionID(pair[0]), Offset: topic.Offset(pair[1])})
	}
	return e, nil
}

// checkWithin fails if the change reaches further than the preview that has returned a token. name is that of its topic
// or group.
func (e *extent) checkWithin(token, name string) *apierror.Error {
	confirmed, fail := parseExtent(token, e.action, len(e.counts))
	if fail != nil {
		return fail
	}

	if e.subject != confirmed.subject {
		return apierror.Rejected(protocol.CodeConflict,
			name+" was deleted and created again since the preview; nothing was changed")
	}

	for i, count := range e.counts {
		if count > confirmed.counts[i] {
			return apierror.Rejected(protocol.CodeConflict,
				name+" has changed since the preview, and this would take more than was confirmed; nothing was changed")
		}
	}
	return nil
}

// endsByPartition returns the ends for lookups.
func (e *extent) endsByPartition() map[topic.PartitionID]topic.Offset {
	ends := make(map[topic.PartitionID]topic.Offset, len(e.ends))
	for _, end := range e.ends {
		ends[end.Partition] = end.Offset
	}
	return ends
}

const purgeAction = "purge"

// purgeExtent returns the present ends of a topic.
func purgeExtent(view *state.View, t *topicstate.Topic) *extent {
	e := &extent{action: purgeAction, subject: uint64(t.Incarnation)}
	for _, id := range t.Partitions {
		e.ends = append(e.ends, topic.Position{Partition: id, Offset: view.NextOffset(id)})
	}
	return e
}

// removalExtent counts all records that a topic has ever had, so that it grows even if retention deletes as many as
// arrive. A scheduled record that is canceled makes no room for one that is stored.
func removalExtent(view *state.View, t *topicstate.Topic) *extent {
	var appended, scheduled uint64
	for _, id := range t.Partitions {
		appended += uint64(view.NextOffset(id))
		scheduled += view.ScheduledFor(id)
	}

	return &extent{action: "delete", subject: uint64(t.Incarnation), counts: []uint64{appended, appended + scheduled}}
}

const alterAction = "alter"

// alterExtent is for a change of settings that deletes some records at once. That includes the records that reach
// max_age before the log time untilMs.
func alterExtent(t *topicstate.Topic, deleted uint64, untilMs int64) *extent {
	return &extent{action: alterAction, subject: uint64(t.Incarnation), counts: []uint64{deleted, uint64(untilMs)}}
}

// plural writes a count with its noun.
func plural(count uint64, noun string) string {
	if count == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", count, noun)
}
