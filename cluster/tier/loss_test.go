package tier_test

import (
	"bytes"
	"errors"
	"maps"
	"math"
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// newSmallTier has more objects than links, so that most of them are found only through others.
func newSmallTier(t *testing.T, seed uint64) *writerModel {
	m := newWriterModel(t, seed)
	m.links = tierstate.TierLinksMin
	for range 40 {
		m.offload(0)
	}

	return m
}

// denseLinks is how many of a small tier's newest objects have a link in the state.
const denseLinks = tierstate.TierLinksMin / 2

func (m *writerModel) nameOf(l tierstate.TierLink) string {
	return tier.Name(m.p.ID, l.Table.TierObject)
}

func (m *writerModel) lose(objects []tierstate.TierLink) {
	for _, l := range objects {
		delete(m.bucket.objects, m.nameOf(l))
	}
}

// unreadable returns the objects whose records a new node cannot read. A check must report exactly their offsets.
func (m *writerModel) unreadable() (objects []tierstate.TierLink) {
	m.t.Helper()
	m.forget()

	var failed, reported []topic.Offset
	for _, l := range m.written {
		_, err := m.Store.Block(m.t.Context(), &m.p, l.Base)
		if !errors.Is(err, storage.ErrCorrupt) {
			m.check(err)
			continue
		}

		objects = append(objects, l)
		failed = appendOffsets(failed, l.Base, l.Next)
	}

	damage, err := m.Store.CheckPartition(m.t.Context(), &m.p, tier.CheckOptions{Reads: tier.ReadAll})
	m.check(err)
	for _, d := range damage {
		reported = appendOffsets(reported, d.From, d.End)
	}
	if !slices.Equal(failed, reported) {
		m.t.Fatalf("reads fail at %v, but the check reports %v", failed, damage)
	}

	return objects
}

func appendOffsets(list []topic.Offset, from, end topic.Offset) []topic.Offset {
	for at := from; at < end; at++ {
		list = append(list, at)
	}

	return list
}

func (m *writerModel) wantUnreadable(what string, want ...tierstate.TierLink) {
	m.t.Helper()
	if got := m.unreadable(); !slices.Equal(got, want) {
		m.t.Fatalf("%s: %d objects cannot be read, want %d:\n%v\n%v", what, len(got), len(want), got, want)
	}
}

func TestEverySingleObjectCostsOnlyItsOwnRecords(t *testing.T) {
	suite.Need(t, suite.Check)
	m := newSmallTier(t, suite.Seed(t))
	if len(m.bucket.objects) != len(m.written) {
		t.Fatalf("the bucket has %d objects, and the test knows %d", len(m.bucket.objects), len(m.written))
	}

	for _, l := range m.written {
		name := m.nameOf(l)
		intact := m.bucket.objects[name]
		flipped := func(at int64) []byte {
			b := bytes.Clone(intact)
			b[at] ^= 1
			return b
		}

		for what, damaged := range map[string][]byte{
			"cut short":       intact[:m.IntN(len(intact))],
			"a changed block": flipped(m.Int64N(l.Table.Pos)),
			"a changed table": flipped(l.Table.Pos + m.Int64N(l.Table.Size)),
		} {
			m.bucket.objects[name] = damaged
			m.wantUnreadable(what, l)
		}

		// The tier grows while the object is late.
		delete(m.bucket.objects, name)
		m.offload(0)
		m.wantUnreadable("missing", l)
		m.bucket.objects[name] = intact
	}

	m.search(m.read(true))
}

func TestRunsOfMissingObjectsCostOnlyTheirOwnRecords(t *testing.T) {
	m := newSmallTier(t, suite.Seed(t))
	all := m.bucket.objects

	for range suite.Pick(30, 100, 3000) {
		var lost []tierstate.TierLink
		for i := 0; i < len(m.written); i += 1 + m.IntN(3) {
			end := min(i+m.IntN(denseLinks), len(m.written))
			lost = append(lost, m.written[i:end]...)
			i = end
		}

		m.bucket.objects = maps.Clone(all)
		m.lose(lost)
		m.wantUnreadable("several runs", lost...)
	}
}

func TestALateReplicaCostsOnlyTheNewestRecordsAlsoMuchLater(t *testing.T) {
	suite.Need(t, suite.Check)
	m := newWriterModel(t, suite.Seed(t))
	for range 300 {
		m.offload(0)
	}

	late := slices.Clone(m.written[300-95:])
	m.lose(late)
	m.wantUnreadable("after the failover", late...)

	for range 200 {
		m.offload(0)
	}
	m.wantUnreadable("much later", late...)
}

// Uploads that were never committed have the same key, and the offsets of the lost objects.
func TestALongerRunHidesFewObjectsAndNothingStandsInForThem(t *testing.T) {
	suite.Need(t, suite.Check)
	m := newWriterModel(t, suite.Seed(t))
	m.links = tierstate.TierLinksMin
	for range 200 {
		m.publish(0)
		_, err := m.Append(t.Context(), &m.p, m.p.Next, m.source)
		m.check(err)
		m.offload(0)
	}

	hidden := 0
	for run := denseLinks; run < 40; run++ {
		m.lose(m.written[200-run:])
		got := m.unreadable()
		if len(got) < run || len(got) > 3*run || !slices.Equal(got, m.written[200-len(got):]) {
			t.Fatalf("without the last %d objects, %d cannot be read", run, len(got))
		}
		m.check(m.Store.ConfirmLoss(t.Context(), &m.p, topic.OffsetRange{From: got[0].Base, End: m.p.Tier.End}))

		// A sweep must not take hidden objects for garbage.
		err := m.Store.Objects(t.Context(), &m.p, map[tierstate.TierObject]bool{})
		if len(got) > run && !errors.Is(err, storage.ErrCorrupt) {
			t.Fatalf("with %d hidden objects, the list of needed ones ends with %v", len(got)-run, err)
		}
		hidden += len(got) - run
	}

	if hidden == 0 {
		t.Error("no object was ever hidden, so the test proves nothing")
	}
}

func TestOnlyExactlyTheLostRangeIsConfirmed(t *testing.T) {
	m := newSmallTier(t, 1)
	m.read(true) // A cached table must not count.
	m.lose(m.written[10:12])
	from := m.written[10].Base
	middle := m.written[11].Base
	end := m.written[11].Next

	for asked, want := range map[topic.OffsetRange]error{
		{From: from, End: end}:     nil,
		{From: middle, End: end}:   nil,
		{From: from - 1, End: end}: tier.ErrNotLost,
		{From: from, End: end + 1}: tier.ErrNotLost,
		{From: from + 1, End: end}: tier.ErrNotLost,
		{From: from, End: end - 1}: tier.ErrNotLost,
		{From: 0, End: 1}:          tier.ErrNotLost,
	} {
		if err := m.Store.ConfirmLoss(t.Context(), &m.p, asked); !errors.Is(err, want) {
			t.Errorf("%d to %d are lost; %v gives %v", from, end-1, asked, err)
		}
	}
}

func TestRetentionAndErasurePassOverWhatWasGivenUp(t *testing.T) {
	for what, damage := range map[string]func(b []byte) []byte{
		"a block":   func(b []byte) []byte { b[len(b)/2] ^= 1; return b },
		"an object": func([]byte) []byte { return nil },
	} {
		m := newWriterModel(t, 1)
		for range 12 {
			m.publish(100_000)
		}
		m.offload(0)
		m.offload(0)

		name := m.nameOf(m.written[0])
		m.bucket.objects[name] = damage(m.bucket.objects[name])
		found, err := m.Store.CheckPartition(t.Context(), &m.p, tier.CheckOptions{Reads: tier.ReadAll})
		m.check(err)
		lost := found[0].OffsetRange
		m.check(m.Store.ConfirmLoss(t.Context(), &m.p, lost))

		m.p.Tier.Lost = []topic.OffsetRange{lost}
		clear(m.records[lost.From:lost.End])
		m.trim(1)
		_, _, err = m.Store.Keep(t.Context(), &m.p, math.MaxUint64)
		if err != nil || !m.erase() {
			t.Fatalf("%s: nothing is erased, or retention fails with %v", what, err)
		}

		// The new object itself has no trace of the lost records.
		delete(m.bucket.objects, name)
		m.p.Tier.Lost = nil
		m.read(true)
	}
}

func TestTheOriginalStandsInForALateCopyWithoutDeletedRecords(t *testing.T) {
	m := newSmallTier(t, 1)
	original := m.written[slices.IndexFunc(m.written[3:], func(l tierstate.TierLink) bool { return l.Next-l.Base > 2 })+3]
	m.trim(original.Base + 1)
	m.erase()
	if m.needed()[m.nameOf(original)] != nil {
		t.Error("the original is still needed, so its deleted records would stay")
	}

	m.lose(m.p.Tier.Links[:1])
	m.forget()
	m.bucket.objects = m.needed()
	m.search(m.read(false))

	err := m.Store.ConfirmLoss(t.Context(), &m.p, topic.OffsetRange{From: m.p.Low, End: original.Next})
	if !errors.Is(err, tier.ErrNotLost) {
		t.Errorf("giving up its records gives %v", err)
	}

	m.erase()
	m.bucket.objects = m.needed()
	m.read(true)
}

func TestRecordsThatWereGivenUpCountTowardsNoLimit(t *testing.T) {
	m := newSmallTier(t, suite.Seed(t))
	for _, run := range [][]tierstate.TierLink{m.written[:1], m.written[10:13], m.written[38:]} {
		m.lose(run)
		m.p.Tier.Lost = append(m.p.Tier.Lost, topic.OffsetRange{From: run[0].Base, End: run[len(run)-1].Next})
	}

	var readable uint64
	for _, l := range slices.Backward(m.written) {
		if m.p.Tier.IsLost(l.Base) {
			continue
		}

		readable += l.Bytes
		from, bytes, err := m.Store.Keep(t.Context(), &m.p, readable)
		if err != nil || from != l.Base || bytes != readable {
			t.Fatalf("keeping %d bytes keeps %d from %d, want from %d: %v", readable, bytes, from, l.Base, err)
		}
	}
}
