package integration

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/memnet"
)

const day = 24 * time.Hour

// issuingCluster is nodes on a network in memory. Every node but n3 has the issuing key.
type issuingCluster struct {
	t       *testing.T
	pki     *identitytest.PKI
	nodes   *brokertest.Cluster
	network *memnet.Network
	files   map[string]identitytest.Files
	hosts   ca.Hosts // issuer.hosts at the next start
	ahead   sync.Map // by ID, the time.Duration by which a node's clock seems ahead; TLS does not see it

	changesPerDay int                 // at the next start; 0 for the default
	change        func(*node.Options) // is called before each start; may be nil

	started map[string]*brokertest.Node // by start
	latest  sync.Map                    // of launch, by ID
	cancel  []context.CancelFunc
	running sync.WaitGroup
}

// withIssuingCluster runs a test in virtual time. The certificates of the nodes have the given lifetime.
func withIssuingCluster(t *testing.T, ids []string, lifetime time.Duration, test func(*testing.T, *issuingCluster)) {
	withClusterOf(t, nil, ids, lifetime, test)
}

// withClusterOf is withCluster with a CA that exists already, unless that is nil.
func withClusterOf(t *testing.T, authority *ca.Authority, ids []string, lifetime time.Duration,
	test func(*testing.T, *issuingCluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := newIssuingCluster(t, authority, ids, lifetime)
		c.start(ids...)
		test(t, c)
	})
}

// newIssuingCluster prepares the nodes, and starts none.
func newIssuingCluster(t *testing.T, authority *ca.Authority, ids []string, lifetime time.Duration) *issuingCluster {
	o := brokertest.Options{Memory: true, Policy: string(policy.Dev(identitytest.TrustDomain))}
	if len(ids) > 1 {
		o.Nodes = len(ids)
	}
	if authority != nil {
		o.PKI = identitytest.New(t)
		o.PKI.Authority = authority
		wantError(t, os.WriteFile(filepath.Join(o.PKI.Dir, ca.RootsFile), authority.RootsPEM(), 0o644), nil)
	}

	nodes := brokertest.NewCluster(t, o)
	c := &issuingCluster{t: t, pki: nodes.PKI, nodes: nodes, network: &nodes.Clients,
		files: map[string]identitytest.Files{}, started: map[string]*brokertest.Node{},
		hosts: ca.Hosts{"n2", "n3", "*.test"}}
	for _, id := range ids {
		c.files[id] = c.pki.Save(id+"-own", c.pki.Must(ca.Request{Name: id, Role: identity.RoleBroker,
			DNS: []string{id}, TTL: lifetime}))
	}
	t.Cleanup(c.stop)

	return c
}

var one, three = []string{"n1"}, []string{"n1", "n2", "n3"}

func identityOf(f identitytest.Files) identity.Options {
	return identity.Options{TrustDomain: identitytest.TrustDomain, CertFile: f.Cert, KeyFile: f.Key, CAFile: f.CA}
}

func (c *issuingCluster) startNode(ctx context.Context, id string) (n *brokertest.Node, err error) {
	o := c.nodes.NodeOptions(id)
	o.Listen.Client, o.Identity = id+":7420", identityOf(c.files[id])
	o.Issuer = c.pki.Authority
	o.Limits.ChangesPerDay = cmp.Or(c.changesPerDay, o.Limits.ChangesPerDay)
	if id == "n3" {
		o.Issuer, o.IssuingNodes = nil, []string{"n1:7420"}
	}
	if o.Peers != nil { // one network, because a node renews its certificate at the client port of another
		o.NewListener = func(_, address string) (net.Listener, error) { return c.network.Listen(address) }
		o.Peers.Dial = c.network.DialContext

		// A request to join takes only an address with a port.
		o.Listen.Peer = id + ":7421"
		o.Peers.Join = slices.Clone(o.Peers.Join)
		for i, member := range o.Peers.Join {
			o.Peers.Join[i].Address = member.ID + ":7421"
		}
	}

	o.Replica.WallClock = func() time.Time {
		stored, _ := c.ahead.Load(id)
		ahead, _ := stored.(time.Duration)
		return time.Now().Add(ahead)
	}

	if c.change != nil {
		c.change(&o)
	}

	o.IssuerHosts = c.hosts
	o.Identity.Issues, o.Identity.Renews = o.Issuer != nil, true
	if o.Source, err = identity.Open(o.Identity); err != nil {
		return nil, err
	}
	return c.nodes.Open(ctx, o)
}

