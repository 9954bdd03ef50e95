package e2e

import (
	"context"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestHangsUpFirst: a broker that ends itself first closes all connections and stops accepting, because its process may
// stay as long as the disk hangs.
func TestHangsUpFirst(t *testing.T) {
	suite.Need(t, suite.Full)
	s := newBrokerProcess(t)
	s.start(failpoint.EnvVar+"=fsm.apply=error@12", cmdtest.StaysAlive+"=1")
	lost := make(chan struct{})
	var once sync.Once

	c := s.dial("orders", func(o *client.Options) {
		o.RequestTimeout = time.Second
		o.OnEvent = func(e client.Event) {
			if _, ok := e.(*client.DisconnectedEvent); ok {
				once.Do(func() { close(lost) })
			}
		}
	})

	ctx, cancel := context.WithCancel(t.Context())
	var work sync.WaitGroup
	work.Go(func() {
		for ctx.Err() == nil {
			c.Publish(ctx, "orders", client.Record{})
		}
	})
	defer work.Wait()
	defer cancel()

	select {
	case <-lost:
	case <-time.After(time.Minute):
		t.Fatal("the client is still connected")
	}

	r := s.process().Ready
	for _, address := range []string{r.Client, r.Peer, r.HTTPS} {
		if conn, err := net.Dial("tcp", address); err == nil {
			conn.Close()
			t.Errorf("%s still accepts connections", address)
		}
	}
}
