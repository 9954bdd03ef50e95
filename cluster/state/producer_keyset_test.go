package state_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const packedKeysVersion = format.ClusterVersion(feature.PackedKeys)

// numberedPublish returns a publish of one record, whose idempotency key and digest are a number.
func numberedPublish(principal string, number int, to topic.PartitionID) *producerstate.PlainPublish {
	records, info := blob(1, "body")
	c := &producerstate.PlainPublish{Memo: 1<<32 | 0xc0ffee00, Publish: producerstate.Publish{Principal: principal,
		Batches: []producerstate.PublishBatch{{Partition: to, Info: info, Records: records}}}}
	binary.BigEndian.PutUint64(c.Key[8:], uint64(number)+1)
	c.Digest = c.Key
	return c
}

// TestKeysMatchAModel publishes across an upgrade and many expiries. A second machine is restored from time to time,
// and must keep the same digest.
func TestKeysMatchAModel(t *testing.T) {
	suite.Need(t, suite.Check)
	const steps = 40_000
	type use struct {
		timeMs  int64
		memo    uint64
		offsets []topic.Offset
	}

	l := newLog(t, apply.Limits{})
	restored := newLog(t, apply.Limits{})
	both := func(cmd []byte) apply.Result {
		restored.at = l.at
		restored.apply(cmd)
		return l.apply(cmd)[0]
	}
	both(state.Encode(&state.FinalizeUpgrade{Version: packedKeysVersion - 1}))
	partition := l.create("a", 1)[0]
	restored.create("a", 1)

	random := rand.New(rand.NewPCG(1, 2))
	model := map[string]use{}
	var earlier *state.Checkpoint
	var earlierChunks [][]byte

	for step := range steps {
		l.at += random.Int64N(200)
		switch step {
		case steps / 4:
			both(state.Encode(&state.FinalizeUpgrade{Version: packedKeysVersion}))
		case steps / 2:
			l.at += producerstate.IdempotencyTTL.Milliseconds()
		}

		c := numberedPublish(fmt.Sprint("p", random.IntN(300)), random.IntN(40), partition)
		c.Memo = random.Uint64() >> random.IntN(64)
		c.UntracedDigest[0] = c.Key[15] % 2
		if random.IntN(100) == 0 {
			c.Publish.Batches = slices.Repeat(c.Publish.Batches, 1+random.IntN(200))
		}
		got := both(state.AppendPlainPublish(nil, c))

		name := fmt.Sprint(c.Publish.Principal, c.Key)
		want, isKnown := model[name]
		wantStatus := apply.StatusDuplicate
		if !isKnown || l.at-want.timeMs > producerstate.IdempotencyTTL.Milliseconds() {
			want = use{l.at, c.Memo, offsetsOf(got)}
			wantStatus = apply.StatusOK
			model[name] = want
		}
		if got.Status != wantStatus || got.TimeMs != want.timeMs || got.Memo != want.memo ||
			!slices.Equal(offsetsOf(got), want.offsets) {
			t.Fatalf("step %d: got %+v, want %v with %+v", step, got, wantStatus, want)
		}

		if step%1500 != 0 {
			continue
		}
		if restored.m.Digest() != l.m.Digest() {
			t.Fatalf("step %d: the restored machine has diverged", step)
		}
		if earlier != nil && !slices.EqualFunc(encoded(earlier), earlierChunks, slices.Equal) {
			t.Fatalf("step %d: later commands have changed a checkpoint", step)
		}

		earlier = l.m.Checkpoint()
		earlierChunks = encoded(earlier)
		restored.m = mustRestore(t, earlierChunks)
	}
}

func mustRestore(tb testing.TB, chunks [][]byte) *state.Machine {
	tb.Helper()
	m, err := state.Restore(apply.Limits{}, from(chunks))
	if err != nil {
		tb.Fatal(err)
	}
	return m
}

// TestCorruptKeyPagesAreRefusedOrStable changes each byte of a page. Segments have checksums, so a changed key need not
// be noticed. But the result must be a valid state.
func TestCorruptKeyPagesAreRefusedOrStable(t *testing.T) {
	l := newLog(t, apply.Limits{})
	l.apply(state.Encode(&state.FinalizeUpgrade{Version: packedKeysVersion}))
	partition := l.create("a", 1)[0]
	for number := range 2 {
		l.apply(state.AppendPlainPublish(nil, numberedPublish("p", number, partition)))
	}

	chunks := encoded(l.m.Checkpoint())
	pages := chunks[slices.IndexFunc(chunks, func(c []byte) bool { return checkpoint.Kind(c[1]) == checkpoint.KeyPages })]
	refused := 0
	for i := 2; i < len(pages); i++ {
		for _, mask := range []byte{0x03, 0x80} {
			pages[i] ^= mask
			m, err := state.Restore(apply.Limits{}, from(chunks))
			pages[i] ^= mask

			if errors.Is(err, checkpoint.ErrDamaged) {
				refused++
			} else if err != nil || mustRestore(t, encoded(m.Checkpoint())).Digest() != m.Digest() {
				t.Errorf("byte %d with mask %#x: the state is not stable: %v", i, mask, err)
			}
		}
	}

	if refused == 0 {
		t.Error("no change was refused")
	}
}

// publishKeys applies 2,000 publishes a second of one identity with 1 GiB of memory, each with a new key. It returns
// how many were stored before the first refusal.
func publishKeys(l *log, version format.ClusterVersion, duration time.Duration) (stored int) {
	l.apply(state.Encode(&state.FinalizeUpgrade{Version: version}),
		state.Encode(&memberstate.SetMemory{Node: "n1", Bytes: 1 << 30}))
	partition := l.create("a", 1)[0]

	commands := make([][]byte, 20)
	for end := l.at + duration.Milliseconds(); l.at < end; l.at += 10 {
		for i := range commands {
			commands[i] = state.AppendPlainPublish(commands[i][:0], numberedPublish("p", stored+i, partition))
		}

		for _, r := range l.apply(commands...) {
			if r.Status != apply.StatusOK {
				return stored
			}
			stored++
		}
	}
	return stored
}

func TestOneIdentityUsesTwoThousandKeysASecond(t *testing.T) {
	suite.Need(t, suite.Full)
	for version, want := range map[format.ClusterVersion]int{
		packedKeysVersion - 1: 62_500,
		packedKeysVersion:     2_000 * 11 * 60,
	} {
		if got := publishKeys(newLog(t, apply.Limits{}), version, 11*time.Minute); got != want {
			t.Errorf("cluster version %d stored %d records, want %d", version, got, want)
		}
	}
}

// BenchmarkIdempotencyKeys reports what the keys of ten minutes cost in memory, in a checkpoint, and at a restart.
func BenchmarkIdempotencyKeys(b *testing.B) {
	heapBytes := func() float64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return float64(stats.HeapAlloc)
	}

	l := newLog(b, apply.Limits{})
	before := heapBytes()
	keys := float64(publishKeys(l, packedKeysVersion, 11*time.Minute)) * 10 / 11
	memoryBytes := heapBytes() - before
	chunks := encoded(l.m.Checkpoint())

	b.Run("checkpoint", func(b *testing.B) {
		size := 0
		for b.Loop() {
			size = 0
			for chunk := range l.m.Checkpoint().Chunks() {
				size += len(chunk)
			}
		}
		b.ReportMetric(keys, "keys")
		b.ReportMetric(memoryBytes/keys, "memory-B/key")
		b.ReportMetric(float64(size)/keys, "checkpoint-B/key")
	})

	b.Run("restore", func(b *testing.B) {
		for b.Loop() {
			mustRestore(b, chunks)
		}
	})
}
