package tierstate

import (
	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/codec"
)

// WriteTiering begins the chunk of tiers. It writes nothing, and returns false, if nothing was ever offloaded.
func (v *TierView) WriteTiering(w *checkpoint.Writer) bool {
	if v.tiering.ID == "" {
		return false
	}

	w.Begin(checkpoint.Tiers)
	w.Put(v.tiering.item)
	return true
}

// ReadTiering reads the first item of the chunk of tiers.
func (m Machine) ReadTiering(c *codec.Cursor) error {
	if t := &m.tiering; checkpoint.Read(c, t.item) && t.ID == "" {
		return checkpoint.Errorf("the tier has no ID")
	}
	return nil
}

// WriteWriters writes the writer IDs and when deletions were resumed. It writes no chunk if it would be empty.
func (v *TierView) WriteWriters(w *checkpoint.Writer) {
	if !v.writers.isEmpty() {
		w.Begin(checkpoint.Writers)
		w.Put(v.writers.item)
	}
}

// ReadWriters reads the only item of the chunk of writers.
func (m Machine) ReadWriters(c *codec.Cursor) error {
	writers := &m.writers
	if checkpoint.Read(c, writers.item) && writers.isEmpty() {
		return checkpoint.Errorf("the chunk of writers is empty")
	}

	return nil
}

func (t *Tiering) item(f *codec.Fields) {
	codec.Str(f, &t.ID, field.ClusterIDBytesMax)
	f.Uints(&t.Changed, &t.Swept)
	codec.Packed(f, &t.GCSnapshots, GCSnapshotsMax, (*GCSnapshot).Fields)
}
