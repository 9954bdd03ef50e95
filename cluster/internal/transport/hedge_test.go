package transport

import (
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// pipeStream connects every address to the node that accepts from far.
type pipeStream struct {
	near, far chan net.Conn
	open      *atomic.Int32 // dialed links that are not closed
}

type countedLink struct {
	net.Conn
	open *atomic.Int32
}

func (l countedLink) Close() error {
	l.open.Add(-1)
	return l.Conn.Close()
}

func (s pipeStream) Dial(raft.ServerAddress, time.Duration) (net.Conn, error) {
	near, far := net.Pipe()
	s.far <- far
	s.open.Add(1)
	return countedLink{near, s.open}, nil
}

func (s pipeStream) Accept() (net.Conn, error) {
	if link, ok := <-s.near; ok {
		return link, nil
	}
	return nil, net.ErrClosed
}

func (s pipeStream) Addr() net.Addr { return &net.TCPAddr{} }

func (s pipeStream) Close() error {
	close(s.near)
	return nil
}

// A replaced node has a new address, and raft's pools would keep the links to the old one for ever.
func TestSpareLinksToAReplacedNodeAreClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var open atomic.Int32
		accepted := make(chan net.Conn)
		newTransport := func(near chan net.Conn) *raft.NetworkTransport {
			links := raft.NewNetworkTransport(pipeStream{near, accepted, &open}, 1, 0, io.Discard)
			t.Cleanup(func() {
				links.CloseStreams()
				links.Close()
			})
			return links
		}
		newTransport(accepted).SetHeartbeatHandler(func(rpc raft.RPC) { rpc.Respond(&raft.AppendEntriesResponse{}, nil) })

		h := &hedger{warmed: map[raft.ServerID]warming{}}
		for i := range h.spares {
			h.spares[i] = newTransport(make(chan net.Conn))
		}

		heartbeat := raft.AppendEntriesRequest{Term: 1, Addr: []byte("n1")}
		for _, address := range []raft.ServerAddress{"n2/old@host:1", "n2/new@host:1"} {
			for range spareLinks {
				h.warm("n2", address, heartbeat)
				time.Sleep(keepWarmInterval)
			}
		}

		if got := open.Load(); got != spareLinks {
			t.Errorf("%d links are open, want %d", got, spareLinks)
		}
	})
}
