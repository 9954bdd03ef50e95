package processtest

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"runtime"
	"sync"

	"golang.org/x/sys/unix"
)

// The classes of tc, as the priority of a socket selects them.
const (
	classUp   = 1<<16 | 1 // from the node
	classDown = 1<<16 | 2 // to the node
)

// shapeScript limits both classes to $1 bytes per second, with a queue of 100 ms that drops what does not fit.
const shapeScript = `tc qdisc add dev lo root handle 1: htb
for class in 1:1 1:2; do
  tc class add dev lo parent 1: classid $class htb rate "$1bps" quantum 1514
  tc qdisc add dev lo parent $class bfifo limit $(($1 / 10))
done`

// shaper is a network namespace whose link is limited with tc. Relays send the bytes of a node through it, so that
// all connections of that node compete for one queue, with the kernel's own packet loss and congestion control.
type shaper struct {
	space *os.File

	mu       sync.Mutex // held from dialing to accepting
	listener net.Listener
}

func newShaper() (*shaper, error) {
	s := new(shaper)
	enter := func() error { return unix.Unshare(unix.CLONE_NEWNET) }
	err := inNetwork(enter, func() (err error) {
		s.space, err = os.Open("/proc/thread-self/ns/net")
		if err != nil {
			return err
		}
		if err := runScript("tc qdisc show; ip link set lo up mtu 1500 gso_max_segs 1"); err != nil {
			return errors.Join(err, s.space.Close())
		}
		s.listener, err = net.Listen("tcp", "127.0.0.1:0")
		return err
	})
	if err != nil {
		return nil, unsupported("root, network namespaces and iproute2", err)
	}
	return s, nil
}

// inNetwork runs work in the network namespace that enter selects. Sockets and processes that work creates stay there.
func inNetwork(enter, work func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()

	home, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		return err
	}
	defer home.Close()

	if err := enter(); err != nil {
		return err
	}
	workErr := work()

	// The thread must return instead of ending, which would kill the brokers that were started from it.
	if err := unix.Setns(int(home.Fd()), unix.CLONE_NEWNET); err != nil {
		panic(fmt.Sprint("a thread cannot return to the test's network: ", err))
	}
	return workErr
}

func runScript(script string, args ...string) error {
	out, err := exec.Command("sh", append([]string{"-ec", script, "sh"}, args...)...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}

func (s *shaper) enter() error { return unix.Setns(int(s.space.Fd()), unix.CLONE_NEWNET) }

func (s *shaper) run(script string, args ...string) error {
	return inNetwork(s.enter, func() error { return runScript(script, args...) })
}

// connect returns both ends of a new TCP connection in the namespace.
func (s *shaper) connect() (sender *net.TCPConn, receiver net.Conn, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	err = inNetwork(s.enter, func() (err error) {
		sender, err = net.DialTCP("tcp", nil, s.listener.Addr().(*net.TCPAddr))
		return err
	})
	if err != nil {
		return nil, nil, err
	}

	receiver, err = s.listener.Accept()
	if err != nil {
		return nil, nil, errors.Join(err, sender.Close())
	}
	return sender, receiver, nil
}

func (s *shaper) close() error { return errors.Join(s.listener.Close(), s.space.Close()) }

// Shape puts a node behind a link that all its connections share, with a rate for each direction. One node at a time
// can be shaped.
func (l *Links) Shape(id string, bytesPerSecond int) (Heal, error) {
	if l.shaper == nil {
		s, err := newShaper()
		if err != nil {
			return nil, err
		}
		l.shaper = s
	}
	if err := l.shaper.run(shapeScript, fmt.Sprint(bytesPerSecond)); err != nil {
		return nil, unsupported("CONFIG_NET_SCH_HTB", err)
	}

	l.shaped.Store(&id)
	return func() error {
		l.shaped.Store(nil)
		return l.shaper.run("tc qdisc del dev lo root")
	}, nil
}

// shapedWriter writes one direction of a relayed connection. Once one of its nodes was shaped, the bytes keep going
// through the shaper, so that they stay in order.
type shapedWriter struct {
	dst              net.Conn
	links            *Links
	sender, receiver func() string

	detour *net.TCPConn
	class  int
}

func (w *shapedWriter) Write(b []byte) (int, error) {
	class := 0
	if id := w.links.shaped.Load(); id != nil && *id == w.sender() {
		class = classUp
	} else if id != nil && *id == w.receiver() {
		class = classDown
	}

	if class != w.class {
		if err := w.setClass(class); err != nil {
			return 0, err
		}
	}
	if w.detour != nil {
		return w.detour.Write(b)
	}
	return w.dst.Write(b)
}

func (w *shapedWriter) setClass(class int) error {
	if w.detour == nil {
		detour, exit, err := w.links.shaper.connect()
		if err != nil {
			return err
		}

		w.detour = detour
		w.links.relays.Go(func() {
			defer w.dst.Close()
			defer exit.Close()
			_, _ = io.Copy(w.dst, exit)
		})
	}

	raw, err := w.detour.SyscallConn()
	if err != nil {
		return err
	}
	w.class = class
	controlErr := raw.Control(func(fd uintptr) {
		err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_PRIORITY, class)
	})
	return errors.Join(controlErr, err)
}

// Close closes the destination after the bytes that are on their way.
func (w *shapedWriter) Close() error {
	if w.detour != nil {
		return w.detour.Close()
	}
	return w.dst.Close()
}
