package peer_test

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/internal/progress"
	"github.com/waxwing-mq/waxwing/protocol"
)

var groupLinks = peer.Key{Group: peer.GroupName, Purpose: protocol.PeerGroup}

// startAnswering starts n1 and n2. On links for groups, n2 answers each request with OK. If the request is a DEMAND,
// the answer is a SETTLED with a list of that length.
func (w *world) startAnswering(options peer.LinkOptions) (n1, n2 *node) {
	serve := func(c *peer.Conn) {
		var link *peer.Link
		own := options
		own.OnMessage = func(id uint64, m protocol.Message) error {
			if demand, ok := m.(*protocol.Demand); ok {
				link.Reply(id, &protocol.Settled{Stale: make([]uint64, demand.Records)})
			} else {
				link.Reply(id, &protocol.OK{})
			}
			return nil
		}

		link = peer.NewLink(c, own)
		_ = link.Run(context.Background())
	}
	return w.start("n1", nil), w.start("n2", func(o *peer.Options) { o.Handlers[groupLinks] = serve })
}

func (w *world) dialGroupLink(from *node) *peer.Conn {
	w.t.Helper()
	c, err := from.Dial(w.t.Context(), "n2", "n2", groupLinks)
	if err != nil {
		w.t.Fatal(err)
	}
	return c
}

func (w *world) runGroupLink(from *node, options peer.LinkOptions) (*peer.Link, <-chan error) {
	link := peer.NewLink(w.dialGroupLink(from), options)
	ended := make(chan error, 1)
	go func() { ended <- link.Run(w.t.Context()) }()
	return link, ended
}

func nextKind(t *testing.T, frames *protocol.FrameReader) protocol.Kind {
	t.Helper()
	body, err := frames.Next()
	if err != nil {
		t.Fatalf("the link has ended: %v", err)
	}
	kind, _, _ := protocol.Peek(body)
	return kind
}

// The limits are those of earlier releases, which a node must keep for as long as it can share a cluster with them.
func TestMessagesOverALimitFailAlone(t *testing.T) {
	type message = protocol.Message
	held := func(n int) []protocol.HeldRecord { return make([]protocol.HeldRecord, n) }
	const frameBytes = 1 << 20

	inBubble(t, func(t *testing.T, w *world) {
		options := peer.LinkOptions{FrameBytesMax: frameBytes}
		n1, _ := w.startAnswering(options)
		link, _ := w.runGroupLink(n1, options)

		for _, c := range []struct {
			limit   int
			request func(n int) message
		}{
			{1000, func(n int) message { return &protocol.LeaseSettle{Items: make([]protocol.Settlement, n)} }},
			{10_000, func(n int) message { return &protocol.LeaseJoin{Held: held(n)} }},
			{2048, func(n int) message { return &protocol.LeaseJoin{Principal: strings.Repeat("x", n)} }},
			{10_000, func(n int) message { return &protocol.LeaseLeave{Held: held(n)} }},
			{1000, func(n int) message { return &protocol.LeaseDetach{Held: held(n)} }},
			{10_000, func(n int) message { return &protocol.LeaseAssign{Ranges: make([]protocol.LeasedRange, n)} }},
			{10_000, func(n int) message { return &protocol.Demand{Held: held(n)} }},
			{10_000, func(n int) message { return &protocol.Demand{Records: uint32(n)} }}, // the limit of its answer
			{1000, func(n int) message { return &protocol.PeerTakeSettle{Items: make([]protocol.TakeSettlement, n)} }},
			{1000, func(n int) message { return &protocol.TakeSettled{Errors: make([]protocol.Error, n)} }},
			{255, func(n int) message { return &protocol.GroupGet{Name: strings.Repeat("x", n)} }},
			{1000, func(n int) message { return &protocol.Responders{Added: make([]string, n)} }},
			{4096, func(n int) message { return &protocol.Forward{Commands: make([][]byte, n)} }},
			{4096, func(n int) message { return &protocol.Forwarded{Answers: make([]protocol.ForwardResult, n)} }},
			{512 << 10, func(n int) message {
				return &protocol.Forwarded{Answers: []protocol.ForwardResult{{Result: make([]byte, n)}}}
			}},
			{frameBytes, func(n int) message {
				const otherFieldsBytes = 16
				return &protocol.PeerCall{Record: make([]byte, n-otherFieldsBytes)}
			}},
		} {
			for _, n := range []int{c.limit + 1, c.limit, c.limit - 1} {
				request := c.request(n)
				answer, err := link.Call(t.Context(), request)
				if err != nil {
					t.Fatalf("%v with %d: %v", request.Kind(), n, err)
				}
				if refused := answer.Kind() == protocol.KindError; refused != (n > c.limit) {
					t.Errorf("%v with %d gets %v, and the limit is %d", request.Kind(), n, answer.Kind(), c.limit)
				}
			}
		}
	})
}

