package processtest

import (
	"context"
	"net"
	"os"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity/ca"
)

// ClientFiles returns the files of a client. It issues a certificate if there is none.
func (c *Cluster) ClientFiles(name string) launch.Files {
	c.t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, err := os.Stat(c.FilesOf(name).Cert); err != nil {
		must(c.t, c.Issue(ca.Request{Name: name}))
	}
	return c.FilesOf(name)
}

// ClientOptions returns the options of a client whose requests have no timeout. It knows the first nodes, and prefers
// the one with the index first. It follows a node that is alone to its current port. It learns no other
// addresses, so a test can keep it to one node or behind a relay.
func (c *Cluster) ClientOptions(name string, first int) client.Options {
	c.t.Helper()
	f := c.ClientFiles(name)
	o := client.Options{CertFile: f.Cert, KeyFile: f.Key, CAFile: f.CA, RequestTimeout: -1, DisableDiscovery: true}
	for i := range c.options.Nodes {
		o.Servers = append(o.Servers, c.Address(c.IDs[(first+i)%len(c.IDs)]).Client)
	}

	if c.options.Nodes == 0 {
		o.Servers, o.Dialer = []string{"localhost:1"}, func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, c.current.Load().Client)
		}
	}
	return o
}

// Dial connects a client until t ends. In a cluster it tries again, because an election may be in progress.
func (c *Cluster) Dial(t testing.TB, o client.Options) *client.Client {
	t.Helper()
	conn, err := TryDial(t, o)
	for err != nil && c.options.Nodes > 0 && t.Context().Err() == nil {
		conn, err = TryDial(t, o)
	}
	must(t, err)
	return conn
}

// TryDial is Dial with one attempt, which may fail.
func TryDial(t testing.TB, o client.Options) (*client.Client, error) {
	conn, err := client.Dial(t.Context(), o)
	if err != nil {
		return nil, err
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		conn.Close(ctx)
	})
	return conn, nil
}

// Leader waits until the nodes name one of the first nodes as their leader to a new client, and returns its ID.
func (c *Cluster) Leader() string {
	c.t.Helper()
	for {
		conn := c.Dial(c.t, c.ClientOptions("watch", 0))
		address := conn.Welcome().Leader
		conn.Close(c.t.Context())
		for _, id := range c.IDs {
			if address == c.Address(id).Client {
				return id
			}
		}
	}
}
