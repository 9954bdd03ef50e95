package session

import (
	"runtime"
	"sync"

	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// compressBytesMin is the smallest blob for which compression saves more than it costs, as in package client.
const compressBytesMin = 4 << 10

// Compressors compress the blobs of HTTPS and Kafka clients as the Go client would have, so that records take the same
// space on all protocols. A node has one for each core, however many clients publish.
type Compressors chan *batch.Compressor

var compressBuffers = sync.Pool{New: func() any { return new([]byte) }}

// NewCompressors makes the compressors of a node. They take memory only once they are used.
func NewCompressors() Compressors {
	idle := make(Compressors, runtime.GOMAXPROCS(0))
	for range cap(idle) {
		idle <- new(batch.Compressor)
	}
	return idle
}

// Compress overwrites a large blob with its compressed form, and returns that. If the blob does not shrink, it stays as
// it is and tryNext is false: the other blobs of its request are probably alike. It may be called by many goroutines.
func (idle Compressors) Compress(blob []byte) (_ []byte, tryNext bool) {
	if len(blob) < compressBytesMin {
		return blob, true
	}

	c := <-idle
	buf := compressBuffers.Get().(*[]byte)
	defer compressBuffers.Put(buf)

	*buf, tryNext = c.Append((*buf)[:0], blob)
	idle <- c
	if tryNext {
		blob = append(blob[:0], *buf...)
	}
	return blob, tryNext
}
