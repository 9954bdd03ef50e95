package segmentstate

import (
	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// Tags of items in a chunk of the layout.
const (
	generationTag = 0
	segmentTag    = 1
	mergeTag      = 2
)

func generationItem(l *plan.Layout) checkpoint.Item {
	return func(f *codec.Fields) { checkpoint.Tag(f, generationTag); f.Uints(&l.Generation) }
}

func segmentItem(id *plan.ID) checkpoint.Item {
	return func(f *codec.Fields) { checkpoint.Tag(f, segmentTag); segmentFields(id, f) }
}

func mergeItem(m *plan.Merge) checkpoint.Item {
	return func(f *codec.Fields) { checkpoint.Tag(f, mergeTag); (*Merge)(m).Fields(f) }
}

// WriteLayout writes the recent merges and the sealed segments. It writes no chunk before the first rotation.
func (v *SegmentView) WriteLayout(w *checkpoint.Writer) {
	l := v.layout
	if len(l.Segments) == 0 {
		return
	}

	w.Begin(checkpoint.Layout)
	w.Put(generationItem(&l))
	for _, m := range l.Merges {
		w.Add(mergeItem(&m))
	}

	for _, id := range l.Segments {
		w.Add(segmentItem(&id))
	}
}

// ReadLayout reads an item of the chunk of the layout.
func (m *Machine) ReadLayout(c *codec.Cursor) error {
	l := &m.layout
	switch checkpoint.TagOf(*c) {
	case generationTag:
		checkpoint.Read(c, generationItem(l))
	case mergeTag:
		var m plan.Merge
		if checkpoint.Read(c, mergeItem(&m)) {
			valid := m.Valid() && len(m.Inputs) > 0 && m.Output.Generation <= l.Generation
			if !valid || len(l.Merges) == plan.MergesKept {
				return checkpoint.Errorf("the merge into segment %s is invalid, or one too many", m.Output)
			}
		}
		l.Merges = append(l.Merges, m)
	default:
		var id plan.ID
		if checkpoint.Read(c, segmentItem(&id)) && id.Generation > l.Generation {
			return checkpoint.Errorf("segment %s after %d merges", id, l.Generation)
		}
		l.Segments = append(l.Segments, id)
	}

	return nil
}

// CheckLayout checks that the segments are in order and end before the active one.
func (v *SegmentView) CheckLayout() error {
	last := uint64(0)
	if n := len(v.layout.Segments); n > 0 {
		last = v.layout.Segments[n-1].Last
	}
	if !plan.Ordered(v.layout.Segments) || last+1 != v.segment {
		return checkpoint.Errorf("the segments up to %d are out of order, or do not reach segment %d", last, v.segment)
	}
	return nil
}

// WriteErasure writes the chunk of erasure, unless it would be empty.
func (v *SegmentView) WriteErasure(w *checkpoint.Writer) {
	if e := v.erasure; e != (Erasure{}) {
		w.Begin(checkpoint.Erasure)
		w.Put(e.Fields)
	}
}

// ReadErasure reads the only item of the chunk of erasure.
func (m *Machine) ReadErasure(c *codec.Cursor) error {
	checkpoint.Read(c, m.erasure.Fields)
	return nil
}
