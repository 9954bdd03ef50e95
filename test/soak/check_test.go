package soak

import (
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/test/harness/history"
)

const (
	event0  = events + "/0"
	debit0  = debits + "/0"
	credit0 = credits + "/0"
	dead0   = deadLetters + "/0"
	tea     = prices + "/tea"
)

// Indexes in the operations of correct.
const (
	lastEvent = 2 + iota
	endRead
	_
	lastPrice
	priceRead
)

func record(offset int64, value string) history.Record {
	return history.Record{Offset: offset, Value: value, Publisher: identityOf("native")}
}

// correct returns a history without a violation: three events, of which one is rejected, two transactions that commit
// and one that does not, and two prices.
func correct() *History {
	h := &History{Follows: map[string]Logs{}, Groups: map[string][]history.GroupEvent{},
		Offsets:  map[string]int64{event0: 3},
		Excerpts: []Excerpt{{"n2", event0, []history.Record{record(1, "e77"), record(2, "e2")}}}}
	add := func(o history.Op) {
		o.Client = "native 1"
		o.Outcome = history.OK
		o.Number = len(h.Ops)
		o.Call, o.Return = int64(10*len(h.Ops)), int64(10*len(h.Ops)+5)
		h.Ops = append(h.Ops, o)
	}

	for i, value := range []string{"e0", "e77", "e2"} {
		at := int64(i)
		add(history.Op{Kind: history.Append, Partition: event0, Value: value, Offset: at})
		h.Groups[event0] = append(h.Groups[event0],
			history.GroupEvent{Kind: history.Delivered, Offset: at},
			history.GroupEvent{Kind: history.Acked, Offset: at, Outcome: history.Unknown},
			history.GroupEvent{Kind: history.Floored, Offset: at + 1, Call: 10 * at, Return: 10*at + 5})
	}

	add(history.Op{Kind: history.Tail, Partition: event0, End: 3})
	add(history.Op{Kind: history.Append, Partition: tea, Value: "3.20", Offset: 0})
	add(history.Op{Kind: history.Append, Partition: tea, Value: "3.50", Offset: 1})
	add(history.Op{Kind: history.Read, Partition: tea, Records: []history.Record{record(1, "3.50")}})
	transaction := func(name string, outcome history.Outcome, inputs ...int64) {
		t := history.Transaction{Name: name, Outcome: outcome,
			Writes: map[string]string{"d" + name: debit0, "c" + name: credit0}}
		for _, offset := range inputs {
			t.Inputs = append(t.Inputs, history.Place{Partition: event0, Offset: offset})
		}
		h.Transactions = append(h.Transactions, t)
	}

	transaction("1", history.OK, 0, 1)
	transaction("2", history.OK, 2)
	transaction("3", history.Rejected, 2)
	for _, reader := range []string{"https", "kafka"} {
		h.Follows[reader] = Logs{event0: {record(0, "e0"), record(1, "e77"), record(2, "e2")}, dead0: {record(0, "e77")},
			debit0: {record(0, "d1"), record(2, "d2")}, credit0: {record(0, "c1"), record(2, "c2")}}
	}
	return h
}

// serve changes what all readers got from a partition.
func serve(h *History, partition string, records ...history.Record) {
	for _, logs := range h.Follows {
		logs[partition] = records
	}
}

func wantViolation(t *testing.T, violations []history.Violation, kind string) {
	t.Helper()
	found := slices.ContainsFunc(violations, func(v history.Violation) bool { return v.Kind == kind })
	if kind == "" && len(violations) > 0 || kind != "" && !found {
		t.Errorf("got %v, want %q", violations, kind)
	}
}

