package broker

import (
	"context"
	"crypto/tls"
	"net"
	"runtime"
	"testing"

	"github.com/waxwing-mq/waxwing/identity"
)

// slowClose is a connection whose Close blocks until release.
type slowClose struct {
	net.Conn
	closing, release chan struct{}
}

func (c *slowClose) Close() error {
	close(c.closing)
	<-c.release
	return nil
}

// TestFinishTwice ends a connection that is being ended: its context has a cause when either call returns.
func TestFinishTwice(t *testing.T) {
	raw := &slowClose{closing: make(chan struct{}), release: make(chan struct{})}
	c := (&Server{}).newConn(tls.Server(raw, nil), identity.Peer{})
	go c.finish(nil)
	<-raw.closing
	cause, second := make(chan error), make(chan struct{})
	go func() {
		close(second)
		c.finish(nil)
		cause <- context.Cause(c.ctx)
	}()

	<-second
	for range 100 {
		select {
		case err := <-cause:
			t.Fatalf("finish returned before the connection had ended: %v", err)
		default:
			runtime.Gosched()
		}
	}

	close(raw.release)
	if err := <-cause; err == nil {
		t.Error("the connection has ended without a cause")
	}
}