func TestLinkSkipsANotificationOnlyIfMessagesAreIndependent(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		options := peer.LinkOptions{FrameBytesMax: 1 << 10}
		n1, _ := w.startAnswering(options)
		tooLarge := &protocol.PeerCall{Record: make([]byte, 1<<10)}

		link, ended := w.runGroupLink(n1, options)
		link.Notify(tooLarge)
		if err := <-ended; !errors.Is(err, protocol.ErrOverLimit) {
			t.Errorf("the link ended with %v, want ErrOverLimit", err)
		}

		options.Independent = true
		link, _ = w.runGroupLink(n1, options)
		link.Notify(tooLarge)
		if _, err := link.Call(t.Context(), &protocol.ReadIndex{}); err != nil {
			t.Errorf("the next request: %v", err)
		}
	})
}

func TestSlowFrameEndsNoLink(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		n1, _ := w.startAnswering(peer.LinkOptions{FrameBytesMax: 1 << 20})
		conn := w.dialGroupLink(n1)
		go func() {
			frame := protocol.AppendFrame(nil, &protocol.PeerCall{Record: make([]byte, 20_000)}, 1)
			for piece := range slices.Chunk(frame, 1000) {
				time.Sleep(time.Second)
				conn.Write(piece)
			}
		}()

		frames := protocol.NewFrameReader(conn, 1<<10)
		for kind := protocol.KindPong; kind != protocol.KindOK; kind = nextKind(t, frames) {
			conn.SetReadDeadline(time.Now().Add(6 * time.Second)) // A dialing node waits no longer.
		}
	})
}

func TestCallWaitsWhileItsResponseArrives(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		n1 := w.start("n1", nil)
		w.start("n2", func(o *peer.Options) {
			o.Handlers[groupLinks] = func(c *peer.Conn) {
				frame := protocol.AppendFrame(nil, &protocol.Settled{Stale: make([]uint64, 1000)}, 1)
				for piece := range slices.Chunk(frame, 50) {
					time.Sleep(time.Second)
					_, _ = c.Write(piece) // the call reports a broken link
				}
				_, _ = io.Copy(io.Discard, c)
			}
		})
		link, _ := w.runGroupLink(n1, peer.LinkOptions{FrameBytesMax: 1 << 20})
		stuck := errors.New("stuck")

		// Only the first call gets a response.
		for _, want := range []error{nil, stuck} {
			ctx, cancel := progress.WithTimeout(t.Context(), 2*time.Second, stuck)
			defer cancel()
			if _, err := link.Call(ctx, &protocol.Demand{}); !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
		}
	})
}

func TestLinkThatKeepsBreakingIsReported(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		n1, n2 := w.startAnswering(peer.LinkOptions{FrameBytesMax: 1 << 10})
		open := func() *peer.Link {
			link, _ := w.runGroupLink(n1, peer.LinkOptions{FrameBytesMax: 1 << 20})
			if _, err := link.Call(t.Context(), &protocol.ReadIndex{}); err != nil {
				t.Fatal(err)
			}
			return link
		}

		for breaks := 1; breaks <= 6; breaks++ {
			open().Close() // This is no accident, so it does not count.
			open().Notify(&protocol.PeerCall{Record: make([]byte, 2<<10)})
			synctest.Wait()

			for n, text := range map[*node]string{n1: "group link to n2", n2: "group link from n1"} {
				if got := n.Breaking(); strings.Contains(got, text) != (breaks >= 5) {
					t.Errorf("after %d breaks the report is %q; want the %s from 5 on", breaks, got, text)
				}
			}
		}

		time.Sleep(5 * time.Minute)
		if got := n1.Breaking(); got != "" {
			t.Errorf("after 5 quiet minutes the report is %q", got)
		}
	})
}

func TestLinkThatEndsWithItsCertificateHasNotBroken(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		n1, _ := w.startAnswering(peer.LinkOptions{FrameBytesMax: 1 << 10})

		for range 6 {
			w.pki.Save("n1", w.pki.Must(ca.Request{Name: "n1", Role: identity.RoleBroker, TTL: 30 * time.Second}))
			if err := n1.identity.Reload(); err != nil {
				t.Fatal(err)
			}

			link, ended := w.runGroupLink(n1, peer.LinkOptions{FrameBytesMax: 1 << 10})
			if _, err := link.Call(t.Context(), &protocol.ReadIndex{}); err != nil {
				t.Fatal(err)
			}

			select {
			case <-ended:
			case <-time.After(time.Minute):
				t.Fatal("the link has outlived its certificate")
			}
		}

		if got := n1.Breaking(); got != "" {
			t.Errorf("the report is %q, want none", got)
		}
	})
}
