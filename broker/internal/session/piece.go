package session

import (
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// piecesMax bounds the work for a batch that exceeds a share, because the whole batch is read for each piece.
const piecesMax = 32

// pieceBytes returns how much of a batch of this unpacked size may be delivered now.
func (s *Share) pieceBytes(batchBytes int) int {
	return max(s.Room(), shareBytesMin, batchBytes/piecesMax)
}

// pieceOf returns the records of an unpacked batch from an offset on, as stored batches of about maxBytes, and the
// offset at which to continue. It returns at least one record if there is one.
func pieceOf(b *batch.Batch, from topic.Offset, maxBytes int) (piece []byte, next topic.Offset, err error) {
	// Each run of consecutive offsets becomes a batch, so that none needs a list of removed records.
	run := b.Meta
	run.Count = 0
	run.Removed = ""
	var records []byte
	endRun := func() {
		if run.Count > 0 {
			piece = batch.AppendVersion(piece, b.Version(), &run, records)
			run.Count = 0
			records = records[:0]
		}
	}

	next = b.End()
	err = b.Each(func(at topic.Offset, _ *batch.Record, raw []byte) bool {
		if at < from {
			return true
		}
		if size := len(piece) + len(records); size > 0 && size+len(raw) > maxBytes {
			next = at
			return false
		}

		if at != run.End() {
			endRun()
			run.BaseOffset = at
		}
		run.Count++
		records = append(records, raw...)
		return true
	})

	endRun()
	return piece, next, err
}
