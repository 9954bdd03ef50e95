package archive_test

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"io"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/snapshot"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/brokertest"
)

type countingReader struct {
	io.ReaderAt
	bytes int
}

func (c *countingReader) ReadAt(p []byte, at int64) (int, error) {
	c.bytes += len(p)
	return c.ReaderAt.ReadAt(p, at)
}

// The test knows only the documented format, as a later version would.
func TestOnePartitionOfASegmentCanBeReadByRange(t *testing.T) {
	s := newSite(t)
	n := brokertest.Start(t, brokertest.Options{PKI: s.pki})
	c := n.Cluster.Native("orders")
	for range 8 {
		for _, to := range []struct {
			name topic.Name
			size int
		}{{"before", 300_000}, {"thin", 1_000}, {"behind", 300_000}} {
			body := make([]byte, to.size)
			_, _ = rand.Read(body)
			must(c.Publish(t.Context(), string(to.name), client.Record{Body: body}))
		}
	}
	must(n.Replica.Snapshot(t.Context(), "test")).Close()
	pin := n.Log.Pin()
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
	thin, _ := n.Replica.View().Topic("thin")
	for topic.PartitionID(binary.BigEndian.Uint64(index)) != thin.Partitions[0] {
		index = index[mark:]
	}
	var got []byte
	values := read(int64(binary.BigEndian.Uint64(index[16:])), int64(binary.BigEndian.Uint64(index[mark+16:])))
	for len(values) > 0 {
		next := chunkHead + binary.BigEndian.Uint32(values[1:])
		got, values = append(got, values[chunkHead+valueHead:next]...), values[next:]
	}
	want, next, _, err := n.Log.Read(thin.Partitions[0], 0, 1<<20, nil)
	if err != nil || next != 8 || !bytes.Equal(got, want) {
		t.Errorf("got %d bytes of batches, want %d up to offset %d: %v", len(got), len(want), next, err)
	}
	if counted.bytes > len(object)/10 {
		t.Errorf("%d of %d bytes were read", counted.bytes, len(object))
	}
}
