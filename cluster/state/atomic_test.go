package state_test

import (
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// atomicOf is an atomic publish of one record per partition; expect may be shorter.
func atomicOf(producer byte, sequence uint64, parts []topic.PartitionID, expect ...topic.Offset) []byte {
	records, info := blob(1, "body")
	c := producerstate.Publish{Atomic: true, Producer: [16]byte{producer}, Principal: "p", SPKI: [32]byte{7},
		PolicyVersion: 3}
	for i, id := range parts {
		p := producerstate.PublishBatch{Partition: id, Sequence: sequence, Info: info, Records: records}
		if i < len(expect) {
			p.Expects, p.Expect = true, expect[i]
		}
		c.Batches = append(c.Batches, p)
	}
	return state.AppendPublish(nil, &c)
}

func offsetsOf(r apply.Result) (offsets []topic.Offset) {
	for _, b := range r.Batches {
		offsets = append(offsets, b.Offset)
	}
	return offsets
}

// TestAtomic: all parts are stored by one entry, or none; a repeat gets the first answer; an offset that is expected
// must be the next one.
func TestAtomic(t *testing.T) {
	l := newLog(t, apply.Limits{})
	a, b := l.create("a", 1)[0], l.create("b", 2)[1]
	l.apply(publish(a, "p", 9, 0, 0, 5))
	both := []topic.PartitionID{a, b}
	for _, c := range []struct {
		name    string
		cmd     []byte
		status  apply.Status
		offsets []topic.Offset
		text    string
	}{
		{"new", atomicOf(1, 0, both), apply.StatusOK, []topic.Offset{5, 0}, ""},
		{"again", atomicOf(1, 0, both), apply.StatusDuplicate, []topic.Offset{5, 0}, ""},
		{"again, with offsets that were", atomicOf(1, 0, both, 5, 0), apply.StatusDuplicate, []topic.Offset{5, 0}, ""},
		{"half of it is new", atomicOf(1, 0, []topic.PartitionID{a, b - 1}), apply.StatusSequence, nil, "1 of 2 batches"},
		{"a gap in one part", atomicOf(1, 2, both), apply.StatusSequence, nil, "neither the next"},
		{"where both go on", atomicOf(1, 1, both, 6, 1), apply.StatusOK, []topic.Offset{6, 1}, ""},
		{"behind the end", atomicOf(1, 2, both, 7, 3), apply.StatusConflict, nil,
			"partition 1 of topic b continues at offset 2, not at 3"},
		{"before the end", atomicOf(1, 2, both, 6), apply.StatusConflict, nil, "continues at offset 7, not at 6"},
		{"the refusals used no number", atomicOf(1, 2, both, 7, 2), apply.StatusOK, []topic.Offset{7, 2}, ""},
		{"a partition twice", atomicOf(2, 0, []topic.PartitionID{a, a}), apply.StatusInvalid, nil, "two batches"},
		{"a partition that is not there", atomicOf(2, 0, []topic.PartitionID{a, 99}), apply.StatusNotFound, nil, ""},
	} {
		r := l.apply(c.cmd)[0]
		if r.Status != c.status || !slices.Equal(offsetsOf(r), c.offsets) || !strings.Contains(r.Text, c.text) {
			t.Errorf("%s: %+v", c.name, r)
		}
		if stored := len(l.e.Appends); stored != 0 && c.status != apply.StatusOK || stored != 2 &&
			c.status == apply.StatusOK {
			t.Errorf("%s: %d batches stored", c.name, stored)
		}
	}

	if r := l.apply(atomicOf(1, 3, both, 7, 3))[0]; r.Status != apply.StatusConflict || r.FailedBatch != 0 ||
		r.Offset != 8 {
		t.Errorf("the first part is behind: %+v", r)
	}
	if r := l.apply(atomicOf(1, 3, both, 8, 4))[0]; r.Status != apply.StatusConflict || r.FailedBatch != 1 ||
		r.Offset != 3 {
		t.Errorf("the second part is behind: %+v", r)
	}
}

// TestOverhead: the promised upper bound holds for the largest values.
func TestOverhead(t *testing.T) {
	most := producerstate.PublishBatch{Epoch: 1<<64 - 1, Acked: 1<<64 - 1, Expects: true, Expect: 1<<63 - 1,
		Partition: 1<<64 - 1, Incarnation: 1<<64 - 1, Sequence: 1<<64 - 1,
		Info: batch.Info{Count: 1<<32 - 1, Flags: 255, MinTTLMs: 1<<64 - 1}, Records: make([]byte, 70_000)}
	c := producerstate.Publish{Atomic: true, Principal: strings.Repeat("x", 2_048), PolicyVersion: 1<<64 - 1}
	for range protocol.AtomicBatchesMax {
		c.Batches = append(c.Batches, most)
	}

	over := len(state.AppendPublish(nil,
		&c)) - len(c.Principal) - len(c.Batches)*(len(most.Records)+state.BatchOverheadBytes)
	if over > state.PublishOverheadBytes {
		t.Errorf("%d bytes of overhead, promised are %d", over, state.PublishOverheadBytes)
	}
}

// publishAtomic sends a batch to some partitions of a topic, or to each twice.
func (r *modelRun) publishAtomic(rt *rapid.T) {
	t := r.model.topics[r.name(rt)]
	if t == nil {
		rt.Skip("no topic")
	}

	r.tick(rt)
	who := modelWho{"x", rapid.ByteRange(4, 5).Draw(rt, "producer")}
	parts := t.parts[:rapid.IntRange(1, len(t.parts)).Draw(rt, "parts")]
	for _, p := range parts { // mostly one that continues or repeats itself
		if n := len(p.batches); n > 0 && p.batches[n-1].who.principal == "x" &&
			rapid.IntRange(0, 9).Draw(rt, "again") > 0 {
			who = p.batches[n-1].who
		}
	}

	c := producerstate.Publish{Atomic: true, Producer: [16]byte{who.id}, Principal: who.principal}
	fresh := rapid.IntRange(1, 2).Draw(rt, "count")
	back := rapid.SampledFrom([]int{0, 0, 1, 1, 2}).Draw(rt, "back")
	for _, p := range parts {
		seq, count := uint64(0), fresh
		own := slices.DeleteFunc(slices.Clone(p.batches),
			func(b modelBatch) bool { return b.who != who || b.epoch != 0 || b.forgotten })
		if n := len(own); n > 0 {
			seq = own[n-1].seq + uint64(own[n-1].count)
			if back > 0 {
				seq, count = own[max(0, n-back)].seq, int(own[max(0, n-back)].count)
			}
		}

		records, info := blob(count, "b")
		part := producerstate.PublishBatch{Partition: p.id, Sequence: seq, Info: info, Records: records}
		if rapid.IntRange(0, 2).Draw(rt, "expects") == 0 {
			part.Expects = true
			part.Expect = p.next + topic.Offset(rapid.SampledFrom([]int{0, 0, 0, 1}).Draw(rt, "off"))
		}
		c.Batches = append(c.Batches, part)
	}

	res := r.apply(state.AppendPublish(nil, &c))[0]
	status, offsets := r.model.atomic(parts, who, &c, r.now)
	if res.Status != status || !slices.Equal(offsetsOf(res), offsets) {
		rt.Fatalf("atomic publish: %+v, model %v %v", res, status, offsets)
	}
	if stored := len(r.e.Appends); status == apply.StatusOK && stored != len(parts) || status != apply.StatusOK &&
		stored != 0 {
		rt.Fatalf("%v: %d of %d parts stored", status, stored, len(parts))
	}
	r.atomic[status]++
}

// atomic decides on every part, and then does all or nothing.
func (m *model) atomic(parts []*modelPart, who modelWho, c *producerstate.Publish,
	ms int64) (status apply.Status, offsets []topic.Offset) {
	for i, p := range parts {
		switch s, b := m.decideBatch(p, who, 0, c.Batches[i].Sequence, c.Batches[i].Info.Count); s {
		case apply.StatusOK:
		case apply.StatusDuplicate:
			offsets = append(offsets, b.offset)
		default:
			return s, nil
		}
	}

	switch len(offsets) {
	case 0:
	case len(parts):
		m.touch(who, ms)
		return apply.StatusDuplicate, offsets
	default:
		return apply.StatusSequence, nil
	}

	for i, p := range parts {
		if b := &c.Batches[i]; b.Expects && b.Expect != p.next {
			return apply.StatusConflict, nil
		}
	}

	for i, p := range parts {
		offsets = append(offsets, m.append(p, who, 0, c.Batches[i].Sequence, c.Batches[i].Info.Count, ms).offset)
	}
	return apply.StatusOK, offsets
}
