package segmentsync

import (
	"errors"
	"log/slog"
	"net"
	"sync"
	"testing"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/storage"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// sealedLog returns a log with one sealed segment, whose files grow with checkpointBytes.
func sealedLog(t *testing.T, checkpointBytes int) *storage.Log {
	l := emptyLog(t)
	checkpoint := func(yield func([]byte) bool) { yield(make([]byte, checkpointBytes)) }
	must(t, l.Rotate(storage.Rotation{Number: 1, Point: storage.LogPosition{Index: 1, Term: 1}, Checkpoint: checkpoint}))
	must(t, l.WaitSealed(t.Context(), 1))
	return l
}

func emptyLog(t *testing.T) *storage.Log {
	l, err := storage.Open(storage.Options{Dir: t.TempDir()})
	must(t, err)

	var running sync.WaitGroup
	running.Go(func() { _ = l.Run(t.Context()) })
	t.Cleanup(func() {
		running.Wait()
		must(t, l.Close())
	})
	return l
}

// serveBy answers each request from the log that choose returns.
func serveBy(conn net.Conn, choose func(*protocol.SegmentRead) *storage.Log) {
	in := protocol.NewFrameReader(conn, protocol.SegmentFrameBytesMax)
	for body, err := in.Next(); err == nil; body, err = in.Next() {
		id, m, _ := protocol.Decode(body)
		ask := m.(*protocol.SegmentRead)
		answer := NewServer(choose(ask), slog.Default()).read("n2", ask, make([]byte, protocol.SegmentPartBytes))
		_, _ = conn.Write(protocol.AppendFrame(nil, answer, id))
	}
}

func TestSegmentThatIsRewrittenDuringItsTransferIsNotCorrupt(t *testing.T) {
	before, after := sealedLog(t, 10), sealedLog(t, 500)
	listing, _ := before.Exporter.Listing()

	for _, want := range []error{errRewritten, storage.ErrWrongSegment} {
		ours, theirs := net.Pipe()
		hasBegun := false
		go serveBy(theirs, func(ask *protocol.SegmentRead) *storage.Log {
			isDescription := ask.File == storage.SealedFile
			hasBegun = hasBegun || !isDescription
			if isDescription && (!hasBegun || errors.Is(want, storage.ErrWrongSegment)) {
				return before
			}
			return after
		})

		importer := emptyLog(t).Importer
		segment := importer.MissingSegments(listing)[0]
		c := &client{conn: ours, in: protocol.NewFrameReader(ours, protocol.SegmentFrameBytesMax)}
		if err := c.fetch(t.Context(), importer.Receive(segment), segment, false); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
		must(t, ours.Close())
	}
}
