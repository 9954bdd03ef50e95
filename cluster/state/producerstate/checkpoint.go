package producerstate

import (
	"cmp"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Tags of items in a chunk of producers.
const (
	producerTag = 0
	windowTag   = 1
)

// Checkpoint is the part of a Checkpoint that no View has.
type Checkpoint struct {
	producers []checkpointProducer
	windows   []checkpointWindow
	keys      keyQueue
	packsKeys bool // see feature.PackedKeys
}

// Capture lists the producers, the least recently used first. The result shares their live windows.
func (m *Machine) Capture() Checkpoint {
	native, kafka := m.native, m.kafka
	c := Checkpoint{producers: make([]checkpointProducer, 0, len(native.byKey)+len(kafka.byKey)),
		windows: make([]checkpointWindow, 0, native.windows.Total()+kafka.windows.Total()), keys: m.keys.capture(),
		packsKeys: m.parts.Has(feature.PackedKeys)}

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

// ShareWindows makes the machine copy each window before it changes it, so that a capture stays valid.
func (m *Machine) ShareWindows() {
	m.native.generation++
	m.kafka.generation++
}

// Counts returns the numbers of producers and windows, for the head.
func (c *Checkpoint) Counts() (producers, windows uint64) {
	return uint64(len(c.producers)), uint64(len(c.windows))
}

// checkpointProducer is a producer as of the checkpoint. Its windows are the next count entries of Checkpoint.windows.
type checkpointProducer struct {
	key    producerKey
	usedMs int64
	count  int
}

func (p *checkpointProducer) item(f *codec.Fields) {
	checkpoint.Tag(f, producerTag)
	codec.Str(f, &p.key.principal, field.PrincipalBytesMax)
	f.Fixed(p.key.id[:])
	codec.UintMax(f, &p.usedMs, field.TimeMsMax)
}

type checkpointWindow struct {
	partition topic.PartitionID
	window    *window
}

// WriteProducers writes the chunks of producers.
func (c *Checkpoint) WriteProducers(w *checkpoint.Writer) {
	w.Begin(checkpoint.Producers)
	windows := c.windows
	for i := range c.producers {
		p := &c.producers[i]
		w.Put(p.item)

		// The windows were collected in map order. Sort a copy, because several goroutines may encode one checkpoint.
		own := slices.Clone(windows[:p.count])
		windows = windows[p.count:]
		slices.SortFunc(own, func(a, b checkpointWindow) int { return cmp.Compare(a.partition, b.partition) })

		for _, at := range own {
			w.PutEncoded(func(dst []byte) []byte { return at.window.appendItem(dst, at.partition) })
			if !w.Split() {
				return
			}
		}

		if !w.Split() {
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

// WriteIdempotencyKeys writes the chunks of idempotency keys.
func (c *Checkpoint) WriteIdempotencyKeys(w *checkpoint.Writer) {
	if c.packsKeys {
		checkpoint.AddAll(w, checkpoint.KeyPages, c.keys.repacked(), func(p *keyPage) checkpoint.Item { return p.item })
		return
	}
	checkpoint.AddAll(w, checkpoint.Idempotency, c.keys.all(), func(k *idempotencyKey) checkpoint.Item { return k.item })
}

// Reader fills an empty machine from a checkpoint, one item at a time.
type Reader struct {
	m                  *Machine
	producers, windows uint64 // as the head has announced
	lastProducer       *producer
}

// NewReader returns a reader for m.
func (m *Machine) NewReader() *Reader { return &Reader{m: m} }

// Expect sets the numbers of items that the head has announced.
func (r *Reader) Expect(producers, windows uint64) {
	r.producers = producers
	r.windows = windows
}

// Finish checks the numbers of items.
func (r *Reader) Finish() error {
	native, kafka := r.m.native, r.m.kafka
	return cmp.Or(
		checkpoint.CheckCount("producers", len(native.byKey)+len(kafka.byKey), r.producers),
		checkpoint.CheckCount("windows", native.windows.Total()+kafka.windows.Total(), r.windows))
}

// ReadProducerItem reads a producer, or a window of the last producer.
func (r *Reader) ReadProducerItem(c *codec.Cursor) error {
	if checkpoint.TagOf(*c) == windowTag {
		return r.readWindow(c)
	}

	var p checkpointProducer
	if !checkpoint.Read(c, p.item) {
		return nil
	}

	ps, key := r.m.setOf(p.key.id), p.key
	if key.principal == "" || ps.byKey[key] != nil || uint64(len(ps.byKey)) >= r.producers {
		return checkpoint.Errorf("producer %x of %q appears twice, or is one too many", key.id, key.principal)
	}

	r.lastProducer = ps.link(key)
	r.lastProducer.usedMs = p.usedMs
	return nil
}

// readWindow reads a window of the last producer. It is decoded by hand, to match window.appendItem.
func (r *Reader) readWindow(c *codec.Cursor) error {
	if c.Array(windowItemFields) != windowItemFields || c.Uint() != windowTag {
		c.Fail(codec.ErrCount)
	}

	id := topic.PartitionID(c.Uint())
	w := &window{epoch: c.Uint(), next: c.Uint()}

	// The batches are one flat array, with three numbers for each.
	n := c.Array(3 * WindowBatches)
	for range n / 3 {
		w.batches = append(w.batches,
			sentBatch{offset: topic.Offset(c.UintMax(math.MaxInt64)), timeMs: int64(c.UintMax(field.TimeMsMax)),
				count: uint32(c.UintMax(sequenceMask))})
	}

	if c.Err() != nil {
		return nil
	}

	part := r.m.parts.Find(id)
	wholeBatches := n > 0 && n%3 == 0
	if part == nil || r.lastProducer == nil || r.lastProducer.windows[id] != nil || !wholeBatches {
		return checkpoint.Errorf("a window on partition %d has no partition, no producer, or appears twice", id)
	}

	r.m.setOf(r.lastProducer.key.id).linkWindow(r.lastProducer, part, w)
	return nil
}

// ReadIdempotencyKey reads an item of the chunk of idempotency keys.
func (r *Reader) ReadIdempotencyKey(c *codec.Cursor) error {
	var k idempotencyKey
	if !checkpoint.Read(c, k.item) {
		return nil
	}
	if r.m.keys.find(k.id) != nil {
		return checkpoint.Errorf("idempotency key %x appears twice", k.id.key)
	}
	return r.addKey(&k)
}

// ReadKeyPage reads a page of idempotency keys. It does not search for duplicates, which would take most of a restart's
// time. The set tolerates them.
func (r *Reader) ReadKeyPage(c *codec.Cursor) error {
	var page keyPage
	if !checkpoint.Read(c, page.item) {
		return nil
	}

	var k idempotencyKey
	for data := page.data; len(data) > 0; {
		rest, ok := page.readKey(data, &k)
		if !ok {
			return checkpoint.Errorf("a page of idempotency keys is malformed at byte %d", len(page.data)-len(data))
		}
		if err := r.addKey(&k); err != nil {
			return err
		}
		data = rest
	}
	return nil
}

func (r *Reader) addKey(k *idempotencyKey) error {
	keys := r.m.keys
	if len(k.offsets) == 0 || k.timeMs < keys.newestMs {
		return checkpoint.Errorf("idempotency key %x has no batch or is out of order", k.id.key)
	}

	keys.add(k)
	return nil
}
