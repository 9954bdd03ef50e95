package client_test

import (
	"context"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
	"github.com/waxwing-mq/waxwing/test/harness/memnet"
)

// fixture is a fake broker, a network to it that can be cut, and a way to dial.
type fixture struct {
	t       testing.TB
	ca      *testCA
	network *memnet.Network
	broker  *fakeBroker
	options client.Options

	mu    sync.Mutex
	wrap  func(net.Conn) net.Conn // guarded by mu
	dials int                     // guarded by mu
}

func newFixture(t testing.TB) *fixture {
	ca, serverTLS, options := newPKI(t)
	w := &fixture{t: t, ca: ca, network: new(memnet.Network), options: options}
	w.broker = startFake(t, w.network, serverTLS)
	w.options.Dialer = w.dialContext
	return w
}

func (f *fixture) dialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := f.network.DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.dials++
	if f.wrap != nil {
		return f.wrap(conn), nil
	}
	return conn, nil
}

func (f *fixture) wrapConns(wrap func(net.Conn) net.Conn) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.wrap = wrap
}

// dial connects and closes at the end of the test.
func (f *fixture) dial(change ...func(*client.Options)) *client.Client {
	f.t.Helper()
	opts := f.options
	for _, apply := range change {
		apply(&opts)
	}

	c, err := client.Dial(context.Background(), opts)
	if err != nil {
		f.t.Fatal(err)
	}

	f.t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		c.Close(ctx)
	})
	return c
}

// wantRecords checks that a partition holds records 0 to n-1 once and in order.
func (f *fixture) wantRecords(topic string, n int) {
	f.t.Helper()
	got := f.broker.records(topic, 0)
	for i := range min(n, len(got)) {
		if want := string(body(i)); got[i] != want {
			f.t.Fatalf("record %d of %d is %q, want %q", i, len(got), got[i], want)
		}
	}
	if len(got) != n {
		f.t.Fatalf("%d records are stored, want %d", len(got), n)
	}
}

var (
	check         = clienttest.Check
	errOf         = clienttest.ErrOf
	body          = clienttest.Body
	publishMany   = clienttest.PublishMany
	publishRounds = clienttest.PublishRounds
	subscribe     = clienttest.Subscribe
	readAll       = clienttest.ReadAll
	wantBodies    = clienttest.WantBodies
	replace       = clienttest.Replace
	startLoad     = clienttest.StartLoad
)