func TestCheckFindsViolations(t *testing.T) {
	for name, c := range map[string]struct {
		doctor func(*History)
		want   string
	}{
		"none": {func(*History) {}, ""},
		"an acknowledged event is missing": {func(h *History) { serve(h, event0, record(0, "e0"), record(1, "e77")) },
			history.Lost},
		"a denied event is there": {func(h *History) { h.Ops[lastEvent].Outcome = history.Rejected }, history.Refused},
		"another publisher":       {func(h *History) { h.Ops[lastEvent].Client = "guest 1" }, history.Forged},
		"a protocol skips a record": {func(h *History) { h.Follows["kafka"][debit0] = h.Follows["kafka"][debit0][1:] },
			history.Diverged},
		"a protocol has one more partition": {
			func(h *History) { h.Follows["kafka"][events+"/1"] = h.Excerpts[0].Records }, history.Diverged},
		"a node has another record": {func(h *History) { h.Excerpts[0].Records[1].Value = "x" }, history.Diverged},
		"a node skips a record":     {func(h *History) { h.Excerpts[0].Records[0] = record(0, "e0") }, history.Diverged},
		"an old end":                {func(h *History) { h.Ops[endRead].End = 2 }, Stale},
		"an append before an earlier one": {
			func(h *History) { h.Ops[0].Call, h.Ops[0].Return = 100, 105 }, Stale},
		"an old price":    {func(h *History) { h.Ops[priceRead].Records[0] = record(0, "3.20") }, Stale},
		"a lost price":    {func(h *History) { h.Ops[priceRead].Records = nil }, history.Lost},
		"a strange price": {func(h *History) { h.Ops[priceRead].Records[0].Value = "9" }, history.Wrong},
		"a deleted price": {func(h *History) { h.Ops[lastPrice].Value, h.Ops[priceRead].Records = tombstone, nil }, ""},
		"a deleted price returns": {
			func(h *History) { h.Ops[lastPrice].Value, h.Ops[priceRead].Records[0] = tombstone, record(0, "3.20") }, Stale},
		"the group skips an event": {func(h *History) { h.Groups[event0] = h.Groups[event0][2:] }, history.Passed},
		"the ack floor falls":      {func(h *History) { h.Groups[event0][8].Offset = 1 }, history.Fell},
		"no dead letter":           {func(h *History) { serve(h, dead0) }, history.Lost},
		"two dead letters":         {func(h *History) { serve(h, dead0, record(0, "e77"), record(1, "e77")) }, history.Wrong},
		"a debit without a credit": {func(h *History) { serve(h, credit0, record(0, "c1")) }, history.Torn},
		"an aborted debit": {func(h *History) { serve(h, debit0, record(0, "d1"), record(2, "d2"), record(4, "d3")) },
			history.AbortedRead},
	} {
		t.Run(name, func(t *testing.T) {
			h := correct()
			c.doctor(h)
			wantViolation(t, h.Check(), c.want)
		})
	}
}

// TestCheckAfterRecovery loses the last event, with its transaction and its acknowledgement.
func TestCheckAfterRecovery(t *testing.T) {
	for name, c := range map[string]struct {
		doctor func(*Recovery, *History)
		want   string
	}{
		"none":                      {func(*Recovery, *History) {}, ""},
		"the event was durable":     {func(r *Recovery, _ *History) { r.Durable.Ops = correct().Ops }, history.Lost},
		"the ack floor was durable": {func(r *Recovery, _ *History) { r.Durable.Groups = correct().Groups }, history.Fell},
		"the commit was durable": {func(r *Recovery, _ *History) { r.Durable.Transactions = correct().Transactions },
			history.Lost},
		"another history": {func(r *Recovery, _ *History) { r.Kept[event0] = []history.Record{record(1, "x")} },
			history.Diverged},
		"a hole":          {func(r *Recovery, _ *History) { r.Low[event0] = 0 }, history.Skipped},
		"half a commit":   {func(r *Recovery, _ *History) { r.Kept[debit0] = correct().agreed()[debit0] }, history.Torn},
		"only its offset": {func(_ *Recovery, next *History) { next.Offsets[event0] = 3 }, history.Torn},
	} {
		t.Run(name, func(t *testing.T) {
			old := correct()
			r := Recovery{Low: map[string]int64{event0: 1},
				Durable: &History{Ops: old.Ops[:lastEvent], Transactions: old.Transactions[:1],
					Groups: map[string][]history.GroupEvent{event0: old.Groups[event0][:6]}},
				Kept: Logs{event0: {record(1, "e77")}, debit0: {record(0, "d1")}, credit0: {record(0, "c1")},
					dead0: {record(0, "e77")}}}

			next := &History{Offsets: map[string]int64{event0: 2},
				Groups: map[string][]history.GroupEvent{event0: {{Kind: history.Floored, Offset: 2}}}}
			c.doctor(&r, next)
			h, violations := old.Recover(r)
			next.Follows = h.Follows
			wantViolation(t, append(violations, h.Then(next).Check()...), c.want)
		})
	}
}

func TestCheckLevelsFindsGrowth(t *testing.T) {
	for name, c := range map[string]struct {
		samples [quarters][]float64
		want    int
	}{
		"it warms up, and has peaks": {[quarters][]float64{{1}, {5, 50, 60}, {300}, {900, 55}}, 0},
		"it leaks":                   {[quarters][]float64{{44}, {49, 50, 900}, {56}, {62, 70}}, 1},
		"the metric is missing":      {[quarters][]float64{{0}, {0}, {0}, {0}}, 1},
	} {
		if errs := CheckLevels([]Level{{Name: name, Slack: 10, Samples: c.samples}}); len(errs) != c.want {
			t.Errorf("%s: got %v, want %d errors", name, errs, c.want)
		}
	}
}
