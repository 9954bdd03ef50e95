package web_test

import (
	"context"
	"crypto/rand"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// lossyConn fails large writes while lossy says so. Handshakes and heartbeats still pass.
type lossyConn struct {
	net.Conn
	lossy func() bool
}

func (c lossyConn) Write(p []byte) (int, error) {
	if len(p) > 5_000 && c.lossy() {
		return 0, net.ErrClosed
	}
	return c.Conn.Write(p)
}

// A change that the leader has made must not look like one to repeat, even if the answering node has not applied it.
func TestChangeOnALaggingNode(t *testing.T) {
	suite.Need(t, suite.Full)
	var lagging atomic.Value // a peer address
	change := func(o *node.Options) {
		dial := o.Peers.Dial
		o.Peers.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := dial(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return lossyConn{conn, func() bool { return lagging.Load() == address }}, nil
		}
	}

	inBubble(t, brokertest.Options{Nodes: 3, Change: change}, func(t *testing.T, c *brokertest.Cluster) {
		n := c.Followers()[0]
		leader, follower := webtest.Dial(t, c.Leader(), "root"), webtest.Dial(t, n, "root")
		follower.Do("PUT", "/v1/topics/a", "").Want(200)
		time.Sleep(time.Second)
		lagging.Store(n.PeerAddr())
		defer lagging.Store("")

		noise := make([]byte, 50_000)
		rand.Read(noise)
		leader.Do("POST", "/v1/topics/a/records", string(noise)).Want(200)
		answer := follower.Do("DELETE", "/v1/topics/a", "")
		leader.Do("GET", "/v1/topics/a", "").Want(404)
		answer.Want(504, `"outcome":"unknown"`, "not_caught_up")
	})
}
