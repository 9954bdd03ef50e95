package session

import (
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

func TestPiecesHaveEveryRecordOfACompactedBatch(t *testing.T) {
	const removed = "\x00\x01" + "\x03\x02" + "\x03\x01" // 100, 104, 105 and 109
	whole := batch.Batch{BaseOffset: 100, Count: 10, Removed: removed}
	offsets := []topic.Offset{101, 102, 103, 106, 107, 108}
	for _, at := range offsets {
		whole.Records = batch.AppendRecord(whole.Records, &batch.Record{Body: slices.Repeat([]byte{byte(at)}, 1000)})
	}
	if _, err := batch.Parse(batch.Append(nil, &whole.Meta, whole.Records), &whole); err != nil {
		t.Fatal(err)
	}

	for maxBytes, wantPieces := range map[int]int{1: 5, 2500: 3, 4500: 2, 10_000: 1} {
		var got []topic.Offset
		pieces := 0
		for from := offsets[1]; from < whole.End(); pieces++ {
			piece, next, err := pieceOf(&whole, from, maxBytes)
			for err == nil && len(piece) > 0 {
				var b batch.Batch
				if piece, err = batch.Parse(piece, &b); err != nil {
					break
				}
				err = b.Each(func(at topic.Offset, r *batch.Record, _ []byte) bool {
					if r.Body[0] == byte(at) {
						got = append(got, at)
					}
					return true
				})
			}
			if err != nil {
				t.Fatal(err)
			}
			from = next
		}

		if !slices.Equal(got, offsets[1:]) || pieces != wantPieces {
			t.Errorf("%d bytes: %d pieces have %v, want %d with %v", maxBytes, pieces, got, wantPieces, offsets[1:])
		}
	}
}
