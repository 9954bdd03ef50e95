package launch

import (
	"context"
	"net"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
)

// Of one direction of a delayed connection, so many reads of up to chunkBytes may be on their way.
const chunksMax, chunkBytes = 1024, 256 << 10

// Delay is a round trip that is added to TCP connections of this machine: half of it in each direction, and all of it
// to open one. It needs no privileges, but this process copies every byte. Nothing is lost or reordered, and TCP's own
// window does not see the delay.
type Delay time.Duration

// Dial is net.Dialer.DialContext over the delay.
func (d Delay) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	far, err := d.open(ctx, network, address)
	if err != nil {
		return nil, err
	}
	here, near := net.Pipe()
	go d.connect(near, far) // ends when either side closes
	return here, nil
}

// Separate puts the delay between nodes: each Peer becomes the address of a relay. stop ends the relays, also
// after an error; their connections end with the nodes.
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
		relays, n.Peer, n.BehindRelay = append(relays, l), l.Addr().String(), n.Peer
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
			to.Write(c.data) // after an error the other direction closes from
		}
	}
	to.Close()
}
