package clients

import (
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/waxwing-mq/waxwing/internal/launch"
	"github.com/waxwing-mq/waxwing/test/processtest"
)

// links relays the connections between the nodes, so that a test can cut one off while clients still reach it.
type links struct {
	cluster *processtest.Cluster
	listen  map[string]string        // where each node really listens for the others
	gates   map[string]*sync.RWMutex // locked while a node is cut off
}

// newLinks takes the peer ports of a cluster whose nodes have not started.
func newLinks(t *testing.T, cluster *processtest.Cluster) *links {
	l := &links{cluster, map[string]string{}, map[string]*sync.RWMutex{}}
	var ports launch.Ports
	t.Cleanup(ports.Close)
	for _, id := range cluster.IDs {
		address, err := ports.Reserve("127.0.0.1")
		if err != nil {
			t.Fatal(err)
		}
		l.listen[id], l.gates[id] = address, new(sync.RWMutex)
	}
	var relays sync.WaitGroup
	t.Cleanup(func() {
		for _, id := range cluster.IDs {
			cluster.Kill(id)
		}
		relays.Wait()
	})
	for _, id := range cluster.IDs {
		listener, err := net.Listen("tcp", cluster.Address(id).Peer)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { listener.Close() })
		relays.Go(func() {
			for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
				relays.Go(func() { l.relay(conn, id) })
			}
		})
	}
	return l
}

// spawn starts a node behind its relay.
func (l *links) spawn(id string) {
	l.cluster.Spawn(id, "WAXWING_LISTEN_PEER="+l.listen[id], "WAXWING_ADVERTISE_PEER="+l.cluster.Address(id).Peer)
}

// cut holds back all bytes from and to a node. As with TCP, they arrive late, unless their connection is closed.
func (l *links) cut(id string) (heal func()) {
	l.gates[id].Lock()
	return l.gates[id].Unlock
}

func (l *links) relay(in net.Conn, to string) {
	defer in.Close()
	from := l.dialer(in)
	if from == "" {
		return
	}
	out, err := net.Dial("tcp", l.listen[to])
	if err != nil {
		return
	}
	var directions sync.WaitGroup
	for dst, src := range map[net.Conn]net.Conn{in: out, out: in} {
		directions.Go(func() {
			defer dst.Close()
			_, _ = io.Copy(dst, gated{src, []*sync.RWMutex{l.gates[from], l.gates[to]}})
		})
	}
	directions.Wait()
}

// gated is a reader whose results wait until they can pass some gates.
type gated struct {
	r     io.Reader
	gates []*sync.RWMutex
}

func (g gated) Read(b []byte) (int, error) {
	n, err := g.r.Read(b)
	for _, gate := range g.gates {
		gate.RLock()
		defer gate.RUnlock()
	}
	return n, err
}

// dialer returns the node that has the other end of a connection, or "". TLS hides that from a relay.
func (l *links) dialer(conn net.Conn) string {
	table, _ := os.ReadFile("/proc/net/tcp")
	port := func(a net.Addr) string { return fmt.Sprintf(":%04X", a.(*net.TCPAddr).Port) }
	local, remote, socket := port(conn.RemoteAddr()), port(conn.LocalAddr()), "none"
	for line := range strings.Lines(string(table)) {
		if f := strings.Fields(line); strings.HasSuffix(f[1], local) && strings.HasSuffix(f[2], remote) {
			socket = "socket:[" + f[9] + "]"
		}
	}
	for id, p := range l.cluster.Processes() {
		files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", p.PID()))
		for _, file := range files {
			if target, _ := os.Readlink(file); target == socket {
				return id
			}
		}
	}
	return ""
}
