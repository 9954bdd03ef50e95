package state_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// tierLog is the log of a cluster with a bucket, and with 100 records in the tiered topic a.
type tierLog struct {
	*log
	id topic.PartitionID
}

func newTierLog(t testing.TB) *tierLog {
	l := &tierLog{log: newLog(t, apply.Limits{})}
	l.apply(state.Encode(&state.Init{ClusterID: "first", Number: 1, Version: format.Latest}))
	l.id = l.create("a", 1)[0]
	l.is(l.alter(protocol.TopicSpec{Tiered: true}), apply.StatusOK)
	l.apply(publish(l.id, "p", 1, 0, 0, 100))
	l.want(apply.StatusOK, state.Encode(&state.BeginTiering{ID: "bucket"}))
	return l
}

func (l *tierLog) alter(spec protocol.TopicSpec, reset ...string) apply.Status {
	return l.apply(state.Encode(&state.AlterTopic{Name: "a", Spec: spec, Reset: reset}))[0].Status
}

func (l *tierLog) purge(low topic.Offset) {
	l.apply(state.Encode(&state.Trim{Offsets: []topicstate.LowOffset{{Partition: l.id, Low: low}}}))
}

// offload returns the command of a leader that has begun to upload now. Each record has 10 bytes.
func (l *tierLog) offload(end topic.Offset) *state.ChangeTiers {
	p, _ := l.m.View().Partition(l.id)
	c := tierstate.TierChange{Partition: l.id, Low: p.Low, Bytes: 10 * uint64(end-p.Low)}
	object := tierstate.TierLink{Base: p.Local(), Next: end, Bytes: 10 * uint64(end-p.Local()),
		TotalBytes: 10 * uint64(end)}
	if p.Tier != nil {
		c.Before = p.Tier.End
		object.Number = p.Tier.Links[len(p.Tier.Links)-1].Number + 1
	}
	if end > p.Local() {
		c.Objects = []tierstate.TierLink{object}
	}
	return &state.ChangeTiers{ID: "bucket", At: l.n, Changes: []tierstate.TierChange{c}}
}

func (l *tierLog) mark(index uint64, forget ...uint64) apply.Status {
	cmd := &tierstate.ChangeGCSnapshots{ID: "bucket", Add: tierstate.GCSnapshot{Index: index}, Forget: forget}
	return l.apply(state.Encode(cmd))[0].Status
}

// describe says where the records are.
func (l *tierLog) describe() string {
	p, exists := l.m.View().Partition(l.id)
	switch {
	case !exists:
		return "gone"
	case p.Tier == nil:
		return fmt.Sprintf("local from %d", p.Low)
	}
	return fmt.Sprintf("%d bytes from %d, local from %d", p.Tier.Bytes, p.Low, p.Local())
}

