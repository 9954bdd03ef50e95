package soak

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/test/harness/history"
)

// Stale is the violation of a read that lacks what was acknowledged before it began.
const Stale = "stale"

// Check returns the guarantees that the history violates.
func (h *History) Check() []history.Violation {
	var c checker
	logs := h.agreed()
	ops := map[string][]history.Op{}
	for _, o := range h.Ops {
		ops[o.Partition] = append(ops[o.Partition], o)
	}

	c.readers(h)
	for partition := range logs {
		ops[partition] = slices.Clip(ops[partition]) // a partition to which nobody wrote is checked, too
	}

	for _, partition := range slices.Sorted(maps.Keys(ops)) {
		switch log := logs[partition]; topicOf(partition) {
		case events:
			c.add(history.CheckLog(partition, log, ops[partition], identityOf))
			c.ends(partition, ops[partition])
			// Who holds a record depends on time, so the ack wait is left out.
			c.add(history.CheckGroup(partition, int64(len(log)), 0, h.Groups[partition]))
		case prices:
			c.ends(partition, ops[partition])
			c.latest(partition, ops[partition])
		}
	}

	c.deadLetters(logs)
	outputs := maps.Clone(logs)
	maps.DeleteFunc(outputs, func(partition string, _ []history.Record) bool {
		return topicOf(partition) != debits && topicOf(partition) != credits
	})
	c.add(history.CheckPipeline(&history.Pipeline{Transactions: h.Transactions, Final: h.Offsets,
		Reads: map[string]map[string][]history.Record{"a reader": outputs}}))
	return c.violations
}

// identityOf returns the identity of a writer.
func identityOf(writer string) string {
	name, _, _ := strings.Cut(writer, " ")
	return "spiffe://" + identitytest.TrustDomain + "/client/" + name
}

type checker struct{ violations []history.Violation }

func (c *checker) add(list []history.Violation) { c.violations = append(c.violations, list...) }

func (c *checker) violation(kind, partition string, offset int64, format string, args ...any) {
	c.add([]history.Violation{{Kind: kind, Partition: partition, Offset: offset, Text: fmt.Sprintf(format, args...)}})
}

// readers checks that all protocols and all nodes have served the same records.
func (c *checker) readers(h *History) {
	agreed := h.agreed()
	for reader, logs := range h.Follows {
		partitions := maps.Clone(agreed)
		maps.Copy(partitions, logs)
		for partition := range partitions {
			c.same(reader, partition, logs[partition], agreed[partition])
		}
	}

	for _, e := range h.Excerpts {
		rest := agreed[e.Partition][search(agreed[e.Partition], e.Records[0].Offset):]
		c.same(e.Reader, e.Partition, e.Records, rest[:min(len(rest), len(e.Records))])
	}
}

// same reports the first difference between two lists of records.
func (c *checker) same(reader, partition string, got, want []history.Record) {
	i := 0
	for i < len(got) && i < len(want) && got[i] == want[i] {
		i++
	}
	got = got[i:min(i+1, len(got))]
	want = want[i:min(i+1, len(want))]
	if both := slices.Concat(got, want); len(both) > 0 {
		c.violation(history.Diverged, partition, both[0].Offset, "%s read %v, and another reader %v", reader, got, want)
	}
}

// ends checks that each operation saw what was acknowledged before its call: an append gets a higher offset, and the
// end of the partition is after it.
func (c *checker) ends(partition string, ops []history.Op) {
	before := acknowledgedBefore(ops)
	for _, o := range ops {
		last := before(o.Call)
		if o.Outcome != history.OK || last == nil {
			continue
		}
		if o.Kind == history.Append && o.Offset <= last.Offset || o.Kind == history.Tail && o.End <= last.Offset {
			c.violation(Stale, partition, last.Offset, "%v, but it began after %v", &o, last)
		}
	}
}

// latest checks the reads of one key of a compacted topic. Each shows the last write before it, or a later one.
func (c *checker) latest(key string, ops []history.Op) {
	before := acknowledgedBefore(ops)
	writes := map[string]history.Op{}
	var tombstones []history.Op
	for _, o := range ops {
		if o.Kind == history.Append && o.Outcome != history.Rejected {
			writes[o.Value] = o
			if strings.HasPrefix(o.Value, tombstone) {
				tombstones = append(tombstones, o)
			}
		}
	}

	for _, o := range ops {
		if o.Kind != history.Read || o.Outcome != history.OK {
			continue
		}

		last := before(o.Call)
		for _, r := range o.Records {
			if w, known := writes[r.Value]; !known || w.Outcome == history.OK && w.Offset != r.Offset {
				c.violation(history.Wrong, key, r.Offset, "%s read %q, which nobody wrote there", o.Client, r.Value)
			} else if last != nil && r.Offset < last.Offset {
				c.violation(Stale, key, r.Offset, "%s read %q after %v", o.Client, r.Value, last)
			}
		}

		mayHaveDeleted := func(t history.Op) bool {
			return t.Call < o.Return && (t.Outcome == history.Unknown || t.Offset >= last.Offset)
		}
		if len(o.Records) == 0 && last != nil && !slices.ContainsFunc(tombstones, mayHaveDeleted) {
			c.violation(history.Lost, key, last.Offset, "%s found no value after %v", o.Client, last)
		}
	}
}

// acknowledgedBefore returns a function that finds the append with the highest offset of those that were acknowledged
// before a time, or nil.
func acknowledgedBefore(ops []history.Op) func(time int64) *history.Op {
	acked := slices.DeleteFunc(slices.Clone(ops), func(o history.Op) bool {
		return o.Kind != history.Append || o.Outcome != history.OK
	})
	slices.SortFunc(acked, func(a, b history.Op) int { return cmp.Compare(a.Return, b.Return) })
	var rising []history.Op
	for _, o := range acked {
		if len(rising) == 0 || o.Offset > rising[len(rising)-1].Offset {
			rising = append(rising, o)
		}
	}

	return func(time int64) *history.Op {
		i, _ := slices.BinarySearchFunc(rising, time, func(o history.Op, t int64) int { return cmp.Compare(o.Return, t) })
		if i == 0 {
			return nil
		}
		return &rising[i-1]
	}
}

// deadLetters checks that exactly the rejected events are dead letters, each once.
func (c *checker) deadLetters(logs Logs) {
	missing := map[string]history.Place{}
	for partition, log := range logs {
		for _, r := range log {
			if topicOf(partition) == events && isPoison(r.Value) {
				missing[r.Value] = history.Place{Partition: partition, Offset: r.Offset}
			}
		}
	}

	partition := partitionName(deadLetters, 0)
	for _, r := range logs[partition] {
		if _, rejected := missing[r.Value]; !rejected {
			c.violation(history.Wrong, partition, r.Offset, "%q was not rejected, or is there twice", r.Value)
		}
		delete(missing, r.Value)
	}

	for value, at := range missing {
		c.violation(history.Lost, at.Partition, at.Offset, "%q was rejected, and is no dead letter", value)
	}
}
