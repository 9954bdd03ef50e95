package state_test

import (
	"bytes"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// encoded copies the chunks of a checkpoint.
func encoded(c *state.Checkpoint) (list [][]byte) {
	for chunk := range c.Chunks() {
		list = append(list, bytes.Clone(chunk))
	}
	return list
}

func from(list [][]byte) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		for _, c := range list {
			if !yield(c, nil) {
				return
			}
		}
	}
}

// TestCheckpoint: a machine that was restored gives the same answers as the original. A checkpoint that is encoded
// late, while entries are applied, is the same as one encoded at once.
func TestCheckpoint(t *testing.T) {
	for seed := range uint64(suite.Pick(4, 12, 400)) {
		r := newRandomLog(seed)
		m := state.New(crowded)
		run := func(i uint64, e *apply.Effects, on ...*state.Machine) {
			entry := r.entry(m.View())
			for _, m := range append(on, m) {
				e.Reset()
				if err := m.Apply(i, entry, e); err != nil {
					t.Fatal(err)
				}
			}
		}

		var e apply.Effects
		at := 1 + r.Uint64N(1500)
		for i := range at {
			run(i+1, &e)
		}

		digest := m.Digest()
		c := m.Checkpoint()
		now := encoded(c)
		restored, err := state.Restore(crowded, from(now))
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		if restored.Digest() != digest || c.Index() != at || c.Segment() != m.View().Segment() {
			t.Fatalf("seed %d: restored another state than that of entry %d", seed, at)
		}

		if !slices.EqualFunc(now, encoded(restored.Checkpoint()), bytes.Equal) {
			t.Fatalf("seed %d: equal states have other chunks", seed)
		}

		var late [][]byte
		var encoding sync.WaitGroup
		encoding.Go(func() { late = encoded(c) })
		for i := range uint64(500) {
			var other apply.Effects
			entry := r.entry(m.View())
			e.Reset()
			if err := errors.Join(m.Apply(at+1+i, entry, &e), restored.Apply(at+1+i, entry, &other)); err != nil {
				t.Fatal(err)
			}
			if a, b := trace(&e), trace(&other); a != b {
				t.Fatalf("seed %d, entry %d:\n%s\n%s", seed, at+1+i, a, b)
			}
		}

		encoding.Wait()
		if !slices.EqualFunc(now, late, bytes.Equal) || !slices.EqualFunc(now, encoded(c), bytes.Equal) {
			t.Fatalf("seed %d: the checkpoint changed with the machine", seed)
		}
		if m.Digest() != restored.Digest() {
			t.Fatalf("seed %d: the states went apart", seed)
		}

		checkDeadPartitions(t, m.View())
		checkDeadPartitions(t, restored.View())
		checkOriginalPartitions(t, m)
	}
}

// checkOriginalPartitions compares the index that a machine has kept with the one that Restore builds from all cursors.
func checkOriginalPartitions(t *testing.T, m *state.Machine) {
	restored, err := state.Restore(crowded, from(encoded(m.Checkpoint())))
	if err != nil {
		t.Fatal(err)
	}

	for g := range m.View().Groups("") {
		want := slices.Collect(restored.View().OriginalPartitions(g.ID))
		if got := slices.Collect(m.View().OriginalPartitions(g.ID)); !slices.Equal(got, want) {
			t.Fatalf("group %s lists dead letters in the partitions %v; want %v", g.Name, got, want)
		}
	}
}

// checkDeadPartitions compares the index, which no checkpoint stores, with a search through all cursors.
func checkDeadPartitions(t interface{ Fatalf(string, ...any) }, view *state.View) {
	for g := range view.Groups("") {
		var want []topic.PartitionID
		view.Topics("", func(one *topicstate.Topic) bool {
			for _, id := range one.Partitions {
				if c, _ := view.Cursor(g.ID, id); c.Dead > 0 || c.ParkedCount() > 0 {
					want = append(want, id)
				}
			}
			return true
		})

		slices.Sort(want)
		if got := slices.Collect(view.DeadPartitions(g.ID)); !slices.Equal(got, want) {
			t.Fatalf("group %s has dead records in the partitions %v; want %v", g.Name, got, want)
		}
	}
}

// TestCheckpointKeepsRetiredDisks: the latest retired disks stay refused, even if they have the longest names.
func TestCheckpointKeepsRetiredDisks(t *testing.T) {
	m := state.New(crowded)
	disk := func(i int) string { return string(bytes.Repeat([]byte{'a' + byte(i)}, topic.NodeBytesMax)) }
	entry := state.AppendEntryHeader(nil, 1)
	for i := range 10 {
		entry = state.AppendCommand(entry, state.Encode(&memberstate.ReplaceMember{Node: "n1", Disk: disk(i)}))
	}

	if err := m.Apply(1, entry, &apply.Effects{}); err != nil {
		t.Fatal(err)
	}

	restored, err := state.Restore(crowded, from(encoded(m.Checkpoint())))
	if err != nil {
		t.Fatal(err)
	}

	n1, _ := restored.View().Member("n1")
	for i := range 10 {
		if want := i > 0 && i < 9; n1.Retired(disk(i)) != want {
			t.Errorf("disk %d: retired is not %v", i, want)
		}
	}
}

