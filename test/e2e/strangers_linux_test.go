package e2e

import (
	"context"
	"io"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestFailoverAmongStrangers keeps every port of two nodes full of silent connections, and kills the third.
func TestFailoverAmongStrangers(t *testing.T) {
	suite.Need(t, suite.Full)
	t.Parallel()
	const atOnce = 128
	s := &threeNodes{newProcesses(t, processtest.Options{Nodes: 3, HTTPS: true, Kafka: true})}
	s.Set(map[string]string{"limits.handshakes_at_once": "128"})
	s.Start(threeNames...)
	s.issue(ca.Request{Name: "observer"})
	leader := s.Leader()
	others := slices.DeleteFunc(slices.Clone(threeNames), func(name string) bool { return name == leader })

	ctx, stop := context.WithCancel(t.Context())
	var strangers, connected sync.WaitGroup
	defer strangers.Wait()
	defer stop()
	for _, name := range others {
		at := s.Address(name)
		for _, address := range slices.Repeat([]string{at.Client, at.Peer, at.HTTPS, at.Kafka}, atOnce) {
			connected.Add(1)
			strangers.Go(func() { staySilent(ctx, address, sync.OnceFunc(connected.Done)) })
		}
	}
	connected.Wait()
	s.Kill(leader)
	c := s.dialFrom("orders", slices.Index(threeNames, others[0]))
	if _, err := c.Publish(ctx, "orders", client.Record{Body: []byte("x")}); err != nil {
		t.Errorf("publish: %v", err)
	}
	if code, text, err := s.pageAt(s.Address(others[0]).HTTPS, "observer", "/livez"); err != nil || code != 200 {
		t.Errorf("/livez: %d, %v: %s", code, err, text)
	}
}

// staySilent holds a connection without sending anything, and opens the next soon after it was closed.
func staySilent(ctx context.Context, address string, connected func()) {
	for more := true; more; more = tick.Pause(ctx, 100*time.Millisecond) {
		c, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		connected()
		if err == nil {
			stop := context.AfterFunc(ctx, func() { c.Close() })
			io.Copy(io.Discard, c)
			stop()
			c.Close()
		}
	}
}
