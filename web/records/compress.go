package records

import (
	"runtime"

	"github.com/waxwing-mq/waxwing/batch"
	"github.com/waxwing-mq/waxwing/protocol"
)

// compressBytesMin is the smallest batch for which compression saves more than it costs.
const compressBytesMin = 4 << 10

// compressors compress batches as the Go client would have, so that records take the same space on both protocols.
// There is one for each core, however many clients publish.
type compressors chan *batch.Compressor

func newCompressors() compressors {
	idle := make(compressors, runtime.GOMAXPROCS(0))
	for range cap(idle) {
		idle <- new(batch.Compressor)
	}
	return idle
}

// compress replaces the records of large batches. It stops at the first one that does not shrink.
func (idle compressors) compress(batches []protocol.PlainBatch) {
	for i, b := range batches {
		if len(b.Records) < compressBytesMin {
			continue
		}
		c := <-idle
		blob, ok := c.Append(make([]byte, 0, len(b.Records)/2), b.Records)
		if idle <- c; !ok {
			return
		}
		batches[i].Records = blob
	}
}
