package state

import (
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// writeTiers writes the Tiering and the tier of each partition. It writes no chunk if nothing was ever offloaded.
func (c *Checkpoint) writeTiers(w *chunkWriter) {
	if c.view.tiering.ID == "" {
		return
	}

	w.begin(chunkTiers)
	w.put(c.view.tiering.item)
	for p := range btree.All(&c.view.parts) {
		if p.Tier != nil && !w.add(tierItem(&p.ID, p.Tier)) {
			return
		}
	}
}

func (r *restorer) readTiering(c *codec.Cursor) error {
	if t := &r.m.next.tiering; read(c, t.item) && t.ID == "" {
		return checkpointError("the tier has no ID")
	}
	return nil
}

func (r *restorer) readTier(c *codec.Cursor) error {
	var id topic.PartitionID
	t := new(Tier)
	if !read(c, tierItem(&id, t)) {
		return nil
	}

	part := r.m.parts[id]
	if part == nil || id <= r.lastTier || t.End <= part.low || t.End > part.next {
		return checkpointError("the tier of partition %d has no partition, does not fit it, or is out of order", id)
	}

	part.tier = t
	r.lastTier = id
	return nil
}

// writeWriters writes the writer IDs and the last resumption. It writes no chunk if it would be empty.
func (c *Checkpoint) writeWriters(w *chunkWriter) {
	if !c.view.writers.isEmpty() {
		w.begin(chunkWriters)
		w.put(c.view.writers.item)
	}
}

func (r *restorer) readWriters(c *codec.Cursor) error {
	writers := &r.m.next.writers
	if read(c, writers.item) && writers.isEmpty() {
		return checkpointError("the chunk of writers is empty")
	}

	return nil
}
