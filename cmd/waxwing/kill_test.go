package main

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/internal/launch"
	"github.com/waxwing-mq/waxwing/internal/policy"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/lane"
)

// brokerProcess runs a broker as a real process, with its own certificates, configuration and data folder.
type brokerProcess struct {
	t   *testing.T
	dir string
	ca  *ca.Authority
	log io.Writer // also receives the broker's log; may be nil

	mu     sync.Mutex
	broker *launch.Process // Guarded by mu.
}

const siteTrustDomain = "site.example"

// newBrokerProcess prepares the files; start runs the broker.
func newBrokerProcess(t *testing.T) *brokerProcess {
	t.Helper()
	authority, err := ca.New(siteTrustDomain)
	if err != nil {
		t.Fatal(err)
	}
	s := &brokerProcess{t: t, dir: t.TempDir(), ca: authority}
	s.write("roots.crt", authority.RootsPEM())
	s.issue(ca.Request{Name: "n1", Role: identity.RoleBroker, DNS: []string{"localhost"},
		IPs: []net.IP{net.IPv4(127, 0, 0, 1)}})
	s.write("policy.yaml", policy.Dev(siteTrustDomain))
	s.write("broker.yaml", fmt.Appendf(nil,
		"node: {id: n1, data_dir: %q}\ntrust_domain: %s\nlisten: {client: \"127.0.0.1:0\", peer: \"127.0.0.1:0\", https: "+
			"\"127.0.0.1:0\"}\ntls: {cert: %q, key: %q, ca: %q}\npolicy: {file: %q}\n"+
			"storage: {segment_bytes: 1048576, guard_bytes: %d}\n",
		s.path("data"), siteTrustDomain, s.path("n1.crt"), s.path("n1.key"), s.path("roots.crt"), s.path("policy.yaml"),
		storage.GuardMin(storage.SegmentBytesMin)))
	t.Cleanup(func() {
		if p := s.process(); p != nil && t.Failed() {
			t.Logf("the broker's log ends:\n%s", p.Log())
		}
		s.kill()
	})
	return s
}

func (s *brokerProcess) path(name string) string { return filepath.Join(s.dir, name) }

func (s *brokerProcess) write(name string, text []byte) {
	s.t.Helper()
	if err := os.WriteFile(s.path(name), text, 0o600); err != nil {
		s.t.Fatal(err)
	}
}

func (s *brokerProcess) issue(r ca.Request) {
	s.t.Helper()
	i, err := s.ca.Issue(r)
	if err != nil {
		s.t.Fatal(err)
	}
	s.write(r.Name+".crt", i.CertPEM)
	s.write(r.Name+".key", i.KeyPEM)
}

// start starts the broker's process and waits until it serves.
func (s *brokerProcess) start(env ...string) {
	s.t.Helper()
	p, err := launch.Start(s.t.Context(), launch.Options{Args: []string{"serve", "-c", s.path("broker.yaml")},
		Env: append(env, asProgram+"=1"), Stderr: s.log})
	if err != nil {
		s.t.Fatal(err)
	}
	s.setBroker(p)
}

func (s *brokerProcess) setBroker(p *launch.Process) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.broker = p
}

// process returns the broker's process, or nil.
func (s *brokerProcess) process() *launch.Process {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.broker
}

// kill kills the broker like kill -9.
func (s *brokerProcess) kill() {
	if p := s.process(); p != nil {
		p.Kill()
	}
}

// dial connects a client that follows the broker to its current port.
func (s *brokerProcess) dial(name string, change ...func(*client.Options)) *client.Client {
	s.t.Helper()
	c, err := s.tryDial(name, change...)
	if err != nil {
		s.t.Fatal(err)
	}
	return c
}

// tryDial is dial for a broker that may end.
func (s *brokerProcess) tryDial(name string, change ...func(*client.Options)) (*client.Client, error) {
	s.t.Helper()
	s.issue(ca.Request{Name: name})
	o := client.Options{Servers: []string{"localhost:1"}, CertFile: s.path(name + ".crt"),
		KeyFile: s.path(name + ".key"), CAFile: s.path("roots.crt"), RequestTimeout: -1,
		DisableCompression: true, // its bodies repeat, and must keep their size
		Dialer: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, s.process().Ready.Client)
		}}
	for _, f := range change {
		f(&o)
	}
	c, err := client.Dial(s.t.Context(), o)
	if err != nil {
		return nil, err
	}
	s.t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		c.Close(ctx)
	})
	return c, nil
}

// TestC01KillNine kills the broker at random moments while a client publishes. The test keeps the acknowledgements
// outside the data folder: record i must be at offset i, exactly once, in order, with its bytes and its publisher.
func TestC01KillNine(t *testing.T) {
	kills := lane.Pick(2, 10, 1000)
	seed := uint64(time.Now().UnixNano())
	t.Logf("%d kills, seed %d", kills, seed)
	random := rand.New(rand.NewPCG(seed, 0))
	s := newBrokerProcess(t)
	s.start()
	c := s.dial("orders")
	j := beginJournal(t, c, "")
	for range kills {
		for n := random.IntN(400); n >= 0; n-- { // a random number of acknowledgements later
			select {
			case <-j.acked:
			case <-t.Context().Done():
				t.Fatal("no acknowledgements any more")
			}
		}
		s.kill()
		s.start()
	}
	published := j.end()
	j.verify(s, published)
	t.Logf("%d records acknowledged over %d kills", published, kills)
	if published < 8<<10 {
		return // too few records to fill segments of 1 MiB
	}
	if sealed, err := filepath.Glob(s.path("data/storage/segments/*/SEALED")); err != nil || len(sealed) == 0 {
		t.Errorf("no segment was sealed: %v", err)
	}
}
