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
	sweeper   *sweeper
}

type countedLink struct {
	net.Conn
	open *atomic.Int32
}

func (l countedLink) Close() error {
	l.open.Add(-1)
	return l.Conn.Close()
}

func (s pipeStream) Dial(to raft.ServerAddress, _ time.Duration) (net.Conn, error) {
	if err := s.sweeper.beforeDial(to); err != nil {
		return nil, err
	}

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

func TestOnlyLinksToFormerMembersAreClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var open atomic.Int32
		var servers []raft.Server
		s := &sweeper{servers: func() []raft.Server { return servers }}
		accepted := make(chan net.Conn)
		newTransport := func(near chan net.Conn) *raft.NetworkTransport {
			links := raft.NewNetworkTransport(pipeStream{near, accepted, &open, s}, 1, 0, io.Discard)
			t.Cleanup(func() {
				links.CloseStreams()
				_ = links.Close()
			})
			return links
		}
		newTransport(accepted).SetHeartbeatHandler(func(rpc raft.RPC) { rpc.Respond(&raft.AppendEntriesResponse{}, nil) })
		s.pools = []*raft.NetworkTransport{newTransport(make(chan net.Conn)), newTransport(make(chan net.Conn))}

		// The third node is replaced, first under its own name and then under another.
		heartbeat := &raft.AppendEntriesRequest{Term: 1, Addr: []byte("n1")}
		for _, third := range []raft.ServerAddress{"n3/old@host:3", "n3/new@host:3", "n4/disk@host:4"} {
			servers = []raft.Server{{Address: "n2/disk@host:2"}, {Address: third}}
			for _, server := range servers {
				for _, pool := range s.pools {
					if err := pool.AppendEntries("", server.Address, heartbeat, new(raft.AppendEntriesResponse)); err != nil {
						t.Fatal(err)
					}
				}
			}

			if got, want := int(open.Load()), len(servers)*len(s.pools); got != want {
				t.Errorf("with %s, %d links are open, want %d", third, got, want)
			}
		}
	})
}
