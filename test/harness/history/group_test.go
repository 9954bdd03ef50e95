package history_test

import (
	"slices"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/test/harness/history"
)

// event is something that took from call to call+1.
func event(member string, kind history.GroupKind, offset int64, attempt uint64, call int64) history.GroupEvent {
	return history.GroupEvent{Member: member, Kind: kind, Offset: offset, Attempt: attempt, Call: call,
		Return: call + 1, Outcome: history.OK}
}

// shared is a history without a violation: record 0 is done at once; 1 is held by a until its time is up, then done by
// b, and the settlement of a is stale.
func shared() []history.GroupEvent {
	late := event("a", history.Acked, 1, 1, 120)
	late.Outcome = history.Rejected
	return []history.GroupEvent{
		event("a", history.Delivered, 0, 1, 0), event("a", history.Delivered, 1, 1, 2),
		event("a", history.Acked, 0, 1, 5), event("", history.Floored, 1, 0, 10),
		event("b", history.Delivered, 1, 2, 110), late, event("b", history.Acked, 1, 2, 130),
		event("", history.Floored, 2, 0, 140),
	}
}

// TestCheckGroup: each violation is found, and nothing where there is none.
func TestCheckGroup(t *testing.T) {
	for name, c := range map[string]struct {
		change func([]history.GroupEvent) []history.GroupEvent
		want   string
	}{
		"none": {func(e []history.GroupEvent) []history.GroupEvent { return e }, ""},
		"never delivered": {func(e []history.GroupEvent) []history.GroupEvent { return slices.Delete(e, 0, 1)[:1:1] },
			history.Passed},
		"never done": {func(e []history.GroupEvent) []history.GroupEvent { return slices.Delete(e, 6, 7) },
			history.Unsettled},
		"floor goes back": {func(e []history.GroupEvent) []history.GroupEvent {
			return append(e, event("", history.Floored, 1, 0, 150))
		}, history.Fell},
		"number goes back": {func(e []history.GroupEvent) []history.GroupEvent {
			return append(e, event("b", history.Delivered, 1, 1, 150))
		}, history.Fell},
		"stale counts": {func(e []history.GroupEvent) []history.GroupEvent { e[5].Outcome = history.OK; return e },
			history.Zombie},
		"b had left": {func(e []history.GroupEvent) []history.GroupEvent {
			e[5].Outcome = history.OK
			return append(e, event("b", history.Left, 0, 0, 115))
		}, ""},
		"no such record": {func(e []history.GroupEvent) []history.GroupEvent {
			return append(e, event("b", history.Delivered, 2, 1, 150))
		}, history.Wrong},
	} {
		t.Run(name, func(t *testing.T) {
			violations := history.CheckGroup(partition, 2, 100*time.Nanosecond, c.change(shared()))
			if c.want == "" && len(violations) > 0 || c.want != "" &&
				!slices.ContainsFunc(violations, func(f history.Violation) bool { return f.Kind == c.want }) {
				t.Errorf("%v, want %q", violations, c.want)
			}
		})
	}
}
