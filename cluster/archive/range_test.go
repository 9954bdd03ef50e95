package archive_test

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/snapshot"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

type countingReader struct {
	io.ReaderAt
	bytes int
}

func (c *countingReader) ReadAt(p []byte, at int64) (int, error) {
	c.bytes += len(p)
	return c.ReaderAt.ReadAt(p, at)
}

// sealedLog returns a log whose first segment has a thin partition between two thick ones.
func sealedLog(t *testing.T, thin topic.PartitionID) *storage.Log {
	log := must(storage.Open(storage.Options{Dir: t.TempDir(), OnFatal: func(err error) { t.Error(err) }}))
	ran := make(chan error)
	go func() { ran <- log.Run(t.Context()) }()
	t.Cleanup(func() {
		if err := errors.Join(<-ran, log.Close()); err != nil {
			t.Error(err)
		}
	})

	var batches []storage.Batch
	for offset := range topic.Offset(8) {
		for p, size := range map[topic.PartitionID]int{thin - 1: 300_000, thin: 1_000, thin + 1: 300_000} {
			body := make([]byte, size)
			_, _ = rand.Read(body)
			meta := batch.Meta{Partition: p, BaseOffset: offset, Count: 1, Publisher: "spiffe://td/client/a"}
			batches = append(batches, storage.Batch{Partition: p, Base: offset, Count: 1,
				Raw: batch.Append(nil, &meta, batch.AppendRecord(nil, &batch.Record{Body: body}))})
		}
	}

	end := storage.Rotation{Number: 1, Point: storage.LogPosition{Index: 9, Term: 1},
		Checkpoint: slices.Values([][]byte{[]byte("state")})}
	if err := errors.Join(log.Append(batches), log.Rotate(end), log.WaitSealed(t.Context(), 1)); err != nil {
		t.Fatal(err)
	}
	return log
}

// The test knows only the documented format, as a later version would.
func TestOnePartitionOfASegmentCanBeReadByRange(t *testing.T) {
	const thin topic.PartitionID = 2
	s, log := newSite(t), sealedLog(t, thin)
	pin := log.Exporter.Pin()
	defer pin.Release()
	ids, _ := pin.Segments()
	export := must(pin.ExportSegment(ids[0], snapshot.Head{Cluster: "A", Node: "n1"}))
	defer export.Close()
	sealed := must(s.writer.Segment(ids[0], 1, export))
	object := must(io.ReadAll(sealed))

	counted := &countingReader{ReaderAt: bytes.NewReader(object)}
	content, size, err := s.reader.DecryptAt(sealed.Name, counted, int64(len(object)))
	if err != nil {
		t.Fatal(err)
	}
	read := func(from, to int64) []byte { return must(io.ReadAll(io.NewSectionReader(content, from, to-from))) }
	const chunkHead, valueHead, endChunk, mark = 9, 16, 9 + 40, 32
	end := size - endChunk - 4
	index := read(end-mark*int64(binary.BigEndian.Uint32(read(end, end+4))), end)
	if len(index) < 5*mark {
		t.Errorf("%d marks for 4.8 MB in three partitions", len(index)/mark)
	}
	for topic.PartitionID(binary.BigEndian.Uint64(index)) != thin {
		index = index[mark:]
	}
	var got []byte
	values := read(int64(binary.BigEndian.Uint64(index[16:])), int64(binary.BigEndian.Uint64(index[mark+16:])))
	for len(values) > 0 {
		next := chunkHead + binary.BigEndian.Uint32(values[1:])
		got, values = append(got, values[chunkHead+valueHead:next]...), values[next:]
	}
	want, next, _, err := log.Read(thin, 0, 1<<20, nil)
	if err != nil || next != 8 || !bytes.Equal(got, want) {
		t.Errorf("got %d bytes of batches, want %d up to offset %d: %v", len(got), len(want), next, err)
	}
	if counted.bytes > len(object)/10 {
		t.Errorf("%d of %d bytes were read", counted.bytes, len(object))
	}
}
