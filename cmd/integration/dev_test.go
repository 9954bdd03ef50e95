package integration

import (
	"errors"
	"net"
	"runtime"
	"syscall"
	"testing"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/cmd/internal/dev"
)

// TestDevNodesKeepPorts: the reserved ports of nodes that have not started yet go to no other program, here one that
// opens a connection.
func TestDevNodesKeepPorts(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux can hold a port for a child")
	}

	var held launch.Ports
	defer held.Close()

	nodes, err := dev.ReservePorts("127.0.0.1:0", 3, &held)
	if err != nil {
		t.Fatal(err)
	}

	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	for _, n := range nodes {
		for _, address := range []string{n.Client, n.Peer} {
			from, err := net.ResolveTCPAddr("tcp", address)
			if err != nil {
				t.Fatal(err)
			}
			if c, err := (&net.Dialer{LocalAddr: from}).Dial("tcp", l.Addr().String()); !errors.Is(err,
				syscall.EADDRINUSE) {
				t.Errorf("another program connects from %s of %s: %v, %v", address, n.ID, c, err)
			}
		}
	}
}