// TestRestoreForgetsTheNodes, whatever else the state has. A checkpoint of the old cluster does not change.
func TestRestoreForgetsTheNodes(t *testing.T) {
	r := newRandomLog(7)
	m := state.New(crowded)
	var e apply.Effects
	for i := range uint64(800) {
		e.Reset()
		if err := m.Apply(i+1, r.entry(m.View()), &e); err != nil {
			t.Fatal(err)
		}
	}

	extra := state.AppendEntryHeader(nil, m.View().TimeMs())
	extra = state.AppendCommand(extra, state.Encode(&state.Init{ClusterID: "old"}))
	extra = state.AppendCommand(extra,
		state.Encode(&memberstate.SetMember{Member: memberstate.Member{Node: "n1", Disk: "d1"}}))
	extra = state.AppendCommand(extra, state.Encode(&memberstate.RemoveMember{Node: "n9"}))
	extra = state.AppendCommand(extra,
		state.Encode(&memberstate.SetEncryptionKey{Node: "n1", Key: memberstate.EncryptionKey{1}}))
	number := m.View().TicketNumber() + 1

	for ; number <= m.View().TicketNumber()+2; number++ { // whether or not the removal took a number
		extra = state.AppendCommand(extra,
			state.Encode(
				&memberstate.SetTicketKey{Number: number,
					Copies: []memberstate.TicketCopy{{Node: "n1", To: memberstate.EncryptionKey{1}, Ciphertext: []byte("s")}}}))
	}

	if err := m.Apply(801, extra, &e); err != nil || len(m.View().Members()) < 2 || len(m.View().TicketKeys()) == 0 {
		t.Fatal(err, m.View().Members(), m.View().TicketKeys())
	}

	old := m.View().ClusterID()
	c := m.Checkpoint()
	before := encoded(c)
	if err := m.Apply(802, entryOf(state.Encode(&state.Recover{From: old, Cluster: "new"})), &e); err != nil {
		t.Fatal(err)
	}

	other, err := state.Restore(crowded, from(encoded(m.Checkpoint())))
	if err != nil {
		t.Fatal(err)
	}
	if v := other.View(); v.ClusterID() != "new" || len(v.Members()) != 0 || v.TicketNumber() != 0 ||
		len(v.TicketKeys()) != 0 {
		t.Errorf("cluster %q with nodes %v and ticket keys %v", v.ClusterID(), v.Members(), v.TicketKeys())
	}
	if !slices.EqualFunc(encoded(c), before, bytes.Equal) {
		t.Error("the checkpoint itself changed")
	}
}

// TestRotateOnce: an entry ends one segment, however many commands ask.
func TestRotateOnce(t *testing.T) {
	m := state.New(apply.Limits{})
	var e apply.Effects
	rotate := func(n uint64) []byte { return state.Encode(&state.RotateSegment{Segment: n}) }
	if err := m.Apply(1, entryOf(rotate(1), rotate(1), rotate(2), rotate(7)), &e); err != nil {
		t.Fatal(err)
	}

	for i, want := range []apply.Status{apply.StatusOK, apply.StatusOK, apply.StatusConflict, apply.StatusConflict} {
		if e.Results[i].Status != want {
			t.Errorf("command %d: %+v, want %v", i, e.Results[i], want)
		}
	}

	if got := m.View().Segment(); got != 2 || !e.SegmentRotated {
		t.Errorf("segment %d, rotated %t", got, e.SegmentRotated)
	}

	e.Reset()
	if err := m.Apply(2, entryOf(rotate(2)), &e); err != nil || m.View().Segment() != 3 {
		t.Errorf("segment %d, %v", m.View().Segment(), err)
	}
}

// someCheckpoint is a checkpoint with every kind of item.
func someCheckpoint(t testing.TB) [][]byte {
	r := newRandomLog(9)
	m := state.New(crowded)
	var e apply.Effects
	for i := range uint64(700) {
		if err := m.Apply(i+1, r.entry(m.View()), &e); err != nil {
			t.Fatal(err)
		}
	}
	return encoded(m.Checkpoint())
}

