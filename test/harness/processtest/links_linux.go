package processtest

import (
	"fmt"
	"io"
	"math/rand/v2"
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
	listen  map[string]string // where each node really listens for the others
	gates   map[string]*gate
}

// gate is passed by all bytes from and to a node.
type gate struct {
	cut      atomic.Pointer[chan struct{}] // is closed when the cut heals; nil = there is none
	delayMax atomic.Int64                  // in nanoseconds
}

func (g *gate) pass() {
	if most := g.delayMax.Load(); most > 0 {
		<-time.After(rand.N(time.Duration(most)))
	}
	if healed := g.cut.Load(); healed != nil {
		<-*healed
	}
}

// NewLinks takes the peer ports of nodes that have not started. Start them with Links.Spawn.
func NewLinks(t testing.TB, cluster *Cluster, ids ...string) *Links {
	l := &Links{cluster, map[string]string{}, map[string]*gate{}}
	var ports launch.Ports
	t.Cleanup(ports.Close)

	for _, id := range ids {
		address, err := ports.Reserve("127.0.0.1")
		must(t, err)
		l.listen[id], l.gates[id] = address, new(gate)
	}

	var relays sync.WaitGroup
	t.Cleanup(func() {
		for _, id := range ids {
			cluster.Kill(id)
		}
		relays.Wait()
	})

	for _, id := range ids {
		listener, err := net.Listen("tcp", cluster.Address(id).Peer)
		must(t, err)
		t.Cleanup(func() { listener.Close() })
		relays.Go(func() {
			for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
				relays.Go(func() { l.relay(conn, id) })
			}
		})
	}

	return l
}

// Spawn starts a node behind its relay. under is an optional command that runs it, as in launch.Options.
func (l *Links) Spawn(id string, under ...string) {
	env := []string{"WAXWING_LISTEN_PEER=" + l.listen[id], "WAXWING_ADVERTISE_PEER=" + l.cluster.Address(id).Peer}
	l.cluster.SpawnWith(id, launch.Options{Env: env, Under: under})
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

// Delay holds back each read from and to a node for a random time, so that its connections overtake each other.
func (l *Links) Delay(id string, most time.Duration) (heal func()) {
	l.gates[id].delayMax.Store(int64(most))
	return func() { l.gates[id].delayMax.Store(0) }
}

func (l *Links) relay(in net.Conn, to string) {
	defer in.Close()
	out, err := net.Dial("tcp", l.listen[to])
	if err != nil {
		return
	}
	defer out.Close()

	from := sync.OnceValue(func() string { return l.dialer(in) })
	var directions sync.WaitGroup
	for dst, src := range map[net.Conn]net.Conn{in: out, out: in} {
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
	g.links.gates[g.to].pass()
	for id, gate := range g.links.gates {
		// Only a fault makes it look for the dialer. On a busy machine that takes so long that nodes dial again.
		if id != g.to && (gate.cut.Load() != nil || gate.delayMax.Load() > 0) && id == g.from() {
			gate.pass()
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