// launch runs a node until stop. The channel gets the result of its start.
func (c *issuingCluster) launch(id string) <-chan error {
	ctx, cancel := context.WithCancel(context.Background())
	c.cancel = append(c.cancel, cancel)
	started := make(chan error, 1)
	c.running.Go(func() {
		starting, cancel := context.WithTimeout(ctx, 3*time.Minute)
		defer cancel()
		n, err := c.startNode(starting, id)
		c.latest.Store(id, n)
		started <- err
		if err == nil {
			<-ctx.Done()
			n.Stop()
		}
	})

	return started
}

func (c *issuingCluster) start(ids ...string) {
	c.t.Helper()
	var all []<-chan error
	for _, id := range ids {
		all = append(all, c.launch(id))
	}
	for i, started := range all {
		wantError(c.t, <-started, nil)
		n, _ := c.latest.Load(ids[i])
		c.started[ids[i]] = n.(*brokertest.Node)
	}
}

func (c *issuingCluster) stop() {
	for _, cancel := range c.cancel {
		cancel()
	}
	c.running.Wait()
}

// service returns the options of a client that has no files yet.
func (c *issuingCluster) service(servers ...string) client.Options {
	dir := c.t.TempDir()
	return client.Options{Servers: servers, Dialer: c.network.DialContext, CertFile: filepath.Join(dir, "tls.crt"),
		KeyFile: filepath.Join(dir, "tls.key"), CAFile: filepath.Join(dir, "roots.crt")}
}

// clone copies the files of a client, as a thief would.
func (c *issuingCluster) clone(o client.Options) client.Options {
	twin := c.service(o.Servers...)
	wantError(c.t, os.CopyFS(filepath.Dir(twin.CertFile), os.DirFS(filepath.Dir(o.CertFile))), nil)
	twin.AnyKeyMode = true
	return twin
}

// as connects with the contents of the files, because a file watch would stop virtual time.
func (c *issuingCluster) as(o client.Options, do func(*client.Client) error) error {
	read := func(name string) []byte {
		text, _ := os.ReadFile(name)
		return text
	}
	conn, err := client.Dial(c.t.Context(), client.Options{Servers: o.Servers, Dialer: c.network.DialContext,
		CertPEM: read(o.CertFile), KeyPEM: read(o.KeyFile), CAPEM: read(o.CAFile)})
	if err != nil {
		return err
	}
	defer conn.Close(c.t.Context())
	return do(conn)
}

func (c *issuingCluster) asAdmin(name string, do func(*client.Client) error) error {
	f := c.pki.ClientFiles(name)
	return c.as(client.Options{Servers: one, CertFile: f.Cert, KeyFile: f.Key, CAFile: f.CA}, do)
}

func (c *issuingCluster) publish(o client.Options) error {
	return c.as(o, func(conn *client.Client) error {
		_, err := conn.Publish(c.t.Context(), "orders", client.Record{Body: []byte("1")})
		return err
	})
}

func (c *issuingCluster) token(creator string, spec admin.TokenSpec) (text string) {
	c.t.Helper()
	wantError(c.t, c.asAdmin(creator, func(conn *client.Client) error {
		token, err := admin.New(conn).Certificates().CreateToken(c.t.Context(), spec)
		text = token.Text
		return err
	}), nil)
	return text
}

// enrolled returns a client whose certificate is valid for an hour.
func (c *issuingCluster) enrolled(name string) client.Options {
	c.t.Helper()
	o, token := c.service("n1"), c.token("admin", admin.TokenSpec{Identity: name, Lifetime: time.Hour})
	wantError(c.t, client.Enroll(c.t.Context(), o, token), nil)
	return o
}

func (c *issuingCluster) revoke(r admin.Revocation) {
	c.t.Helper()
	wantError(c.t, c.asAdmin("admin", func(conn *client.Client) error {
		_, err := admin.New(conn).Revocations().Add(c.t.Context(), r, admin.RevokeOptions{})
		return err
	}), nil)
}

// issued returns the listed certificates by their serial numbers.
func (c *issuingCluster) issued() map[string]admin.Certificate {
	bySerial := map[string]admin.Certificate{}
	wantError(c.t, c.asAdmin("admin", func(conn *client.Client) error {
		list, err := client.Collect(admin.New(conn).Certificates().List(c.t.Context()))
		for _, cert := range list {
			bySerial[cert.Serial] = cert
		}
		return err
	}), nil)
	return bySerial
}

func leaf(t *testing.T, file string) *x509.Certificate {
	t.Helper()
	chain, err := identity.ReadCertificates(file)
	wantError(t, err, nil)
	return chain[0]
}

func serial(t *testing.T, file string) string { return identity.SerialText(leaf(t, file).SerialNumber) }

func wantError(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got the error %v, want %v", got, want)
	}
}