// TestRestoreRefuses: chunks that are missing, repeated, swapped or truncated, and every flipped byte that makes
// another state, are errors that name the chunk.
func TestRestoreRefuses(t *testing.T) {
	suite.Need(t, suite.Check)
	good := someCheckpoint(t)
	refused := func(name string, list [][]byte) {
		t.Helper()
		_, err := state.Restore(crowded, from(list))
		if !errors.Is(err, checkpoint.ErrDamaged) && !errors.Is(err, state.ErrVersion) &&
			!errors.Is(err, state.ErrMalformed) {
			t.Errorf("%s: %v", name, err)
		}
	}

	refused("nothing", nil)
	for i := range good {
		refused(fmt.Sprintf("without chunk %d", i), slices.Delete(slices.Clone(good), i, i+1))
		refused(fmt.Sprintf("chunk %d twice", i), slices.Insert(slices.Clone(good), i, good[i]))
		for n := range good[i] {
			cut := slices.Clone(good)
			cut[i] = cut[i][:n]
			refused(fmt.Sprintf("chunk %d cut at %d", i, n), cut)
		}

		if i > 0 {
			turned := slices.Clone(good)
			turned[i], turned[i-1] = turned[i-1], turned[i]
			refused(fmt.Sprintf("chunks %d and %d exchanged", i-1, i), turned)
		}
	}

	newer := slices.Clone(good)
	newer[0] = bytes.Clone(newer[0])
	newer[0][0] = format.Checkpoint.Newest() + 1
	if _, err := state.Restore(crowded, from(newer)); !errors.Is(err, state.ErrVersion) {
		t.Errorf("a newer version: %v", err)
	}

	failed := errors.New("the disk says no")
	flipped := func(yield func([]byte, error) bool) { _ = yield(newer[0], nil) && yield(nil, failed) }
	if _, err := state.Restore(crowded, flipped); !errors.Is(err, failed) {
		t.Errorf("a damaged version byte: %v", err)
	}
	if _, err := state.Restore(crowded, func(yield func([]byte, error) bool) { yield(nil, failed) }); !errors.Is(err,
		failed) {
		t.Errorf("a read error: %v", err)
	}
}

// FuzzRestore (P-04): any chunks are refused or make a machine whose checkpoint is the same again.
func FuzzRestore(f *testing.F) {
	seeds := 0
	for _, c := range someCheckpoint(f) {
		f.Add(c)
		seeds++
	}

	if seeds < 7 {
		f.Fatalf("%d seeds", seeds)
	}

	good := someCheckpoint(f)
	f.Fuzz(func(t *testing.T, chunk []byte) {
		for i := range good {
			list := slices.Clone(good)
			list[i] = chunk
			m, err := state.Restore(crowded, from(list))
			if err != nil {
				continue
			}

			again, err := state.Restore(crowded, from(encoded(m.Checkpoint())))
			if err != nil || again.Digest() != m.Digest() {
				t.Fatalf("a restored machine cannot be captured again: %v", err)
			}
		}
	})
}

// crowdedMachine has the given number of topics of one partition, each written to by its own producers.
func crowdedMachine(tb testing.TB, topics, producersEach int) *state.Machine {
	m := state.New(apply.Limits{})
	var e apply.Effects
	records, info := blob(1, "x")
	index := uint64(0)
	run := func(cmds ...[]byte) {
		index++
		e.Reset()
		if err := m.Apply(index, entryOf(cmds...), &e); err != nil {
			tb.Fatal(err)
		}

		for _, r := range e.Results {
			if !r.Status.Done() {
				tb.Fatal(r)
			}
		}
	}

	for i := range topics {
		run(state.Encode(
			&state.CreateTopic{Name: topic.Name(fmt.Sprintf("topic.number.%d", i)),
				By: fmt.Sprintf("spiffe://example.org/client/maker%d", i%4)}))
		for p := range producersEach {
			run(publishOne(topic.PartitionID(i+1), i*producersEach+p, records, info))
		}
	}

	return m
}

func publishOne(part topic.PartitionID, producer int, records []byte, info batch.Info) []byte {
	return state.AppendPublish(nil,
		&producerstate.Publish{Producer: [16]byte{byte(producer), byte(producer >> 8), byte(producer >> 16)},
			Principal: fmt.Sprintf("spiffe://example.org/client/%d", producer%1000),
			Batches:   []producerstate.PublishBatch{{Partition: part, Info: info, Records: records}}})
}

// BenchmarkCheckpoint captures and encodes a large state: 100,000 topics and as many producers.
func BenchmarkCheckpoint(b *testing.B) {
	m := crowdedMachine(b, 100_000, 1)
	b.Run("capture", func(b *testing.B) {
		for b.Loop() {
			m.Checkpoint()
		}
	})

	b.Run("encode", func(b *testing.B) {
		c := m.Checkpoint()
		for b.Loop() {
			n := 0
			for chunk := range c.Chunks() {
				n += len(chunk)
			}
			b.SetBytes(int64(n))
		}
	})

	b.Run("restore", func(b *testing.B) {
		list := encoded(m.Checkpoint())
		for b.Loop() {
			if _, err := state.Restore(apply.Limits{}, from(list)); err != nil {
				b.Fatal(err)
			}
		}
	})
}
