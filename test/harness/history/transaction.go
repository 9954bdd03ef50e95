package history

import (
	"fmt"
	"maps"
	"slices"
)

// Kinds of violations that only transactions have.
const (
	AbortedRead = "aborted read" // a record of a transaction that did not commit was read
	Torn        = "torn"         // only a part of a transaction counts: of its records, or of its records and offsets
)

// Place is an offset in a partition.
type Place struct {
	Partition string
	Offset    int64
}

// Transaction is one step of a pipeline: it writes records for some inputs, and moves its group past these.
type Transaction struct {
	Name    string
	Outcome Outcome // OK = committed; Rejected = aborted, or its producer never asked to commit
	Inputs  []Place
	Writes  map[string]string // the partition of each value; no two transactions have the same value
}

// Progress is a linearizable read of the group's offset in a partition of the input.
type Progress struct {
	Place          // the next offset to process; 0 if there is none
	After []string // transactions that were known to be committed when the read began
}

// Pipeline is the history of a program that processes each input exactly once. Inputs have all offsets from 0 on.
type Pipeline struct {
	Transactions []Transaction
	// Reads has what each reader of committed records got from each partition. All have read to the end, after the last
	// transaction had ended.
	Reads    map[string]map[string][]Record
	Progress []Progress
	Final    map[string]int64 // the group's offsets after the last transaction had ended, as in Progress
}

// CheckPipeline finds aborted reads, lost writes, torn transactions and duplicates. A transaction with an unknown
// outcome counts as committed if anybody has read a record of it.
func CheckPipeline(h *Pipeline) []Violation {
	c := pipelineCheck{writer: map[string]*Transaction{}, at: map[string]int64{}, committed: map[string]*Transaction{}}
	for i := range h.Transactions {
		t := &h.Transactions[i]
		for value := range t.Writes {
			c.writer[value] = t
		}
		if t.Outcome == OK {
			c.committed[t.Name] = t
		}
	}

	readers := slices.Sorted(maps.Keys(h.Reads))
	read := map[string]map[string]bool{}
	for _, reader := range readers {
		read[reader] = c.records(reader, h.Reads[reader])
	}

	var committed []*Transaction
	for i := range h.Transactions {
		if t := c.committed[h.Transactions[i].Name]; t != nil {
			committed = append(committed, t)
			for _, reader := range readers {
				c.whole(t, reader, read[reader])
			}
		}
	}

	c.inputs(committed, h.Final)
	c.progress(committed, h)
	return c.violations
}

type pipelineCheck struct {
	writer     map[string]*Transaction // by value
	at         map[string]int64        // where a value was first read
	committed  map[string]*Transaction // by name
	violations []Violation
}

func (c *pipelineCheck) violation(kind string, at Place, format string, args ...any) {
	c.violations = append(c.violations, Violation{kind, at.Partition, at.Offset, fmt.Sprintf(format, args...)})
}

// records checks each record that a reader got, and returns their values.
func (c *pipelineCheck) records(reader string, partitions map[string][]Record) map[string]bool {
	read := map[string]bool{}
	for _, partition := range slices.Sorted(maps.Keys(partitions)) {
		last := int64(-1)
		for _, r := range partitions[partition] {
			t := c.writer[r.Value]
			at := Place{partition, r.Offset}
			first, known := c.at[r.Value]
			switch {
			case t == nil || t.Writes[r.Value] != partition:
				c.violation(Wrong, at, "%s read %q, which nobody wrote there", reader, r.Value)
				continue
			case t.Outcome == Rejected:
				c.violation(AbortedRead, at, "%s read %q of %s", reader, r.Value, t.Name)
				continue
			case read[r.Value]:
				c.violation(Doubled, at, "%s read %q twice", reader, r.Value)
			case r.Offset <= last:
				c.violation(Reordered, at, "%s read %q after offset %d", reader, r.Value, last)
			case known && first != r.Offset:
				c.violation(Diverged, at, "%s read %q, which another reader found at offset %d", reader, r.Value, first)
			}

			if !known {
				c.at[r.Value] = r.Offset
			}
			read[r.Value] = true
			c.committed[t.Name] = t
			last = r.Offset
		}
	}

	return read
}

// whole checks that a reader got all records of a committed transaction.
func (c *pipelineCheck) whole(t *Transaction, reader string, read map[string]bool) {
	missing := slices.DeleteFunc(slices.Sorted(maps.Keys(t.Writes)), func(value string) bool { return read[value] })
	if len(missing) == 0 {
		return
	}
	kind := Torn
	if len(missing) == len(t.Writes) {
		kind = Lost
	}
	c.violation(kind, Place{t.Writes[missing[0]], -1}, "%s misses %d of the %d records of %s (%s), such as %q", reader,
		len(missing), len(t.Writes), t.Name, t.Outcome, missing[0])
}

// inputs checks that exactly the inputs below the final offsets were processed, each once.
func (c *pipelineCheck) inputs(committed []*Transaction, final map[string]int64) {
	by := map[Place]*Transaction{}
	for _, t := range committed {
		for _, in := range t.Inputs {
			if other := by[in]; other != nil {
				c.violation(Doubled, in, "%s and %s have both committed this input", other.Name, t.Name)
			} else if in.Offset >= final[in.Partition] {
				c.violation(Torn, in, "%s has committed this input, but the group ends at %d", t.Name, final[in.Partition])
			}
			by[in] = t
		}
	}

	for _, partition := range slices.Sorted(maps.Keys(final)) {
		for offset := range final[partition] {
			if in := (Place{partition, offset}); by[in] == nil {
				c.violation(Lost, in, "the group is past this input, but no committed transaction has it")
			}
		}
	}
}

// progress checks that the group only had offsets of committed transactions, and had them once these were committed.
func (c *pipelineCheck) progress(committed []*Transaction, h *Pipeline) {
	sent := map[Place]bool{}
	for _, t := range committed {
		for partition, offset := range t.offsets() {
			sent[Place{partition, offset}] = true
		}
	}

	all := slices.Clone(h.Progress)
	for _, partition := range slices.Sorted(maps.Keys(h.Final)) {
		all = append(all, Progress{Place: Place{partition, h.Final[partition]}})
	}

	for _, p := range all {
		if p.Offset > 0 && !sent[p.Place] {
			c.violation(Torn, p.Place, "the group had this offset, which is that of no committed transaction")
		}
		for _, name := range p.After {
			if want := c.committed[name].offsets()[p.Partition]; p.Offset < want {
				c.violation(Torn, p.Place, "the group had this offset after %s had committed %d", name, want)
			}
		}
	}
}

// offsets returns where the transaction moves its group, by partition.
func (t *Transaction) offsets() map[string]int64 {
	next := map[string]int64{}
	for _, in := range t.Inputs {
		next[in.Partition] = max(next[in.Partition], in.Offset+1)
	}
	return next
}
