package history_test

import (
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/test/harness/history"
)

// soundPipeline has a transaction with each outcome. Each writes its name and a topic's name to the topics a and b.
func soundPipeline() *history.Pipeline {
	h := &history.Pipeline{Reads: map[string]map[string][]history.Record{}, Final: map[string]int64{"in": 4}}
	add := func(name string, outcome history.Outcome, offsets ...int64) {
		t := history.Transaction{Name: name, Outcome: outcome,
			Writes: map[string]string{name + " a": "a", name + " b": "b"}}
		for _, offset := range offsets {
			t.Inputs = append(t.Inputs, history.Place{Partition: "in", Offset: offset})
		}
		h.Transactions = append(h.Transactions, t)
	}

	add("first", history.OK, 0, 1)
	add("aborted", history.Rejected, 2, 3, 4)
	add("happened", history.Unknown, 2)
	add("last", history.OK, 3)
	add("never", history.Unknown, 4)

	for _, reader := range []string{"kafka", "native"} {
		h.Reads[reader] = map[string][]history.Record{}
		for _, topic := range []string{"a", "b"} {
			h.Reads[reader][topic] = []history.Record{{Offset: 0, Value: "first " + topic},
				{Offset: 4, Value: "happened " + topic}, {Offset: 6, Value: "last " + topic}}
		}
	}

	observe(h, 0)
	observe(h, 2, "first")
	observe(h, 3, "first")
	return h
}

func observe(h *history.Pipeline, offset int64, after ...string) {
	h.Progress = append(h.Progress, history.Progress{Place: history.Place{Partition: "in", Offset: offset}, After: after})
}

func TestCheckPipelineCatchesEachPlantedFault(t *testing.T) {
	type pipeline = *history.Pipeline
	read := func(h pipeline, reader, topic, value string) {
		h.Reads[reader][topic] = append(h.Reads[reader][topic], history.Record{Offset: 8, Value: value})
	}
	hide := func(h pipeline, reader string, values ...string) {
		for topic, records := range h.Reads[reader] {
			h.Reads[reader][topic] = slices.DeleteFunc(records, func(r history.Record) bool {
				return slices.Contains(values, r.Value)
			})
		}
	}

	for _, c := range []struct {
		name, want string
		plant      func(h pipeline)
	}{
		{"no fault", "", func(pipeline) {}},
		{"an aborted record is read", history.AbortedRead, func(h pipeline) { read(h, "native", "b", "aborted b") }},
		{"a committed transaction is missing", history.Lost, func(h pipeline) {
			hide(h, "kafka", "first a", "first b")
			hide(h, "native", "first a", "first b")
		}},
		{"only one reader gets a transaction", history.Lost, func(h pipeline) {
			hide(h, "kafka", "happened a", "happened b")
		}},
		{"an input is skipped", history.Lost, func(h pipeline) { h.Transactions[0].Inputs = h.Transactions[0].Inputs[1:] }},
		{"one topic misses a commit", history.Torn, func(h pipeline) { hide(h, "kafka", "last b") }},
		{"half of an unknown transaction counts", history.Torn, func(h pipeline) {
			hide(h, "kafka", "happened a")
			hide(h, "native", "happened a")
		}},
		{"records count without their offset", history.Torn, func(h pipeline) { h.Final["in"] = 3 }},
		{"an offset counts without its records", history.Torn, func(h pipeline) { observe(h, 5) }},
		{"an offset comes after its commit", history.Torn, func(h pipeline) { observe(h, 3, "first", "last") }},
		{"a record is there twice", history.Doubled, func(h pipeline) { read(h, "kafka", "a", "last a") }},
		{"an input is processed twice", history.Doubled, func(h pipeline) {
			h.Transactions[3].Inputs = append(h.Transactions[3].Inputs, h.Transactions[2].Inputs...)
		}},
		{"a record is invented", history.Wrong, func(h pipeline) { read(h, "kafka", "a", "other") }},
		{"a record is in another topic", history.Wrong, func(h pipeline) { read(h, "kafka", "a", "last b") }},
		{"a reader goes back", history.Reordered, func(h pipeline) { slices.Reverse(h.Reads["native"]["a"]) }},
		{"readers differ about an offset", history.Diverged, func(h pipeline) { h.Reads["native"]["a"][2].Offset++ }},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := soundPipeline()
			c.plant(h)
			got := history.CheckPipeline(h)
			if (len(got) == 0) != (c.want == "") ||
				slices.ContainsFunc(got, func(v history.Violation) bool { return v.Kind != c.want }) {
				t.Errorf("got %v, want only violations of the kind %q", got, c.want)
			}
		})
	}
}
