package launch

import (
	"context"
	"net"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
)

// Each direction of a delayed connection buffers at most chunksMax reads of up to chunkBytes.
const chunksMax, chunkBytes = 1024, 256 << 10

// Delay is a simulated round-trip time for TCP connections on this machine. Data takes half of it in each direction,
// and opening a connection takes all of it. It needs no privileges, but this process copies every byte. Nothing is lost
// or reordered, and TCP's own window does not see the delay.
type Delay time.Duration

// Dial is like net.Dialer.DialContext, but the connection has the delay.
func (d Delay) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	far, err := d.open(ctx, network, address)
	if err != nil {
		return nil, err
	}
	here, near := net.Pipe()
	go d.connect(near, far) // ends when either side closes
	return here, nil
}

// Separate puts the delay between nodes, by replacing each Peer with the address of a relay. Call stop to close the
// relays, even after an error. Their connections end when the nodes do.
func (d Delay) Separate(nodes []Node) (stop func(), err error) {
	var relays []net.Listener
	stop = func() {
		for _, l := range relays {
			l.Close()
		}
	}

	for i := range nodes {
		n := &nodes[i]
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return stop, err
		}

		relays = append(relays, l)
		n.BehindRelay = n.Peer
		n.Peer = l.Addr().String()
		go d.relay(l, n.BehindRelay)
	}

	return stop, nil
}

// relay connects what a listener accepts to an address, until the listener is closed.
func (d Delay) relay(l net.Listener, address string) {
	for near, err := l.Accept(); err == nil; near, err = l.Accept() {
		go func() {
			if far, err := d.open(context.Background(), "tcp", address); err == nil {
				d.connect(near, far)
			}
			near.Close()
		}()
	}
}

func (d Delay) open(ctx context.Context, network, address string) (net.Conn, error) {
	tick.Pause(ctx, time.Duration(d))
	return new(net.Dialer).DialContext(ctx, network, address)
}

// connect copies in both directions, and closes both connections when either has ended.
func (d Delay) connect(a, b net.Conn) {
	var work sync.WaitGroup
	work.Go(func() { d.copy(a, b) })
	d.copy(b, a)
	work.Wait()
}

func pause(d time.Duration) { tick.Pause(context.Background(), d) }

// chunk is the result of one read.
type chunk struct {
	data []byte
	due  time.Time
}

// copy forwards one direction of a connection, half a round trip late. A second goroutine keeps reading meanwhile, so
// that the delays of the chunks overlap and do not add up.
func (d Delay) copy(to, from net.Conn) {
	chunks := make(chan chunk, chunksMax)
	go func() {
		defer close(chunks)
		for buf := make([]byte, chunkBytes); ; {
			n, err := from.Read(buf)
			chunks <- chunk{append([]byte(nil), buf[:n]...), time.Now().Add(time.Duration(d) / 2)}
			if err != nil {
				return
			}
		}
	}()

	sleep, release := newSleeper()
	defer func() { _ = release() }()

	for c := range chunks {
		sleep(time.Until(c.due))
		if len(c.data) > 0 {
			// An error needs no handling: the opposite direction then ends too, and closes the connection that this one reads.
			to.Write(c.data)
		}
	}
	to.Close()
}
