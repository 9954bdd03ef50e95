package clients_test

import (
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/clients"
)

const ownDomain = "spiffe://" + identitytest.TrustDomain

// mint signs a certificate, and appends the chain of its parent. Without a parent it makes a root.
func (s *scene) mint(parent *tls.Certificate, o identitytest.Odd) *tls.Certificate {
	if parent == nil {
		return new(identitytest.Mint(s, o))
	}

	o.Parent, o.ParentKey = parent.Leaf, parent.PrivateKey.(crypto.Signer)
	cert := identitytest.Mint(s, o)
	cert.Certificate = slices.Concat(cert.Certificate[:1], parent.Certificate)
	return &cert
}

func authority(name string, units ...string) identitytest.Odd {
	return identitytest.Odd{IsCA: true, NoUsages: true, Subject: pkix.Name{CommonName: name, OrganizationalUnit: units}}
}

func holder(path string) identitytest.Odd {
	return identitytest.Odd{URIs: []string{ownDomain + path}, Subject: pkix.Name{CommonName: "holder"},
		Usages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth},
		Change: func(c *x509.Certificate) { c.IPAddresses = []net.IP{net.IPv4(127, 0, 0, 1)} }}
}

// site has the certificates of one program, and of the stand-ins that it connects to.
type site struct {
	*scene
	root  *tls.Certificate
	files launch.Files
}

func (s *scene) newSite() *site {
	name := filepath.Join(s.TempDir(), "program")
	site := &site{scene: s, root: s.mint(nil, authority("root", ownDomain)),
		files: launch.Files{Cert: name + ".crt", Key: name + ".key", CA: name + ".roots"}}
	site.writePair(holder("/client/program"))
	site.writePEM(site.files.CA, "CERTIFICATE", site.root.Leaf.Raw)
	return site
}

func (s *site) writePair(o identitytest.Odd) {
	pair := s.mint(s.root, o)
	key, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
	s.must(err)

	s.writePEM(s.files.Key, "PRIVATE KEY", key)
	s.writePEM(s.files.Cert, "CERTIFICATE", pair.Leaf.Raw)
}

func (s *site) writePEM(file, kind string, blocks ...[]byte) {
	var text []byte
	for _, block := range blocks {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: block})...)
	}
	s.must(os.WriteFile(file, text, 0o600))
}

func (s *site) optionsFor(configured *standIn) clients.Options {
	return clients.Options{Servers: []string{configured.address}, Files: s.files, Timeout: patience, Log: s.Output()}
}

// publishAt starts a program with a publish that is never answered, so it asks again over each new connection.
func (s *site) publishAt(l clients.Language, configured *standIn) *clients.Call {
	call := s.start(l, s.optionsFor(configured)).Begin(publish("t", ""))
	s.awaitAtLeast("the first connection", &configured.used, 1)
	return call
}

func (s *site) awaitAtLeast(what string, counter *atomic.Int64, want int64) {
	s.Helper()
	s.await(what, func() error {
		if got := counter.Load(); got < want {
			return fmt.Errorf("got %d of %d", got, want)
		}
		return nil
	})
}

// script says how a stand-in treats new connections.
type script struct {
	down    bool // it closes them
	silent  bool // it never answers
	refusal protocol.Code
	cluster string
	members []*standIn
	fences  []protocol.Fence
	cert    *tls.Certificate // default: that of a broker of the site
}

// standIn is a server that only greets like a node. Unlike a node, it lets a test decide what a program finds at each
// address, and shows what the program has tried.
type standIn struct {
	address string
	dialed  atomic.Int64
	open    atomic.Int64
	greeted atomic.Int64
	used    atomic.Int64 // connections over which the program has sent a request, and has read MEMBERS
	fenced  atomic.Int64

	mu     sync.Mutex
	script script     // Guarded by mu.
	conns  []net.Conn // Guarded by mu.
}

func (s *site) standIn(first script) *standIn {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	s.must(err)

	n := &standIn{address: listener.Addr().String(), script: first}
	if first.cert == nil {
		first.cert = s.mint(s.root, holder("/broker/n1"))
	}
	config := &tls.Config{Certificates: []tls.Certificate{*first.cert}, NextProtos: []string{"waxwing/1"},
		ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: identity.CertPool(s.root.Leaf)}

	var serving sync.WaitGroup
	serving.Go(func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			serving.Go(func() { n.serve(conn, config) })
		}
	})
	s.Cleanup(func() {
		listener.Close()
		n.restart(script{down: true})
		serving.Wait()
	})
	return n
}

// restart ends all connections, and treats the next ones differently. By default, the certificate is the first one.
func (n *standIn) restart(next script) {
	n.mu.Lock()
	conns := n.conns
	n.script, n.conns = next, nil
	n.mu.Unlock()

	for _, conn := range conns {
		_ = conn.SetDeadline(time.Unix(1, 0)) // it may have ended
	}
}

func (n *standIn) serve(conn net.Conn, config *tls.Config) {
	defer conn.Close()

	n.mu.Lock()
	script := n.script
	n.conns = append(n.conns, conn)
	n.mu.Unlock()

	n.dialed.Add(1)
	n.open.Add(1)
	defer n.open.Add(-1)

	if script.down {
		return
	}
	if script.cert != nil {
		config = config.Clone()
		config.Certificates = []tls.Certificate{*script.cert}
		config.SessionTicketsDisabled = true
	}
	if !script.silent {
		n.answer(tls.Server(conn, config), script)
	}

	// Closing with unread data could destroy a TLS alert on its way.
	_, _ = io.Copy(io.Discard, conn)
}

func (n *standIn) answer(conn *tls.Conn, script script) {
	send := func(m protocol.Message, id uint64) {
		_, _ = conn.Write(protocol.AppendFrame(nil, m, id)) // the next read fails, too
	}
	ping := sync.OnceFunc(func() { send(&protocol.Ping{}, 1<<30) })

	frames := protocol.NewFrameReader(conn, 1<<20)
	for body, err := frames.Next(); err == nil; body, err = frames.Next() {
		id, m, _ := protocol.Decode(body)
		switch m := m.(type) {
		case *protocol.Hello:
			n.greeted.Add(1)
			script.greet(m, id, send)
		case *protocol.Fence:
			n.fenced.Add(1)
			send(&protocol.OK{}, id)
		case *protocol.Ping:
			send(new(protocol.Pong(*m)), id)
		case *protocol.Pong:
			n.used.Add(1)
		default:
			ping()
		}
	}
}

func (s script) greet(hello *protocol.Hello, id uint64, send func(protocol.Message, uint64)) {
	if s.refusal != 0 {
		send(&protocol.Refused{Code: s.refusal, Text: "the test says so"}, id)
		return
	}

	send(&protocol.Welcome{Version: 1, Cluster: s.cluster, Identity: ownDomain + "/client/program", Fences: s.fences,
		Features: hello.Features, Limits: protocol.Limits{FrameBytes: 1 << 20, BatchBytes: 1 << 19,
			RecordBytes: 1 << 18, BatchRecords: 1000, WindowBytes: 1 << 20}}, id)

	members := protocol.Members{Cluster: s.cluster}
	for _, member := range s.members {
		members.Addresses = append(members.Addresses, member.address)
	}
	if len(s.members) > 0 {
		send(&members, 0)
	}
}
