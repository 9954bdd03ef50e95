package processtest

import (
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/bench/launch"
)

// Links relays the connections between nodes, so that a test can cut one off while clients still reach it.
type Links struct {
	cluster *Cluster
	env     map[string][]string // by node: where it really listens, and what it advertises instead
	peers   map[string]string   // where each node really listens for the others
	gates   map[string]*gate
	ports   launch.Ports
	relays  sync.WaitGroup
}

// gate is passed by all bytes from and to a node.
type gate struct {
	cut            atomic.Pointer[chan struct{}] // is closed when the cut heals; nil = there is none
	bytesPerSecond atomic.Int64                  // 0 = no limit
}

func (g *gate) isFaulty() bool {
	return g.cut.Load() != nil || g.bytesPerSecond.Load() > 0
}

func (g *gate) pass(bytes int) {
	if rate := g.bytesPerSecond.Load(); rate > 0 {
		<-time.After(time.Duration(bytes) * time.Second / time.Duration(rate))
	}
	if healed := g.cut.Load(); healed != nil {
		<-*healed
	}
}

// NewLinks takes the peer ports of nodes that have not started. Start them with Links.Spawn.
func NewLinks(t testing.TB, cluster *Cluster, ids ...string) *Links {
	l := &Links{cluster: cluster, env: map[string][]string{}, peers: map[string]string{}, gates: map[string]*gate{}}
	t.Cleanup(func() {
		for _, id := range ids {
			cluster.Kill(id)
		}
		l.relays.Wait()
		l.ports.Close()
	})

	for _, id := range ids {
		peer := cluster.Address(id).Peer
		l.peers[id] = l.Relay(id, peer)
		l.env[id] = []string{"WAXWING_LISTEN_PEER=" + l.peers[id], "WAXWING_ADVERTISE_PEER=" + peer}
	}

	return l
}

// Relay takes one more port, and returns the address to which it passes connections. They meet the faults of the given
// name, which is usually that of a node. Call it before any node starts.
func (l *Links) Relay(name, address string) (target string) {
	t := l.cluster.t
	target, err := l.ports.Reserve("127.0.0.1")
	must(t, err)

	if l.gates[name] == nil {
		l.gates[name] = new(gate)
	}

	listener, err := net.Listen("tcp", address)
	must(t, err)
	t.Cleanup(func() { listener.Close() })

	l.relays.Go(func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			l.relays.Go(func() { l.relay(conn, name, target) })
		}
	})
	return target
}

// RelayKafka is Relay for the Kafka port of a node.
func (l *Links) RelayKafka(name, id string) {
	address := l.cluster.Address(id).Kafka
	l.env[id] = append(l.env[id], "WAXWING_LISTEN_KAFKA="+l.Relay(name, address), "WAXWING_ADVERTISE_KAFKA="+address)
}

// PeerTarget returns where a node must listen for the others. Only a program that Spawn cannot start needs it.
func (l *Links) PeerTarget(id string) string { return l.peers[id] }

// Spawn starts a node behind its relay. under is an optional command that runs it, as in launch.Options.
func (l *Links) Spawn(id string, under ...string) {
	l.cluster.SpawnWith(id, launch.Options{Env: l.env[id], Under: under})
}

// Cut holds back all bytes from and to a node. As with TCP, they arrive late, unless their connection is closed.
func (l *Links) Cut(id string) (heal func()) {
	healed := make(chan struct{})
	l.gates[id].cut.Store(&healed)
	return func() {
		l.gates[id].cut.Store(nil)
		close(healed)
	}
}

// Narrow limits each direction of each connection from and to a node.
func (l *Links) Narrow(id string, bytesPerSecond int64) (heal func()) {
	l.gates[id].bytesPerSecond.Store(bytesPerSecond)
	return func() { l.gates[id].bytesPerSecond.Store(0) }
}

func (l *Links) relay(in net.Conn, to, target string) {
	out, err := net.Dial("tcp", target)
	if err != nil {
		in.Close()
		return
	}

	from := sync.OnceValue(func() string { return l.dialer(in) })
	var directions sync.WaitGroup
	for src, dst := range map[net.Conn]net.Conn{in: out, out: in} {
		directions.Go(func() {
			defer dst.Close()
			_, _ = io.Copy(dst, gated{src, l, from, to})
		})
	}
	directions.Wait()
}

// gated is a reader whose results wait until they can pass the gates of both nodes.
type gated struct {
	r     io.Reader
	links *Links
	from  func() string
	to    string
}

func (g gated) Read(b []byte) (int, error) {
	n, err := g.r.Read(b)
	g.links.gates[g.to].pass(n)
	for id, gate := range g.links.gates {
		// Only a fault makes it look for the dialer. On a busy machine that takes so long that nodes dial again.
		if id != g.to && gate.isFaulty() && id == g.from() {
			gate.pass(n)
		}
	}
	return n, err
}

// dialer returns the node that has the other end of a connection, or "". TLS hides that from a relay.
func (l *Links) dialer(conn net.Conn) string {
	table, _ := os.ReadFile("/proc/net/tcp")
	port := func(a net.Addr) string { return fmt.Sprintf(":%04X", a.(*net.TCPAddr).Port) }
	local := port(conn.RemoteAddr())
	remote := port(conn.LocalAddr())
	socket := "none"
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
