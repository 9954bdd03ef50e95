package state

import (
	"iter"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// writeTiers writes the Tiering and the tier of each partition. It writes no chunk if nothing was ever offloaded.
func (v *tierView) writeTiers(w *chunkWriter, parts iter.Seq[*Partition]) {
	if v.tiering.ID == "" {
		return
	}

	w.begin(chunkTiers)
	w.put(v.tiering.item)
	for p := range parts {
		if p.Tier != nil && !w.add(tierItem(&p.ID, p.Tier)) {
			return
		}
	}
}

func (tm *tierMachine) readTiering(_ *restorer, c *codec.Cursor) error {
	if t := &tm.tiering; read(c, t.item) && t.ID == "" {
		return checkpointError("the tier has no ID")
	}
	return nil
}

func (tm *tierMachine) readTier(r *restorer, c *codec.Cursor) error {
	var id topic.PartitionID
	t := new(Tier)
	if !read(c, tierItem(&id, t)) {
		return nil
	}

	part := tm.m.parts[id]
	if part == nil || id <= r.lastTier || t.End <= part.low || t.End > part.next {
		return checkpointError("the tier of partition %d has no partition, does not fit it, or is out of order", id)
	}

	part.tier = t
	r.lastTier = id
	return nil
}

// writeWriters writes the writer IDs and when deletions were resumed. It writes no chunk if it would be empty.
func (v *tierView) writeWriters(w *chunkWriter) {
	if !v.writers.isEmpty() {
		w.begin(chunkWriters)
		w.put(v.writers.item)
	}
}

func (tm *tierMachine) readWriters(_ *restorer, c *codec.Cursor) error {
	writers := &tm.writers
	if read(c, writers.item) && writers.isEmpty() {
		return checkpointError("the chunk of writers is empty")
	}

	return nil
}
