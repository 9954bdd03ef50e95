package state

import (
	"cmp"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Tags of items in a chunk of producers.
const (
	producerTag = 0
	windowTag   = 1
)

// producerCheckpoint is the part of a Checkpoint that no View has.
type producerCheckpoint struct {
	producers []checkpointProducer
	windows   []checkpointWindow
	keys      []*idempotencyKey
}

// capture lists the producers, the least recently used first. The result shares their live windows.
func (pm *producerMachine) capture() producerCheckpoint {
	native, kafka := pm.native, pm.kafka
	c := producerCheckpoint{producers: make([]checkpointProducer, 0, len(native.byKey)+len(kafka.byKey)),
		windows: make([]checkpointWindow, 0, native.windows.all+kafka.windows.all), keys: pm.keys.byAge}

	for _, ps := range []*producers{native, kafka} {
		for p := ps.root.oldest(ofAll); p != &ps.root; p = p.links[ofAll].newer {
			c.producers = append(c.producers, checkpointProducer{p.key, p.usedMs, len(p.windows)})
			for id, w := range p.windows {
				c.windows = append(c.windows, checkpointWindow{id, w})
			}
		}
	}
	return c
}

// checkpointProducer is a producer as of the checkpoint. Its windows are the next count entries of Checkpoint.windows.
type checkpointProducer struct {
	key    producerKey
	usedMs int64
	count  int
}

func (p *checkpointProducer) item(f *codec.Fields) {
	tag(f, producerTag)
	codec.Str(f, &p.key.principal, principalBytesMax)
	f.Fixed(p.key.id[:])
	codec.UintMax(f, &p.usedMs, timeMsMax)
}

type checkpointWindow struct {
	partition topic.PartitionID
	window    *window
}

func (c *producerCheckpoint) writeProducers(w *chunkWriter) {
	w.begin(chunkProducers)
	windows := c.windows
	for i := range c.producers {
		p := &c.producers[i]
		w.put(p.item)

		// The windows were collected in map order. Sort a copy, because several goroutines may encode one checkpoint.
		own := slices.Clone(windows[:p.count])
		windows = windows[p.count:]
		slices.SortFunc(own, func(a, b checkpointWindow) int { return cmp.Compare(a.partition, b.partition) })

		for _, at := range own {
			w.buf = at.window.appendItem(w.buf, at.partition)
			if !w.split() {
				return
			}
		}

		if !w.split() {
			return
		}
	}
}

const windowItemFields = 5

// appendItem encodes a window. It avoids the slower field visitor, because a checkpoint can have millions of batches.
func (w *window) appendItem(dst []byte, id topic.PartitionID) []byte {
	dst = codec.AppendArray(dst, windowItemFields)
	dst = codec.AppendUint(dst, windowTag)
	dst = codec.AppendUint(dst, uint64(id))
	dst = codec.AppendUint(dst, w.epoch)
	dst = codec.AppendUint(dst, w.next)
	dst = codec.AppendArray(dst, 3*len(w.batches))

	for i := range w.batches {
		s := w.batches[i]
		dst = codec.AppendUint(dst, uint64(s.offset))
		dst = codec.AppendUint(dst, uint64(s.timeMs))
		dst = codec.AppendUint(dst, uint64(s.count))
	}
	return dst
}

func (c *producerCheckpoint) writeIdempotencyKeys(w *chunkWriter) {
	addAll(w, chunkIdempotency, slices.Values(c.keys), func(k *idempotencyKey) itemFields { return k.item })
}

// readProducerItem reads a producer, or a window of the last producer.
func (pm *producerMachine) readProducerItem(r *restorer, c *codec.Cursor) error {
	if tagOf(*c) == windowTag {
		return pm.readWindow(r, c)
	}

	var p checkpointProducer
	if !read(c, p.item) {
		return nil
	}

	ps, key := pm.setOf(p.key.id), p.key
	if key.principal == "" || ps.byKey[key] != nil || uint64(len(ps.byKey)) >= r.want.producers {
		return checkpointError("producer %x of %q appears twice, or is one too many", key.id, key.principal)
	}

	r.lastProducer = ps.link(key)
	r.lastProducer.usedMs = p.usedMs
	return nil
}

// readWindow reads a window of the last producer. It is decoded by hand, to match window.appendItem.
func (pm *producerMachine) readWindow(r *restorer, c *codec.Cursor) error {
	if c.Array(windowItemFields) != windowItemFields || c.Uint() != windowTag {
		c.Fail(codec.ErrCount)
	}

	id := topic.PartitionID(c.Uint())
	w := &window{epoch: c.Uint(), next: c.Uint()}

	// The batches are one flat array, with three numbers for each.
	n := c.Array(3 * WindowBatches)
	for range n / 3 {
		w.batches = append(w.batches,
			sentBatch{offset: topic.Offset(c.UintMax(math.MaxInt64)), timeMs: int64(c.UintMax(timeMsMax)),
				count: uint32(c.UintMax(sequenceMask))})
	}

	if c.Err() != nil {
		return nil
	}

	part := pm.m.parts[id]
	wholeBatches := n > 0 && n%3 == 0
	if part == nil || r.lastProducer == nil || r.lastProducer.windows[id] != nil || !wholeBatches {
		return checkpointError("a window on partition %d has no partition, no producer, or appears twice", id)
	}

	pm.setOf(r.lastProducer.key.id).linkWindow(r.lastProducer, part, w)
	return nil
}

func (pm *producerMachine) readIdempotencyKey(_ *restorer, c *codec.Cursor) error {
	k := new(idempotencyKey)
	ks := pm.keys
	if !read(c, k.item) {
		return nil
	}

	n := len(ks.byAge)
	inOrder := n == 0 || k.timeMs >= ks.byAge[n-1].timeMs
	if ks.byID[k.id] != nil || len(k.offsets) == 0 || !inOrder {
		return checkpointError("idempotency key %x appears twice, has no batch or is out of order", k.id.key)
	}

	ks.add(k)
	return nil
}
