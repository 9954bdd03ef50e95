package client_test

import (
	"io"
	"net"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
)

// TestSendQueue: while the peer does not read, the count of received bytes stays the same and more are queued. It grows
// once the peer reads.
func TestSendQueue(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	here, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer here.Close()

	there, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer there.Close()

	if _, more := client.SendQueue(here); more {
		t.Error("nothing was sent, and there is more")
	}

	sent := 0
	for err == nil { // until the buffers of both ends are full
		var n int
		here.SetWriteDeadline(time.Now().Add(100 * time.Millisecond))
		n, err = here.Write(make([]byte, 1<<20))
		sent += n
	}

	full, more := client.SendQueue(here)
	if !more || full == 0 || full >= uint64(sent) {
		t.Fatalf("%d of %d bytes were taken, more: %v", full, sent, more)
	}
	if _, err := io.CopyN(io.Discard, there, int64(sent)); err != nil {
		t.Fatal(err)
	}
	if taken, _ := client.SendQueue(here); taken <= full {
		t.Errorf("%d bytes were taken, then %d", full, taken)
	}
}
