package peer_test

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/protocol"
)

// TestDialFallsBack: whatever is at the given address, the node is found at the configured or the last known one.
func TestDialFallsBack(t *testing.T) {
	for _, given := range []string{"nothing", "silent", "n3"} {
		for _, known := range []string{"configured", "last known"} {
			t.Run(given+"/"+known, func(t *testing.T) {
				inBubble(t, func(t *testing.T, w *world) {
					w.start("n2", nil)
					w.start("n3", nil)
					silent, _ := w.network.Listen("silent")
					defer silent.Close()

					n1 := w.start("n1", func(o *peer.Options) {
						if known == "configured" {
							o.Configured = []peer.Node{{ID: "n3", Address: "n3"}, {ID: "n2", Address: "n2"}}
						}
					})
					if known == "last known" {
						w.dial(n1, "n2").Close()
					}

					began := time.Now()
					c, err := n1.Dial(t.Context(), "n2", given, raftLinks)
					if err != nil || c.Node() != "n2" || isOpen(c) != nil || time.Since(began) > 100*time.Millisecond {
						t.Fatalf("after %v: %v", time.Since(began), err)
					}
					if _, err := n1.Dial(peer.WithoutFallback(t.Context()), "n2", given, raftLinks); err == nil {
						t.Error("a dial without fallback has reached the node elsewhere")
					}

					fence := peer.Key{Group: "0", Purpose: protocol.PeerFence}
					_, err = n1.Dial(t.Context(), "n2", given, fence)
					if _, reached := errors.AsType[*peer.RefusedError](err); reached || err == nil {
						t.Errorf("a fence has reached this cluster's node: %v", err)
					}
				})
			})
		}
	}
}

// TestDialKeepsARefusal: the caller learns why the node refuses, at whichever address it does.
func TestDialKeepsARefusal(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.start("n2", nil)
		n1 := w.start("n1", func(o *peer.Options) { o.Configured = []peer.Node{{ID: "n2", Address: "n2"}} })
		delete(w.members, "n1")
		_, err := n1.Dial(t.Context(), "n2", "nothing", raftLinks)
		if refused, ok := errors.AsType[*peer.RefusedError](err); !ok || refused.Code != protocol.CodeNotMember {
			t.Errorf("got %v, want not_member", err)
		}
	})
}

// TestDistantNodeGetsOneLink: a handshake that takes long does not start a second one at the name's IP address.
func TestDistantNodeGetsOneLink(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.network.RoundTrip = time.Second
		w.start("n2", nil)
		dials := 0
		n1 := w.start("n1", func(o *peer.Options) {
			o.Dial = func(ctx context.Context, network, _ string) (net.Conn, error) {
				dials++
				return w.network.From("n1")(ctx, network, "n2")
			}
		})

		for range 2 {
			if _, err := n1.Dial(t.Context(), "n2", "n2.example.org", raftLinks); err != nil {
				t.Fatal(err)
			}
		}

		if dials != 2 {
			t.Errorf("two links took %d connections", dials)
		}
	})
}

// TestEmptyTwinIsNoFallback: a node has moved far away, and its old host starts again with an empty folder.
func TestEmptyTwinIsNoFallback(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.start("n2", func(o *peer.Options) { o.Cluster = func() string { return "" } })
		n1 := w.start("n1", func(o *peer.Options) { o.Configured = []peer.Node{{ID: "n2", Address: "n2"}} })
		if c, err := n1.Dial(t.Context(), "n2", "elsewhere", raftLinks); err == nil {
			t.Errorf("reached %+v", c.Hello())
		}
		w.dial(n1, "n2") // at its recorded address, it has lost its disk
	})
}