// A leader has read the state, in which 0 to 19 are in the bucket, and uploads up to 59.
func TestAChangeOfATierAppliesOnlyToWhatItsWriterSaw(t *testing.T) {
	const before, after = "200 bytes from 0, local from 20", "600 bytes from 0, local from 60"
	type change = *state.ChangeTiers
	for name, c := range map[string]struct {
		meanwhile func(*tierLog, change)
		want      string
	}{
		"nothing happens":          {func(*tierLog, change) {}, after},
		"it is repeated":           {func(l *tierLog, c change) { l.apply(state.Encode(c)) }, after},
		"a purge in the tier":      {func(l *tierLog, _ change) { l.purge(15) }, "600 bytes from 15, local from 60"},
		"a purge of the tier":      {func(l *tierLog, _ change) { l.purge(30) }, "local from 30"},
		"a purge of all":           {func(l *tierLog, _ change) { l.purge(100) }, "local from 100"},
		"it is no longer tiered":   {func(l *tierLog, _ change) { l.alter(protocol.TopicSpec{}, "tiered") }, before},
		"a mark":                   {func(l *tierLog, _ change) { l.purge(0); l.mark(l.n) }, before},
		"a mark of the same state": {func(l *tierLog, _ change) { l.mark(l.n) }, after},
		"another leader is first": {func(l *tierLog, _ change) { l.apply(state.Encode(l.offload(40))) },
			"400 bytes from 0, local from 40"},
		"the topic is deleted": {func(l *tierLog, _ change) { l.apply(state.Encode(&state.DeleteTopic{Name: "a"})) },
			"gone"},
		"it is purged and compacted": {func(l *tierLog, c change) {
			l.purge(20)
			l.is(l.alter(protocol.TopicSpec{Compact: true}, "tiered"), apply.StatusOK)
			c.Changes[0].Before = 0
		}, "local from 20"},
		"a transaction is open": {func(l *tierLog, c change) {
			p := l.transactional("x", "id")
			l.is(p.init()|p.produce(l.id), apply.StatusOK)
			c.Changes[0].Objects[0].Next = 102
		}, before},

		"another bucket":            {func(_ *tierLog, c change) { c.ID = "other" }, before},
		"no bucket":                 {func(_ *tierLog, c change) { c.ID = "" }, before},
		"no tier":                   {func(_ *tierLog, c change) { c.Changes[0].Before = 0 }, before},
		"an end before the old one": {func(_ *tierLog, c change) { c.Changes[0].Objects[0].Next = 19 }, before},
		"an end after all records":  {func(_ *tierLog, c change) { c.Changes[0].Objects[0].Next = 101 }, before},
		"a start after its end":     {func(_ *tierLog, c change) { c.Changes[0].Low = 61 }, before},
		"a first tier with a gap": {func(l *tierLog, c change) {
			l.purge(20)
			c.Changes[0].Before, c.Changes[0].Low = 0, 21
		}, "local from 20"},
		"a hole before its object": {func(_ *tierLog, c change) { c.Changes[0].Objects[0].Base = 21 }, before},
		"another key":              {func(_ *tierLog, c change) { c.Changes[0].Key[0]++ }, before},
	} {
		t.Run(name, func(t *testing.T) {
			l := newTierLog(t)
			l.apply(state.Encode(l.offload(20)))
			cmd := l.offload(60)
			c.meanwhile(l, cmd)
			was, local := l.describe(), l.m.View().Local(l.id)
			r := l.apply(state.Encode(cmd))[0]
			if got := l.describe(); got != c.want || (r.Count == 1) != (got != was) {
				t.Errorf("got %q and %+v, want %q", got, r, c.want)
			}
			for _, trim := range l.e.Trimmed {
				local = max(local, trim.Low)
			}
			if want := l.m.View().Local(l.id); local != want {
				t.Errorf("the disks keep the records from %d, want %d", local, want)
			}
			l.restart(apply.Limits{})
		})
	}
}

func TestOffloadingDeletesNothing(t *testing.T) {
	l := newTierLog(t)
	first := l.offload(60)
	l.purge(0)
	l.apply(state.Encode(first))
	if e := l.m.View().Erasure(); e.DeletedMs != 0 {
		t.Errorf("an offload asks for erasure: %+v", e)
	}
	l.is(l.alter(protocol.TopicSpec{}, "tiered"), apply.StatusOK)
	l.is(l.alter(protocol.TopicSpec{Compact: true}), apply.StatusInvalid)
	l.is(l.alter(protocol.TopicSpec{Queue: true}), apply.StatusInvalid)
	l.want(apply.StatusInvalid, state.Encode(&state.CreateTopic{Name: "$own", Spec: protocol.TopicSpec{Tiered: true}}))
	for _, id := range []string{"", "other"} {
		l.want(apply.StatusConflict, state.Encode(&state.BeginTiering{ID: id}))
	}
	l.want(apply.StatusOK, state.Encode(&state.BeginTiering{ID: "bucket"}))
	l.recover(0)

	cut := l.offload(60) // retention works in a topic that is no longer tiered
	cut.Changes[0].Low, cut.Changes[0].Bytes = 50, 77
	l.apply(state.Encode(cut))
	if got := l.describe(); got != "77 bytes from 50, local from 60" || l.m.View().Erasure().DeletedMs == 0 {
		t.Errorf("after a cut: %s, %+v", got, l.m.View().Erasure())
	}
	l.purge(60)
	l.want(apply.StatusOK, state.Encode(&state.BeginTiering{ID: "other"}))
	l.want(apply.StatusConflict, state.Encode(l.offload(80)))
}

