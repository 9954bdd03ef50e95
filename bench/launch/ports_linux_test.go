package launch_test

import (
	"errors"
	"net"
	"strconv"
	"syscall"
	"testing"

	"github.com/waxwing-mq/waxwing/bench/launch"
)

// ipLocalPortRange is IP_LOCAL_PORT_RANGE of Linux 6.3 and later: the ports from which the kernel chooses for this
// socket.
const ipLocalPortRange = 51

// makes the kernel choose from a single port, as it could by chance for any program.
func only(port uint32) func(string, string, syscall.RawConn) error {
	return func(_, _ string, c syscall.RawConn) (err error) {
		return errors.Join(c.Control(func(fd uintptr) {
			err = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_IP, ipLocalPortRange, int(port<<16|port))
		}), err)
	}
}

// TestHeldPorts: the kernel gives a reserved port to no other program, before a child listens on it or after one has
// ended. A child can listen on it.
func TestHeldPorts(t *testing.T) {
	for _, host := range []string{"127.0.0.1", "localhost", "::1"} {
		var ports launch.Ports
		defer ports.Close()

		address, err := ports.Reserve(host)
		if errors.Is(err, syscall.EADDRNOTAVAIL) && host == "::1" {
			t.Log("no IPv6 here")
			continue
		}
		if err != nil {
			t.Fatal(err)
		}

		for range 2 {
			takenByNobody(t, address)
			l, err := net.Listen("tcp", address) // as a child does
			if err != nil {
				t.Fatalf("a child cannot listen on its port: %v", err)
			}

			c, err := net.Dial("tcp", address)
			if err != nil {
				t.Fatal(err)
			}

			served, err := l.Accept()
			if err != nil {
				t.Fatal(err)
			}

			served.Close()
			c.Close()
			l.Close()
			if c, err := net.Dial("tcp", address); !errors.Is(err, syscall.ECONNREFUSED) {
				t.Errorf("with no child there, a connection is not refused: %v, %v", c, err)
			}
		}
	}
}

// takenByNobody checks that another program cannot get this port from the kernel, to listen or to connect from.
func takenByNobody(t *testing.T, address string) {
	t.Helper()
	host, text, _ := net.SplitHostPort(address)
	port, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		t.Fatal(err)
	}

	listen := net.ListenConfig{Control: only(uint32(port))}
	l, err := listen.Listen(t.Context(), "tcp", net.JoinHostPort(host, "0"))
	if errors.Is(err, syscall.ENOPROTOOPT) {
		t.Skip("this kernel has no IP_LOCAL_PORT_RANGE, so that nobody can be made to ask for one port by chance")
	}
	if err == nil {
		l.Close()
		t.Errorf("another program listens on %s", address)
	}

	other, err := net.Listen("tcp", net.JoinHostPort(host, "0"))
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()

	dial := net.Dialer{Control: only(uint32(port))}
	if c, err := dial.Dial("tcp", other.Addr().String()); err == nil {
		c.Close()
		t.Errorf("another program connects from %s", address)
	}
}
