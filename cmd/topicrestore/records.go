package topicrestore

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"github.com/waxwing-mq/waxwing/client/topicimport"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// gatheredBytesMax limits the batches of all partitions that wait for their frame to fill.
const gatheredBytesMax = 16 << 20

// errStopped ends the reading of the source when the client takes no more frames.
var errStopped = errors.New("the import has stopped")

// sendRecords writes the records that the import lacks.
func (r *restore) sendRecords(ctx context.Context) error {
	const step = "writing records"
	r.Progress(step, r.stored, r.result.Offsets)

	var from []topic.Offset
	for _, next := range r.begun.Next {
		from = append(from, topic.Offset(next))
	}

	var inFlight []uint64 // the number of offsets in each frame that has no answer, the oldest first
	frames := func(yield func(*protocol.ImportAppend, error) bool) {
		f := framer{open: make([]frame, len(from))}
		f.send = func(partition uint32, full frame) bool {
			inFlight = append(inFlight, full.offsets)
			batches := slices.Concat(full.batches...)
			return yield(&protocol.ImportAppend{Name: r.name, ID: r.begun.ID, Partition: partition, Batches: batches}, nil)
		}

		err := r.source.Read(ctx, from, f.add)
		if err == nil {
			f.flushAll()
		} else if !f.stopped {
			yield(nil, err)
		}
	}

	return topicimport.Records(ctx, r.client, frames, func(*protocol.ImportAppend) {
		r.stored += inFlight[0]
		inFlight = inFlight[1:]
		r.Progress(step, r.stored, r.result.Offsets)
	})
}

// frame has consecutive batches of one partition.
type frame struct {
	batches [][]byte
	bytes   int // as batch.ImportSize counts them
	offsets uint64
}

// framer gathers batches into frames. The source mixes its partitions, and may have a batch for each record.
type framer struct {
	transcoder

	send    func(partition uint32, full frame) (more bool)
	open    []frame // by partition
	bytes   int     // of all open frames
	stopped bool    // send has returned false
}

// add copies a batch into the frame of its partition.
func (f *framer) add(partition uint32, b *batch.Batch) error {
	if err := f.transcode(b); err != nil {
		return err
	}

	size := batch.ImportSize(b)
	open := &f.open[partition]

	if open.bytes+size > protocol.ImportBytes {
		f.flush(partition)
	}
	if f.bytes+size > gatheredBytesMax {
		f.flushAll()
	}
	if f.stopped {
		return errStopped
	}

	open.batches = append(open.batches, bytes.Clone(b.Raw))
	open.offsets += uint64(b.Count)
	open.bytes += size
	f.bytes += size
	return nil
}

func (f *framer) flush(partition uint32) {
	full := f.open[partition]
	if len(full.batches) == 0 || f.stopped {
		return
	}

	f.open[partition] = frame{}
	f.bytes -= full.bytes
	f.stopped = !f.send(partition, full)
}

func (f *framer) flushAll() {
	for partition := range f.open {
		f.flush(uint32(partition))
	}
}
