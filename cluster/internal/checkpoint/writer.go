package checkpoint

import (
	"iter"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
)

// ChunkBytes is the target size of a chunk. A chunk ends after the item that reaches this size.
const ChunkBytes = 256 << 10

// Writer builds chunks and passes them on. All chunks share one buffer.
type Writer struct {
	yield func([]byte) bool
	buf   []byte
	kind  Kind   // the kind of the current chunk
	count uint64 // the number of chunks yielded so far
	items uint64 // the number of calls of Split
	ended bool   // The consumer wants no more chunks.

	version uint8 // the version of the checkpoint format
}

// NewWriter returns a writer for a version of format.Checkpoint. yield returns false if it wants no more chunks.
func NewWriter(version uint8, yield func([]byte) bool) *Writer {
	// The spare capacity is for the item that crosses the target size.
	return &Writer{yield: yield, buf: make([]byte, 0, ChunkBytes+4096), version: version}
}

// Items returns how often Split was called, also through Add.
func (w *Writer) Items() uint64 { return w.items }

// Ended reports whether the consumer wants no more chunks.
func (w *Writer) Ended() bool { return w.ended }

// Begin passes on the current chunk and starts one of kind k.
func (w *Writer) Begin(k Kind) {
	w.Flush()
	w.kind = k
	w.buf = append(format.Checkpoint.AppendHeader(w.buf[:0], w.version), byte(k))
}

// Put adds an item to the current chunk.
func (w *Writer) Put(it Item) {
	w.buf = codec.AppendStruct(w.buf, it)
}

// PutEncoded is Put for an item that a function appends by hand.
func (w *Writer) PutEncoded(appendItem func([]byte) []byte) { w.buf = appendItem(w.buf) }

// Add is Put, but starts a new chunk if the current one is full. It returns false if the consumer wants no more.
func (w *Writer) Add(it Item) bool {
	w.Put(it)
	return w.Split()
}

// AddAll adds an item for each value to chunks of kind k. Without values it begins no chunk.
func AddAll[T any](w *Writer, k Kind, values iter.Seq[T], item func(T) Item) {
	for value := range values {
		if w.kind != k {
			w.Begin(k)
		}
		if !w.Add(item(value)) {
			return
		}
	}
}

// Split is called after an item, and starts a new chunk if the current one is full. It returns false if the consumer
// wants no more chunks.
func (w *Writer) Split() bool {
	w.items++
	if len(w.buf) >= ChunkBytes {
		w.Begin(w.kind)
	}
	return !w.ended
}

// Flush passes on the current chunk, even one without items.
func (w *Writer) Flush() {
	if len(w.buf) == 0 || w.ended {
		return
	}
	w.ended = !w.yield(w.buf)
	w.count++
}

// End writes the last chunk.
func (w *Writer) End() {
	// Beginning the last chunk flushes the previous one, so the count includes it.
	w.Begin(End)
	w.Put(Numbers(&w.count))
	w.Flush()
}
