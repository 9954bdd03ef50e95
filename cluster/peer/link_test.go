package peer_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/protocol"
)

// linked starts two nodes with a link between them. n2 answers READ_INDEX with a number that grows, and GROUP_GET
// never.
func linked(t *testing.T) (caller *peer.Link, ended chan error, accepted *peer.Conn) {
	w := newWorld(t)
	n1 := w.start("n1", nil)
	conns := make(chan *peer.Conn, 1)
	w.start("n2", func(o *peer.Options) {
		o.Handlers[raftLinks] = func(c *peer.Conn) {
			conns <- c
			answered := uint64(0)
			var l *peer.Link
			l = peer.NewLink(c, peer.LinkOptions{FrameBytesMax: 1 << 10, QueueBytesMax: 1 << 10,
				OnMessage: func(id uint64, m protocol.Message) error {
					switch m.(type) {
					case *protocol.ReadIndex:
						answered++
						l.Reply(id, &protocol.ReadPoint{Applied: answered})
					case *protocol.GroupGet:
					default:
						return fmt.Errorf("unexpected %v", m.Kind())
					}
					return nil
				}})

			_ = l.Run(context.Background())
		}
	})

	caller, ended = peer.NewLink(w.dial(n1, "n2"), peer.LinkOptions{FrameBytesMax: 1 << 10}), make(chan error, 1)
	go func() { ended <- caller.Run(t.Context()) }()
	t.Cleanup(caller.Close)
	return caller, ended, <-conns
}

// TestLinkCall: answers reach the requests they belong to, in order, and an idle link stays open.
func TestLinkCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, ended, _ := linked(t)
		for n := uint64(1); n <= 3; n++ {
			if a, err := l.Call(t.Context(), &protocol.ReadIndex{}); err != nil ||
				a.(*protocol.ReadPoint).Applied != n {
				t.Fatalf("%+v, %v", a, err)
			}
			time.Sleep(time.Minute)
		}

		var got []uint64
		for range 100 {
			l.Request(&protocol.ReadIndex{},
				func(a protocol.Message, err error) { got = append(got, a.(*protocol.ReadPoint).Applied) })
		}

		synctest.Wait()
		if len(got) != 100 || got[0] != 4 || got[99] != 103 {
			t.Errorf("answers %v", got)
		}

		l.Close()
		if err := <-ended; err == nil {
			t.Error("Run returned no reason")
		}
	})
}

// TestLinkCallGivesUp: a caller that gives up gets its own reason, and the link continues.
func TestLinkCallGivesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, _, _ := linked(t)
		late := errors.New("too late")
		ctx, cancel := context.WithTimeoutCause(t.Context(), time.Second, late)
		defer cancel()

		if _, err := l.Call(ctx, &protocol.GroupGet{}); !errors.Is(err, late) {
			t.Errorf("%v", err)
		}
		if _, err := l.Call(t.Context(), &protocol.ReadIndex{}); err != nil {
			t.Error(err)
		}
	})
}

// TestLinkLost: when the other node closes the link, every request ends, those that come later at once.
func TestLinkLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, ended, accepted := linked(t)
		var lost []error
		for range 2 {
			l.Request(&protocol.GroupGet{}, func(_ protocol.Message, err error) { lost = append(lost, err) })
		}

		synctest.Wait()
		accepted.Close()
		if err := <-ended; !errors.Is(err, peer.ErrClosed) {
			t.Errorf("Run: %v", err)
		}
		if _, err := l.Call(t.Context(), &protocol.ReadIndex{}); !errors.Is(err, peer.ErrNotSent) {
			t.Errorf("a later call: %v", err)
		}
		if len(lost) != 2 || !errors.Is(lost[0], peer.ErrLinkLost) {
			t.Errorf("requests ended with %v", lost)
		}
	})
}

// TestReconnector: a link is opened again after it has ended, and moves when the target does.
func TestReconnector(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		n1 := w.start("n1", nil)
		n2 := w.start("n2", nil)
		n3 := w.start("n3", nil)
		to := peer.Node{}

		r := peer.NewReconnector(peer.ReconnectorOptions{
			Target: func() peer.Node { return to }, PauseMin: time.Second, PauseMax: 4 * time.Second,
			Dial: n1.Links.Dialer(raftLinks),
			Serve: func(ctx context.Context, c *peer.Conn) error {
				return peer.NewLink(c, peer.LinkOptions{FrameBytesMax: 1 << 10}).Run(ctx)
			}})

		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan struct{})
		go func() {
			r.Run(ctx)
			close(ended)
		}()

		synctest.Wait()
		to = peer.Node{ID: "n2", Address: "n2"}
		r.Wake()
		first := <-n2.got
		first.Close()
		second := <-n2.got
		to = peer.Node{ID: "n3", Address: "n3"}
		r.Wake()
		<-n3.got
		synctest.Wait()
		if isOpen(second) == nil {
			t.Error("the link to the old target is open")
		}

		cancel()
		<-ended
	})
}