func TestAMarkCountsOnlyIfNoTierHasChanged(t *testing.T) {
	l := newTierLog(t)
	wantMarks := func(want ...uint64) {
		t.Helper()
		var got []uint64
		for _, m := range l.m.View().Tiering().GCSnapshots {
			got = append(got, m.Index)
		}
		if !slices.Equal(got, want) {
			t.Fatalf("got the marks %v, want %v", got, want)
		}
		l.restart(apply.Limits{})
	}
	stale := l.n
	l.apply(state.Encode(l.offload(20)))
	l.is(l.mark(stale), apply.StatusConflict)
	l.is(l.mark(l.n+1), apply.StatusConflict)
	l.want(apply.StatusConflict, state.Encode(&tierstate.ChangeGCSnapshots{ID: "other",
		Add: tierstate.GCSnapshot{Index: l.n}}))
	wantMarks()

	var all []uint64
	for range tierstate.GCSnapshotsMax {
		all = append(all, l.n)
		l.is(l.mark(l.n), apply.StatusOK)
	}
	earlier, last := l.m.View(), all[len(all)-1]
	l.is(l.mark(l.n), apply.StatusConflict)
	l.is(l.mark(last, all[1]), apply.StatusConflict)
	wantMarks(all...)
	next := l.n
	l.is(l.mark(next, all[:len(all)-2]...), apply.StatusOK)
	wantMarks(all[len(all)-2], last, next)
	l.apply(state.Encode(&tierstate.ChangeGCSnapshots{ID: "bucket", Forget: []uint64{last, next}, Swept: math.MaxUint64}))
	l.apply(state.Encode(&tierstate.ChangeGCSnapshots{ID: "bucket", Swept: 1}))
	wantMarks(all[len(all)-2], next)
	if swept, old := l.m.View().Tiering().Swept, earlier.Tiering().GCSnapshots[0].Index; swept != next || old != all[0] {
		t.Errorf("swept is %d, want %d; an earlier view begins with mark %d, want %d", swept, next, old, all[0])
	}
	l.recover(0)
	wantMarks()
}

func TestKeysOfTiersAreNeverPrinted(t *testing.T) {
	key := tierstate.TierKey(bytes.Repeat([]byte{'y'}, 32))
	change := state.ChangeTiers{Changes: []tierstate.TierChange{{Key: key}}}
	mark := tierstate.ChangeGCSnapshots{Add: tierstate.GCSnapshot{Key: key}}
	entry := entryOf(state.Encode(&change), state.Encode(&mark))
	for _, v := range []any{key, &key, change, &mark, state.Describe(entry)} {
		text, _ := json.Marshal(v)
		all := fmt.Sprintf("%s %v %+[2]v %#[2]v %[2]s %[2]x %[2]d", text, v)
		for _, shown := range []string{"yy", "121 121", "121,121", "0x79", "7979"} {
			if strings.Contains(all, shown) {
				t.Errorf("a %T shows its key: %s", v, all)
			}
		}
	}
}

const manyTiers = 10_000

// manyPartitions makes manyTiers partitions, and returns a function that gives each a tier of a terabyte.
func (l *tierLog) manyPartitions() (offload func()) {
	const partitions, nowMs = manyTiers, 1_800_000_000_000
	objects := make([]tierstate.TierLink, tierstate.TierLinksMin+2)
	for i := range objects {
		objects[i] = tierstate.TierLink{Number: 4000 + uint32(i), Base: topic.Offset(i), Next: topic.Offset(i + 1),
			Bytes: 1 << 28, TotalBytes: 1 << 40, LastMs: nowMs, MaxMs: nowMs,
			Table: tierstate.ObjectRange{Pos: 1 << 28, Size: 1 << 16,
				TierObject: tierstate.TierObject{Cluster: strings.Repeat("C", 26), At: 1 << 40, Writer: 1 << 31, Random: 1 << 31}}}
	}

	cmd := &state.ChangeTiers{ID: "bucket"}
	for i := range partitions / 100 {
		r := l.apply(state.Encode(&state.CreateTopic{Name: topic.Name(fmt.Sprint("t", i)), By: fmt.Sprint(i),
			Spec: protocol.TopicSpec{Partitions: 100, Tiered: true}}))[0]
		for _, id := range r.Topic.Partitions {
			l.apply(publish(id, fmt.Sprint(i), 1, 0, 0, len(objects)))
			cmd.Changes = append(cmd.Changes, tierstate.TierChange{Partition: id, Objects: objects, Bytes: 1 << 40,
				FirstMs: nowMs})
		}
	}
	return func() {
		for some := range slices.Chunk(cmd.Changes, tierstate.TierChangesMax) {
			l.apply(state.Encode(&state.ChangeTiers{ID: cmd.ID, Changes: some}))
		}
	}
}

