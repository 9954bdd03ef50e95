package state_test

import (
	"bytes"
	"errors"
	"math"
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// produce has two parts of n records.
func produce(id topic.PartitionID, oldest bool, sequence uint64, n int) []byte {
	records, info := blob(n, "")
	return state.AppendProduce(nil, &producerstate.Produce{Oldest: oldest, Publish: producerstate.Publish{Principal: "p",
		Producer: [16]byte{7},
		Batches: slices.Repeat([]producerstate.PublishBatch{{Partition: id, Sequence: sequence, Info: info,
			Records: records}}, 2)}})
}

// TestProduce restores the machine from its checkpoint after every step.
func TestProduce(t *testing.T) {
	l := newLog(t, apply.Limits{})
	a := l.create("a", 1)[0]
	for _, c := range []struct {
		name   string
		cmd    []byte
		status apply.Status
		offset topic.Offset
	}{
		{"no partition", produce(a+1, true, 0, 1), apply.StatusNotFound, 0},
		{"another producer", publish(a, "p", 9, 0, 0, 1), apply.StatusOK, 0},
		{"behind a batch that may come", produce(a, false, 5, 1), apply.StatusSequence, 0},
		{"anywhere", produce(a, true, math.MaxInt32, 1), apply.StatusOK, 1},
		{"wrapped, more than a stored batch holds", produce(a, false, 1, 33_000), apply.StatusOK, 3},
		{"a repeat from before the wrap", produce(a, true, math.MaxInt32, 1), apply.StatusDuplicate, 1},
		{"a repeat with another count", produce(a, true, 1, 1), apply.StatusSequence, 0},
		{"a gap", produce(a, true, 66_002, 1), apply.StatusSequence, 0},
		{"the next", produce(a, true, 66_001, 1), apply.StatusOK, 66_003},
	} {
		if r := l.apply(c.cmd)[0]; r.Status != c.status || r.Offset != c.offset || r.Status != 0 && len(l.e.Appends) > 0 {
			t.Fatalf("%s: %+v", c.name, r)
		}
		restored, err := state.Restore(apply.Limits{}, from(encoded(l.m.Checkpoint())))
		if err != nil || restored.Digest() != l.m.Digest() {
			t.Fatalf("%s: the restored machine differs: %v", c.name, err)
		}
		l.m.Adopt(restored)
	}
}

func TestProduceIsReadStrictly(t *testing.T) {
	cmd := produce(1, true, 2, 3)
	if again, err := state.Recode(cmd); err != nil || !bytes.Equal(again, cmd) || !state.IsPublish(cmd) {
		t.Errorf("%x became %x, %v", cmd, again, err)
	}
	for n := range len(cmd) {
		if err := state.Check(cmd[:n]); !errors.Is(err, state.ErrMalformed) {
			t.Errorf("the first %d bytes: %v", n, err)
		}
	}
}
