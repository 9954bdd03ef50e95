package powercut

import (
	"context"
	"fmt"
	"net"
	"path/filepath"
	"slices"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
)

const (
	trustDomain = "powercut.example"
	nodeName    = "n1"
	// publisherName writes before a cut, successorName reads and writes after it.
	publisherName = "publisher"
	successorName = "successor"
)

// publisherID is the principal that a broker must name as the publisher.
var publisherID = identity.ClientID(trustDomain, publisherName)

// settings make a broker write many segments in a short run.
var settings = map[string]string{"storage.segment_bytes": "1048576", "storage.retention_interval": "1s",
	"storage.guard_bytes": "268435456"}

// site is what brokers need beside their data folders, and how they are started.
type site struct {
	*launch.Site
	start launch.Options
}

// spawn starts a node on a disk, under another program if one is named, and does not wait for it.
func (s *site) spawn(id string, d *Disk, under []string, env ...string) (*launch.Process, error) {
	o := s.start
	o.Args = slices.Concat(o.Args, s.ServeArgs(id), []string{"--node-data-dir", filepath.Join(d.Dir, "data")})
	o.Env = slices.Concat(o.Env, env)
	o.Under = under
	return launch.Spawn(o)
}

// connect connects a client that never gives up on a publish.
func (s *site) connect(ctx context.Context, name string, servers []string,
	dialer func(ctx context.Context, network, address string) (net.Conn, error)) (*client.Client, error) {
	issued, err := s.Authority.Issue(ca.Request{Name: name})
	if err != nil {
		return nil, fmt.Errorf("dial: %w", err)
	}
	return client.Dial(ctx, client.Options{Servers: servers, CertPEM: issued.CertPEM, KeyPEM: issued.KeyPEM,
		CAPEM: s.Authority.RootsPEM(), RequestTimeout: -1, Dialer: dialer, DisableDiscovery: true,
		DisableCompression: true}) // its bodies repeat, and must keep their size
}