// BenchmarkRestoreTiers measures all that tiers add to a start, which asks the bucket nothing.
func BenchmarkRestoreTiers(b *testing.B) {
	l := newTierLog(b)
	offload := l.manyPartitions()
	restore := func(b *testing.B) {
		list := encoded(l.m.Checkpoint())
		for b.Loop() {
			if _, err := state.Restore(apply.Limits{}, from(list)); err != nil {
				b.Fatal(err)
			}
		}
	}

	b.Run("local", restore)
	offload()
	b.Run("tiered", restore)
}

func TestTiersTakeABoundedPartOfACheckpoint(t *testing.T) {
	suite.Need(t, suite.Check)
	const partitions = manyTiers
	l := newTierLog(t)
	offload := l.manyPartitions()
	size := func() int { return len(slices.Concat(encoded(l.m.Checkpoint())...)) }
	before := size()
	offload()
	l.restart(apply.Limits{})
	const largeEnds = 2 * 8 * tierstate.TierLinksMin * partitions // the offsets here have one byte
	more := size() - before + largeEnds
	t.Logf("%d tiers add %d bytes", partitions, more)
	if _, n := l.m.View().TierBytes(); n != partitions || more > 21_000_000 {
		t.Errorf("%d tiers add %d bytes, want %d tiers in 21 MB", n, more, partitions)
	}
}

// Sizes differ so much here that an estimate by offsets would be far too low.
func TestAPurgeNeverCountsTooFewBytes(t *testing.T) {
	l := newTierLog(t)
	l.apply(state.Encode(l.offload(90)))

	large := l.offload(100)
	change := &large.Changes[0]
	change.Objects[0].Bytes, change.Objects[0].TotalBytes, change.Bytes = 1_000_000, 1_000_900, 1_000_900
	l.apply(state.Encode(large))

	for _, step := range []struct{ low, bytes int }{{89, 1_000_900}, {90, 1_000_000}, {99, 1_000_000}} {
		l.purge(topic.Offset(step.low))
		if got, want := l.describe(), fmt.Sprintf("%d bytes from %d, local from 100", step.bytes, step.low); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestRecordsStayGivenUpUntilTheyAreDeleted(t *testing.T) {
	l := newTierLog(t)
	giveUp := func(want apply.Status, from, end topic.Offset) {
		t.Helper()
		l.want(want, state.Encode(&state.GiveUpRecords{Partition: l.id, Range: topic.OffsetRange{From: from, End: end}}))
	}
	wantLost := func(want string) {
		t.Helper()
		l.restart(apply.Limits{})
		if p, _ := l.m.View().Partition(l.id); fmt.Sprint(p.Tier.Lost) != want {
			t.Errorf("%v are given up, want %s", p.Tier.Lost, want)
		}
	}

	giveUp(apply.StatusConflict, 0, 1)
	l.apply(state.Encode(l.offload(50)))
	giveUp(apply.StatusConflict, 40, 51)
	giveUp(apply.StatusConflict, 7, 7)

	underWay := l.offload(60)
	giveUp(apply.StatusOK, 40, 50)
	giveUp(apply.StatusOK, 10, 20)
	giveUp(apply.StatusOK, 20, 25)
	l.apply(state.Encode(underWay))
	wantLost("[{10 25} {40 50}]")

	l.purge(25)
	wantLost("[{40 50}]")
}

func TestAClusterExplainsOnlyTheWritersOfItsHistory(t *testing.T) {
	l := newTierLog(t)
	begin := func(id tierstate.WriterID) uint64 {
		l.apply(state.Encode(&state.BeginWriter{ID: id}))
		return l.n
	}
	want := func(explained bool, id tierstate.WriterID, index uint64) {
		t.Helper()
		if got := l.m.View().Writers().Explains(id, index); got != explained {
			t.Errorf("writer %d at entry %d is explained: %v", id, index, got)
		}
	}

	want(true, 0, 1)
	want(false, 1, 1)

	first, second := begin(1), begin(2)
	l.restart(apply.Limits{})
	want(true, 0, first-1)
	want(false, 0, first)
	want(true, 1, second-1)
	want(false, 1, second) // The original goes on with its ID after a copy was made.
	want(true, 2, 1)
	want(false, 3, 1)

	for id := range tierstate.WriterID(tierstate.WritersMax) {
		begin(100 + id)
	}
	l.restart(apply.Limits{})
	want(true, 2, second) // Objects may outlast the memory of their writer.
	want(false, 2, l.n)
}
