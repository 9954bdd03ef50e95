package soak

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/waxwing-mq/waxwing/bench/launch"
)

// Each node has a network namespace with two interfaces, which lead to two bridges in the namespace of the test. A
// fault of the link between nodes therefore leaves the clients connected.
const (
	bridgeScript = `ip link set lo up
ip link add peers up type bridge
ip link add clients up type bridge
ip address add 10.7.0.250/24 dev clients
ip address add 10.7.1.250/24 dev peers`

	// plugScript connects the node $1 with the namespace $2 to the bridge $3, with the address $4. Segmentation offload
	// is off, because a rate limit would drop the large packets that it makes.
	plugScript = `ip link add "$1-$3" up master "$3" gso_max_segs 1 type veth peer name "$3" gso_max_segs 1 netns "$2"
nsenter --net="$2" sh -ec 'ip link set lo up; ip link set "$0" up; ip address add "$1/24" dev "$0"' "$3" "$4"`

	// limitScript limits both directions of the link between nodes to $3 bytes per second, with a queue of $4 ms.
	limitScript = `tc qdisc add dev "$1-peers" root tbf rate "$3bps" burst 16k latency "$4ms"
nsenter --net="$2" tc qdisc add dev peers root tbf rate "$3bps" burst 16k latency "$4ms"`

	unlimitScript = `tc qdisc del dev "$1-peers" root
nsenter --net="$2" tc qdisc del dev peers root`
)

func clientIP(id string) string { return fmt.Sprint("10.7.0.", slices.Index(nodes, id)+1) }
func peerIP(id string) string   { return fmt.Sprint("10.7.1.", slices.Index(nodes, id)+1) }

func addressOf(id string) launch.Node {
	return launch.Node{ID: id, Client: clientIP(id) + ":7420", Peer: peerIP(id) + ":7421", HTTPS: clientIP(id) + ":7422",
		Kafka: clientIP(id) + ":9093"}
}

// buildNetwork moves the whole test process into a new network namespace, and connects a namespace for each node.
// Nothing can be downloaded afterwards.
func (s *site) buildNetwork() {
	own := s.newNamespace()
	if _, _, errno := syscall.AllThreadsSyscall(unix.SYS_SETNS, own.Fd(), unix.CLONE_NEWNET, 0); errno != 0 {
		s.must(fmt.Errorf("enter a network namespace, which needs CGO_ENABLED=0: %w", errno))
	}
	s.sh(bridgeScript)

	s.namespaces = map[string]string{}
	for _, id := range nodes {
		s.namespaces[id] = fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), s.newNamespace().Fd())
		s.sh(plugScript, id, s.namespaces[id], "clients", clientIP(id))
		s.sh(plugScript, id, s.namespaces[id], "peers", peerIP(id))
	}
}

// newNamespace returns a network namespace that lasts until the test ends.
func (s *site) newNamespace() *os.File {
	holder := exec.Command("sleep", "infinity")
	holder.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	s.must(holder.Start())

	namespace, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", holder.Process.Pid))
	s.must(holder.Process.Kill())
	_ = holder.Wait() // It reports the kill.
	s.must(err)

	s.t.Cleanup(func() { namespace.Close() })
	return namespace
}

func (s *site) sh(script string, args ...string) {
	if out, err := exec.Command("sh", append([]string{"-ec", script, "sh"}, args...)...).CombinedOutput(); err != nil {
		s.must(fmt.Errorf("%s with %q: %w: %s", script, args, err, out))
	}
}

// partition silently drops all packets between a node and the other nodes.
func (s *site) partition(id string) (heal func()) {
	s.sh(`ip link set "$1-peers" nomaster`, id)
	return func() { s.sh(`ip link set "$1-peers" master peers`, id) }
}

// limitLink makes all connections between a node and the other nodes share a rate in each direction. Packets that
// would wait for longer than queue are dropped.
func (s *site) limitLink(id string, bytesPerSecond int, queue time.Duration) (heal func()) {
	s.sh(limitScript, id, s.namespaces[id], fmt.Sprint(bytesPerSecond), fmt.Sprint(queue.Milliseconds()))
	return func() { s.sh(unlimitScript, id, s.namespaces[id]) }
}
