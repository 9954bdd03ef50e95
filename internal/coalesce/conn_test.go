package coalesce_test

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/internal/coalesce"
)

// socket counts the writes that would be system calls.
type socket struct {
	net.Conn
	writes int
}

func (s *socket) Write(p []byte) (int, error) {
	s.writes++
	return s.Conn.Write(p)
}

// link is a TLS connection between two nodes, without a buffer in between.
type link struct {
	sender, receiver *tls.Conn
	socket           *socket
}

func connect(t *testing.T, node *identity.Source) *link {
	t.Helper()
	near, far := net.Pipe()
	t.Cleanup(func() { near.Close() })

	l := &link{socket: &socket{Conn: near}}
	l.sender = tls.Server(&coalesce.Conn{Conn: l.socket}, node.ServerConfig(identity.PeerPort))
	l.receiver = tls.Client(far, node.DialConfig("n1"))
	l.send(t, 1) // This completes the handshake.
	return l
}

// send checks that random bytes arrive unchanged, and returns how many writes that has taken.
func (l *link) send(t *testing.T, size int) (writes int) {
	t.Helper()
	sent := make([]byte, size)
	rand.Read(sent)

	received := make(chan []byte, 1)
	go func() {
		all, _ := io.ReadAll(io.LimitReader(l.receiver, int64(size)))
		received <- all
	}()

	before := l.socket.writes
	n, err := coalesce.Write(l.sender, sent)
	if n != size || err != nil {
		t.Fatalf("%d of %d bytes were written: %v", n, size, err)
	}

	got := <-received
	if !bytes.Equal(got, sent) {
		t.Fatalf("%d bytes have not arrived unchanged", size)
	}
	return l.socket.writes - before
}

func TestLargeWritesTakeFewCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := connect(t, identitytest.New(t).Source("n1"))
		for size, want := range map[int]int{1: 1, 16<<10 + 1: 1, 250_000: 1, 1_000_000: 4} {
			got := l.send(t, size)
			if got != want {
				t.Errorf("%d bytes took %d writes, want %d", size, got, want)
			}
		}
	})
}

func TestPiecesShareOneCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := connect(t, identitytest.New(t).Source("n1"))
		pieces := [][]byte{{1}, nil, make([]byte, 100_000), {2}}
		want := bytes.Join(pieces, nil)

		got := make([]byte, len(want))
		go io.ReadFull(l.receiver, got)

		before := l.socket.writes
		n, err := coalesce.Write(l.sender, pieces...)
		synctest.Wait()

		if n != len(want) || err != nil || !bytes.Equal(got, want) {
			t.Errorf("%d of %d bytes were written, or they have changed: %v", n, len(want), err)
		}
		if writes := l.socket.writes - before; writes != 1 {
			t.Errorf("the pieces took %d writes, want 1", writes)
		}
	})
}

// TLS does not learn that the last records of a write were lost. No later write may succeed nevertheless.
func TestFailureIsFinal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := connect(t, identitytest.New(t).Source("n1"))
		l.sender.SetWriteDeadline(time.Now().Add(time.Second))
		_, err := coalesce.Write(l.sender, make([]byte, 100_000))
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatalf("a write that nobody reads: %v", err)
		}

		l.sender.SetWriteDeadline(time.Time{})
		go io.Copy(io.Discard, l.receiver)
		_, err = l.sender.Write([]byte{1})
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("the next write: %v", err)
		}
	})
}

// Receivers that do not read get only a few buffers together, block nobody else, and give the buffers back.
func TestStalledReceivers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 100_000
		node := identitytest.New(t).Source("n1")
		healthy := connect(t, node)

		var stalled []*link
		for range 20 {
			l := connect(t, node)
			stalled = append(stalled, l)
			go coalesce.Write(l.sender, make([]byte, size))
		}

		synctest.Wait()
		writes := healthy.send(t, size)
		if writes == 1 {
			t.Error("the buffers have no limit")
		}

		for _, l := range stalled {
			l.socket.Close()
		}

		synctest.Wait()
		writes = healthy.send(t, size)
		if writes != 1 {
			t.Errorf("%d writes after the stalled connections have ended", writes)
		}
	})
}
