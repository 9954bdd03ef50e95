package state

import (
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// Tags of items in a chunk of the layout.
const (
	generationTag = 0
	segmentTag    = 1
	mergeTag      = 2
)

func generationItem(l *plan.Layout) itemFields {
	return func(f *codec.Fields) { tag(f, generationTag); f.Uints(&l.Generation) }
}

func segmentItem(id *plan.ID) itemFields {
	return func(f *codec.Fields) { tag(f, segmentTag); segmentFields(id, f) }
}

func mergeItem(m *plan.Merge) itemFields {
	return func(f *codec.Fields) { tag(f, mergeTag); (*Merge)(m).fields(f) }
}

// writeLayout writes the recent merges and the sealed segments. It writes no chunk before the first rotation.
func (v *segmentView) writeLayout(w *chunkWriter) {
	l := v.layout
	if len(l.Segments) == 0 {
		return
	}

	w.begin(chunkLayout)
	w.put(generationItem(&l))
	for _, m := range l.Merges {
		w.add(mergeItem(&m))
	}

	for _, id := range l.Segments {
		w.add(segmentItem(&id))
	}
}

func (sm *segmentMachine) readLayout(_ *restorer, c *codec.Cursor) error {
	l := &sm.layout
	switch tagOf(*c) {
	case generationTag:
		read(c, generationItem(l))
	case mergeTag:
		var m plan.Merge
		if read(c, mergeItem(&m)) {
			valid := m.Valid() && len(m.Inputs) > 0 && m.Output.Generation <= l.Generation
			if !valid || len(l.Merges) == plan.MergesKept {
				return checkpointError("the merge into segment %s is invalid, or one too many", m.Output)
			}
		}
		l.Merges = append(l.Merges, m)
	default:
		var id plan.ID
		if read(c, segmentItem(&id)) && id.Generation > l.Generation {
			return checkpointError("segment %s after %d merges", id, l.Generation)
		}
		l.Segments = append(l.Segments, id)
	}

	return nil
}

// checkLayout checks that the segments are in order and end before the active one.
func (v *segmentView) checkLayout() error {
	last := uint64(0)
	if n := len(v.layout.Segments); n > 0 {
		last = v.layout.Segments[n-1].Last
	}
	if !plan.Ordered(v.layout.Segments) || last+1 != v.segment {
		return checkpointError("the segments up to %d are out of order, or do not reach segment %d", last, v.segment)
	}
	return nil
}

func (v *segmentView) writeErasure(w *chunkWriter) {
	if e := v.erasure; e != (Erasure{}) {
		w.begin(chunkErasure)
		w.put(e.fields)
	}
}

func (sm *segmentMachine) readErasure(_ *restorer, c *codec.Cursor) error {
	read(c, sm.erasure.fields)
	return nil
}
