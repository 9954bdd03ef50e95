package state_test

import (
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/importstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// importLog is the log of a cluster in which admin has begun to import offsets 10 to 19 of the topic orders.
type importLog struct {
	*log
	begin     state.BeginImport
	id        topic.Incarnation
	partition topic.PartitionID
}

func newImportLog(t *testing.T) *importLog {
	l := &importLog{log: newLog(t, apply.Limits{})}
	l.apply(state.Encode(&state.Init{ClusterID: "first", Number: 1, Version: format.Latest}))

	l.begin = state.BeginImport{Name: "orders", Source: importstate.ImportSource{Cluster: "first", Index: 7}, By: "admin",
		Spec: protocol.TopicSpec{MaxAge: time.Hour, Tiered: true}, Ranges: []topic.OffsetRange{{From: 10, End: 20}},
		CreatedMs: 5}
	l.id = l.step(apply.StatusOK, state.Encode(&l.begin)).Incarnation
	l.partition = l.m.View().TopicByIncarnation(l.id).Partitions[0]
	return l
}

// step applies a command and checks its status. It then goes on from a checkpoint, so that every test also shows that
// checkpoints lose nothing.
func (l *importLog) step(want apply.Status, cmd []byte) apply.Result {
	l.t.Helper()
	r := l.apply(cmd)[0]
	if r.Status != want {
		l.t.Fatalf("%s: got %v (%s), want %v", nameOf(cmd), r.Status, r.Text, want)
	}

	restored, err := state.Restore(apply.Limits{}, from(encoded(l.m.Checkpoint())))
	if err != nil {
		l.t.Fatal(err)
	}

	l.m = restored
	return r
}

func (l *importLog) appendOf(batches ...[]byte) []byte {
	return state.Encode(&state.AppendImport{ID: l.id, Batches: slices.Concat(batches...), By: "admin", SPKI: [32]byte{1}})
}

func (l *importLog) end() []byte {
	return state.Encode(&state.EndImport{ID: l.id, Spec: l.begin.Spec, By: "admin"})
}

func (l *importLog) abortBy(by string) []byte {
	return state.Encode(&state.AbortImport{ID: l.id, Name: "orders", By: by})
}

// sourceBatch returns a stored batch with the offsets from base to end-1, as its first publisher has left it.
func sourceBatch(base, end topic.Offset, timeMs int64) []byte {
	records, info := blob(int(end-base), "body")
	return batch.Append(nil, &batch.Meta{Partition: 99, BaseOffset: base, Count: info.Count, TimeMs: timeMs,
		Publisher: "shop", SPKI: [32]byte{9}, PolicyVersion: 9, Producer: [16]byte{9}, BaseSequence: 9}, records)
}

func TestImportKeepsOffsetsAndTimesButNotThePublisher(t *testing.T) {
	l := newImportLog(t)
	gap := batch.VoidMeta(3)
	gap.BaseOffset = 12
	l.step(apply.StatusOK, l.appendOf(sourceBatch(10, 12, 100), batch.Append(nil, &gap, nil), sourceBatch(15, 20, 200)))

	var last batch.Batch
	if _, err := batch.Parse(l.e.Appends[2].Raw, &last); err != nil {
		t.Fatal(err)
	}

	want := batch.Meta{Partition: l.partition, BaseOffset: 15, Count: 5, TimeMs: 200, Publisher: "admin",
		SPKI: [32]byte{1}}
	if last.Meta != want || l.e.Appends[1].TimeMs != 100 {
		t.Errorf("got %+v after a gap at %d ms, want %+v after one at 100 ms", last.Meta, l.e.Appends[1].TimeMs, want)
	}

	// The publish shares the entry of the end.
	results := l.apply(l.end(), publish(l.partition, "shop", 1, 0, 0, 1))
	if got := results[0].Topic; got.Spec.MaxAge != time.Hour || got.CreatedMs != 5 || got.CreatedBy != "admin" {
		t.Errorf("got %+v, want the settings and the creation time of the source, and the importer as creator", got)
	}

	p, _ := l.m.View().Partition(l.partition)
	if p.Topic != "orders" || p.Low != 10 || p.Next != 21 || p.RemovedBelow != 15 {
		t.Errorf("got %+v, want offsets 10 to 20 of orders, with gaps below 15", p)
	}
}

func TestImportIsHiddenAndReservesItsName(t *testing.T) {
	l := newImportLog(t)
	l.step(apply.StatusOK, l.appendOf(sourceBatch(10, 20, 100)))

	before := l.m.View()
	before.Topics("", func(listed *topicstate.Topic) bool {
		t.Errorf("topic %s is listed before the end", listed.Name)
		return true
	})

	hidden := before.TopicByIncarnation(l.id)
	if hidden.Spec != (protocol.TopicSpec{Partitions: 1, Tiered: true}) {
		t.Errorf("the hidden topic has the settings %+v, want only tiering", hidden.Spec)
	}

	l.step(apply.StatusNotFound, publish(l.partition, "shop", 1, 0, 0, 1))
	l.step(apply.StatusNotFound, state.Encode(&state.DeleteTopic{Name: hidden.Name}))
	l.step(apply.StatusNotFound, state.Encode(&state.AlterTopic{Name: hidden.Name,
		Spec: protocol.TopicSpec{Partitions: 2}}))
	l.step(apply.StatusConflict, state.Encode(&state.CreateTopic{Name: "orders", IfNotExists: true}))
	l.step(apply.StatusConflict, state.Encode(&state.CreateTopics{Names: []topic.Name{"orders"},
		Specs: []protocol.TopicSpec{{}}}))

	l.step(apply.StatusOK, l.end())
	after := l.m.View()
	if l.e.Change&apply.ChangedTopics == 0 || after.Generation() == before.Generation() {
		t.Error("watchers do not learn of the end")
	}

	// A subscriber may move from a node that has applied the end to one that has not.
	if !before.FutureIncarnation(l.id) || after.FutureIncarnation(l.id) {
		t.Error("the incarnation must lie in the future until the end, and no longer")
	}
}

func TestEveryStepOfAnImportCanBeRepeated(t *testing.T) {
	l := newImportLog(t)
	first := sourceBatch(10, 15, 100)
	l.step(apply.StatusOK, l.appendOf(first))

	resumed := l.step(apply.StatusOK, state.Encode(&l.begin))
	if resumed.Created || resumed.Incarnation != l.id {
		t.Fatalf("got %+v, want import %d again", resumed, l.id)
	}

	l.step(apply.StatusDuplicate, l.appendOf(first))
	l.step(apply.StatusConflict, l.end())
	l.step(apply.StatusOK, l.appendOf(first, sourceBatch(15, 20, 100)))
	l.step(apply.StatusOK, l.end())

	l.step(apply.StatusDuplicate, l.end())
	l.step(apply.StatusDuplicate, l.appendOf(first))
	l.step(apply.StatusDuplicate, state.Encode(&l.begin))
	l.step(apply.StatusConflict, l.abortBy("admin"))

	other := l.begin
	other.Source.Index++
	l.step(apply.StatusExists, state.Encode(&other))

	// A new topic of that name must not pass for the restored one.
	l.step(apply.StatusOK, state.Encode(&state.DeleteTopic{Name: "orders"}))
	l.create("orders", 1)
	l.step(apply.StatusExists, state.Encode(&l.begin))
	l.step(apply.StatusNotFound, l.end())
}

func TestImportRefusesBatchesThatDoNotFit(t *testing.T) {
	l := newImportLog(t)
	l.step(apply.StatusOK, l.appendOf(sourceBatch(10, 12, 100)))
	good := sourceBatch(12, 14, 200)

	for name, c := range map[string]struct {
		cmd  []byte
		want apply.Status
	}{
		"a lost command before it": {l.appendOf(sourceBatch(13, 14, 200)), apply.StatusConflict},
		"an overlap with the end":  {l.appendOf(sourceBatch(11, 14, 200)), apply.StatusConflict},
		"older than the last":      {l.appendOf(sourceBatch(12, 14, 99)), apply.StatusInvalid},
		"a time that falls":        {l.appendOf(good, sourceBatch(14, 15, 199)), apply.StatusInvalid},
		"a time in the future":     {l.appendOf(good, sourceBatch(14, 15, l.at+1)), apply.StatusInvalid},
		"missing offsets":          {l.appendOf(good, sourceBatch(15, 16, 200)), apply.StatusInvalid},
		"offsets after the range":  {l.appendOf(good, sourceBatch(14, 21, 200)), apply.StatusInvalid},
		"a truncated batch":        {l.appendOf(good, good[:20]), apply.StatusInvalid},
		"another importer": {state.Encode(&state.AppendImport{ID: l.id, Batches: good, By: "eve"}),
			apply.StatusDenied},
		"another partition": {state.Encode(&state.AppendImport{ID: l.id, Partition: 1, Batches: good, By: "admin"}),
			apply.StatusInvalid},
	} {
		r := l.apply(c.cmd)[0]
		if r.Status != c.want || len(l.e.Appends) > 0 || c.want == apply.StatusConflict && r.Offset != 12 {
			t.Errorf("%s: got %+v and %d batches, want %v and none", name, r, len(l.e.Appends), c.want)
		}
	}
}

func TestBeginImportIsChecked(t *testing.T) {
	type begin = *state.BeginImport
	l := newImportLog(t)

	for name, c := range map[string]struct {
		change func(begin)
		want   apply.Status
	}{
		"another importer":      {func(c begin) { c.By = "eve" }, apply.StatusConflict},
		"another source":        {func(c begin) { c.Source.Chain++ }, apply.StatusConflict},
		"another range":         {func(c begin) { c.Ranges[0].End++ }, apply.StatusConflict},
		"a hidden name":         {func(c begin) { c.Name = "$schedule" }, apply.StatusInvalid},
		"invalid settings":      {func(c begin) { c.Spec.Compact = true }, apply.StatusInvalid},
		"a missing range":       {func(c begin) { c.Spec.Partitions = 2 }, apply.StatusInvalid},
		"a reversed range":      {func(c begin) { c.Ranges[0].End = 9 }, apply.StatusInvalid},
		"a future creation":     {func(c begin) { c.CreatedMs = l.at + 1 }, apply.StatusInvalid},
		"only added partitions": {func(c begin) { c.AddedMs = []int64{6} }, apply.StatusInvalid},
		"too many topics":       {func(c begin) { c.Name, c.TopicsMax = "other", 1 }, apply.StatusLimit},
		"a huge first offset": {func(c begin) { c.Ranges[0] = topic.OffsetRange{From: math.MaxInt64, End: math.MaxInt64} },
			apply.StatusInvalid},
	} {
		cmd := l.begin
		cmd.Ranges = slices.Clone(cmd.Ranges)
		c.change(&cmd)

		r := l.apply(state.Encode(&cmd))[0]
		if r.Status != c.want {
			t.Errorf("%s: got %v (%s), want %v", name, r.Status, r.Text, c.want)
		}
	}

	for running := 1; running <= importstate.ImportsMax; running++ {
		l.begin.Name = topic.Name(strings.Repeat("a", topic.MaxBytes+1-running))
		if running%importstate.IdentityImportsMax == 0 {
			l.step(apply.StatusLimit, state.Encode(&l.begin))
			l.begin.By += "-colleague"
		}

		want := apply.StatusOK
		if running == importstate.ImportsMax {
			want = apply.StatusLimit
		}
		l.step(want, state.Encode(&l.begin))
	}
}

func TestDroppedImportLeavesNothing(t *testing.T) {
	for name, drop := range map[string]func(*importLog) []byte{
		"abort":    func(l *importLog) []byte { return l.abortBy("colleague") },
		"recovery": func(*importLog) []byte { return state.Encode(&state.Recover{From: "first", Cluster: "second"}) },
	} {
		t.Run(name, func(t *testing.T) {
			l := newImportLog(t)
			l.step(apply.StatusInvalid, state.Encode(&state.AbortImport{ID: l.id, Name: "other", By: "eve"}))

			l.step(apply.StatusOK, drop(l))
			if !slices.Contains(l.e.Dropped, l.partition) || l.m.View().TopicCount() > 0 {
				t.Fatalf("dropped %v and left %d topics, want all gone", l.e.Dropped, l.m.View().TopicCount())
			}

			// Late commands of the first import do not reach the next one.
			l.step(apply.StatusOK, state.Encode(&l.begin))
			l.step(apply.StatusNotFound, l.appendOf(sourceBatch(10, 20, 100)))
			l.step(apply.StatusOK, l.abortBy("admin"))
			if l.m.View().Import("orders") == nil {
				t.Error("a late abort has dropped the next import")
			}
		})
	}
}

func TestOnlyADayWithoutProgressAbandonsAnImport(t *testing.T) {
	l := newImportLog(t)
	dayMs := importstate.ImportIdleMax.Milliseconds()

	l.at += dayMs
	l.step(apply.StatusOK, l.appendOf(sourceBatch(10, 12, 100)))

	// The cluster is stopped for two days, which do not count.
	l.step(apply.StatusOK, state.Encode(&state.AdvanceTime{ToMs: l.at + 2*dayMs}))
	l.at += 3*dayMs - 1
	l.step(apply.StatusConflict, l.abortBy(""))

	l.at++
	l.step(apply.StatusOK, l.abortBy(""))
}
