package session

import (
	"bytes"

	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// transcode rewrites the batches in buf[start:] for a native client that takes blobs compressed: it knows zstd, but not
// batch.KafkaRecords. next is the offset after the batches. transcode returns an earlier one if they outgrow maxBytes.
func (r *Reader) transcode(buf []byte, start int, next topic.Offset, maxBytes int) ([]byte, topic.Offset, error) {
	if !batch.HasKafka(buf[start:]) {
		return buf, next, nil
	}

	n := r.caller.Node
	transcode := func(b *batch.Batch) error {
		return b.Transcode(func(plain []byte) []byte {
			blob, _ := n.Compressors.Compress(plain)
			return blob
		})
	}

	var b batch.Batch
	rest := bytes.Clone(buf[start:])
	buf = buf[:start]
	for spent := 0; len(rest) > 0; {
		after, err := batch.Parse(rest, &b)
		if err != nil {
			return nil, 0, err
		}

		// The unpacked size bounds the work and the result. The first batch is always taken, so that the reader advances.
		spent += len(b.Raw) - len(b.Records) + batch.UnpackedLen(b.Records)
		if len(buf) > start && spent > maxBytes {
			r.scanned -= len(rest)
			return buf, b.BaseOffset, nil
		}

		if batch.IsKafka(b.Records) {
			if err := n.Transcoded.Convert(&b, transcode); err != nil {
				return nil, 0, err
			}
		}
		buf = batch.AppendVersion(buf, b.Version(), &b.Meta, b.Records)
		rest = after
	}

	return buf, next, nil
}

// nativeBlob returns a stored blob, or its plain records compressed with zstd if it has batch.KafkaRecords.
func (n *Node) nativeBlob(stored, plain []byte) []byte {
	if !batch.IsKafka(stored) {
		return stored
	}

	blob, _ := n.Compressors.Compress(bytes.Clone(plain)) // Other readers may share plain.
	return blob
}
