package state_test

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// plainPublish has one record for each partition. Its memo is their number.
func plainPublish(principal string, key, digest byte, parts ...topic.PartitionID) []byte {
	records, info := blob(1, "body")
	c := producerstate.PlainPublish{Key: [16]byte{key}, Digest: [16]byte{digest}, Memo: uint64(len(parts)),
		Publish: producerstate.Publish{Principal: principal}}
	for _, id := range parts {
		c.Publish.Batches = append(c.Publish.Batches, producerstate.PublishBatch{Partition: id, Info: info, Records: records})
	}
	return state.AppendPlainPublish(nil, &c)
}

// TestIdempotencyKeys restores the machine from its checkpoint after every step.
func TestIdempotencyKeys(t *testing.T) {
	limits := apply.Limits{IdempotentBatches: 3, Producers: 1}
	l := newLog(t, limits)
	a, ttl := l.create("a", 1)[0], producerstate.IdempotencyTTL.Milliseconds()
	type offsets = []topic.Offset
	for _, c := range []struct {
		name    string
		afterMs int64
		cmd     []byte
		status  apply.Status
		offsets offsets
	}{
		{"a producer", 0, publish(a, "p", 9, 0, 0, 1), apply.StatusOK, offsets{0}},
		{"no key", 0, plainPublish("p", 0, 0, a), apply.StatusOK, offsets{1}},
		{"no key again", 0, plainPublish("p", 0, 0, a), apply.StatusOK, offsets{2}},
		{"all or none", 0, plainPublish("p", 1, 9, a, 99), apply.StatusNotFound, nil},
		{"a failure uses no key", 0, plainPublish("p", 1, 1, a, a), apply.StatusOK, offsets{3, 4}},
		{"a repeat with other batches", 0, plainPublish("p", 1, 1, a), apply.StatusDuplicate, offsets{3, 4}},
		{"another request", 0, plainPublish("p", 1, 2, a, a), apply.StatusConflict, nil},
		{"up to the limit", 0, plainPublish("p", 2, 1, a), apply.StatusOK, offsets{5}},
		{"beyond it", 0, plainPublish("p", 3, 1, a), apply.StatusLimit, nil},
		{"no key has no limit", 0, plainPublish("p", 0, 0, a), apply.StatusOK, offsets{6}},
		{"another identity", 0, plainPublish("q", 1, 1, a), apply.StatusOK, offsets{7}},
		{"the producer is remembered", 0, publish(a, "p", 9, 0, 0, 1), apply.StatusDuplicate, offsets{0}},
		{"the cluster was stopped", 0, state.Encode(&state.AdvanceTime{ToMs: l.at + 5*ttl}), 0, nil},
		{"the last moment", 6 * ttl, plainPublish("p", 1, 1, a, a), apply.StatusDuplicate, offsets{3, 4}},
		{"expired", 1, plainPublish("p", 1, 2, a, a, a), apply.StatusOK, offsets{8, 9, 10}},
	} {
		l.at += c.afterMs
		r := l.apply(c.cmd)[0]
		if r.Status != c.status || !slices.Equal(offsetsOf(r), c.offsets) || r.Status != 0 && len(l.e.Appends) > 0 {
			t.Fatalf("%s: %+v", c.name, r)
		}

		restored, err := state.Restore(limits, from(encoded(l.m.Checkpoint())))
		if err != nil || restored.Digest() != l.m.Digest() {
			t.Fatalf("%s: the restored machine differs: %v", c.name, err)
		}

		l.m = state.New(limits)
		l.m.Adopt(restored)
	}
}

func TestPlainPublishIsReadStrictly(t *testing.T) {
	cmd := plainPublish("p", 1, 2, 3, 4)
	if again, err := state.Recode(cmd); err != nil || !bytes.Equal(again, cmd) || !state.IsPublish(cmd) {
		t.Errorf("%x became %x, %v", cmd, again, err)
	}
	for n := range len(cmd) {
		if err := state.Check(cmd[:n]); !errors.Is(err, state.ErrMalformed) {
			t.Errorf("the first %d bytes: %v", n, err)
		}
	}
}
