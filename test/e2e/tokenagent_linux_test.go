package e2e

import (
	"bytes"
	"crypto"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/identity/renewalchain"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/oidctest"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// startAgent runs `cert agent` through bash until the test ends. Its warnings go to agent.log.
func (c *pageCommands) startAgent(arguments string) {
	agent := c.command("bash", "-c", `exec "$0" cert agent `+arguments+" 2>>agent.log", c.program)
	if err := agent.Start(); err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { _ = agent.Wait() }) // The end of the test kills it.
}

// awaitText waits until a file has a text.
func (c *pageCommands) awaitText(file, text string) {
	c.t.Helper()
	poll.Until(c.t, fmt.Sprintf("%q in %s", text, file), 50*time.Millisecond, poll.Timeout, func() error {
		content, _ := os.ReadFile(c.path(file))
		if bytes.Contains(content, []byte(text)) {
			return nil
		}

		log, _ := os.ReadFile(c.path("agent.log"))
		return fmt.Errorf("the agent says: %s", log)
	})
}

// rotateRoot follows docs/runbooks/change-root.md until the node and the admin use the new CA.
func (s *tokenSite) rotateRoot() {
	s.step(`waxwing pki rotate pki --root && cp pki/roots.crt n1/roots.crt && rm issuer.pem &&
		waxwing pki export pki issuer.pem --passphrase-file passphrase`)
	if err := s.broker.Signal(syscall.SIGHUP); err != nil {
		s.t.Fatal(err)
	}

	s.broker.AwaitLog("the node's certificate was renewed")
	s.step("waxwing cert renew admin/admin.crt")
}

// rotatedAdmin is siteAdmin with the roots that the admin's renewal has stored.
const rotatedAdmin = " --cert admin/admin.crt --key admin/admin.key --ca admin/roots.crt"

func TestRetiringARootWaitsForIdleAgents(t *testing.T) {
	suite.Need(t, suite.Full)
	s := startGitHubSite(t)
	s.write("token", s.token("mq.example.org", "refs/heads/main"))
	s.step("waxwing cert issue admin --pki pki -o spare")

	// The cluster has recorded neither certificate, and the CA changes between two checks.
	flags := " --check-interval 15s --server " + s.broker.Ready.Client
	s.startAgent("spare/admin.crt" + flags)
	s.startAgent("certs/tls.crt --token-file token --ca roots.crt --exec 'echo >>changes'" + flags)
	s.awaitText("changes", "\n")

	s.rotateRoot()
	s.step("waxwing pki status pki --wait 2m" + rotatedAdmin)
	s.step("waxwing pki retire pki" + rotatedAdmin)

	s.step("WAXWING_CONFIG_DIR=certs waxwing pub deployments 1")
	s.step("waxwing cert renew spare/admin.crt")
}

// Nothing replaces the certificate of `cert enroll --token-file`, so the old CA is in use until that expires.
func TestRetiringARootWaitsForARunningJob(t *testing.T) {
	suite.Need(t, suite.Full)
	s := startGitHubSite(t)
	s.write("token", s.token("mq.example.org", "refs/heads/main"))
	s.step("waxwing cert enroll --token-file token --ca roots.crt --dir job")

	s.rotateRoot()
	s.want("pki retire pki"+rotatedAdmin, cmdtest.ExitFailure, "may use an old CA for another 14m")
	s.step("WAXWING_CONFIG_DIR=job waxwing pub deployments 1")
}

func TestTheTokenAndTheRootsMayComeFromPipes(t *testing.T) {
	suite.Need(t, suite.Full)
	s := startGitHubSite(t)

	// The node lacks this key at first, so the exchange is retried.
	s.key = oidctest.NewKey("next")
	s.write("token", s.token("mq.example.org", "refs/heads/main"))
	s.issuer.Publish(s.key)

	const pipes = " --token-file <(cat token) --ca <(cat roots.crt)"
	s.step("bash -c 'waxwing cert enroll --dir job" + pipes + "'")
	s.step("WAXWING_CONFIG_DIR=job waxwing pub deployments 1")

	s.startAgent("certs/tls.crt --check-interval 1s --exec 'echo >>changes' --server " + s.broker.Ready.Client + pipes)
	s.awaitText("changes", "\n")
	s.step("waxwing cert revoke certs/tls.crt" + siteAdmin)
	s.awaitText("changes", "\n\n")
	s.step("WAXWING_CONFIG_DIR=certs waxwing pub deployments 2")
}

// skewedBroker answers certificate requests by a clock that differs from this machine's.
type skewedBroker struct {
	ahead             time.Duration
	root              tls.Certificate
	address           string
	exchanges, checks atomic.Int32
}

func startSkewedBroker(t *testing.T, ahead time.Duration) *skewedBroker {
	b := &skewedBroker{ahead: ahead}
	b.root = identitytest.Mint(t, identitytest.Odd{Subject: pkix.Name{CommonName: "root"}, IsCA: true, NoUsages: true})
	own := identitytest.Mint(t, identitytest.Odd{DNS: []string{"localhost"}, Parent: b.root.Leaf,
		ParentKey: b.root.PrivateKey.(crypto.Signer), Usages: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}})

	listener, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{own},
		NextProtos: []string{identity.ALPNEnroll, identity.ALPNRenew}})
	if err != nil {
		t.Fatal(err)
	}
	b.address = strings.Replace(listener.Addr().String(), "127.0.0.1", "localhost", 1)

	var serving sync.WaitGroup
	serving.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			if err := b.serve(conn); err != nil {
				t.Log(err)
			}
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		serving.Wait()
	})
	return b
}

func (b *skewedBroker) serve(conn net.Conn) error {
	defer conn.Close()
	body, err := protocol.NewFrameReader(conn, protocol.CertRequestBytesMax).Next()
	if err != nil {
		return err
	}
	_, request, err := protocol.Decode(body)
	if err != nil {
		return err
	}

	answer := &protocol.CertIssued{}
	if csr := request.(*protocol.CertRequest).CSR; len(csr) == 0 {
		b.checks.Add(1)
	} else {
		b.exchanges.Add(1)
		answer.Chain, err = b.sign(csr)
	}
	if err != nil {
		return err
	}

	_, err = conn.Write(protocol.AppendFrame(nil, answer, 0))
	return err
}

func (b *skewedBroker) sign(csr []byte) (chainPEM []byte, err error) {
	key, err := identity.RequestedKey(csr)
	if err != nil {
		return nil, err
	}

	now := time.Now().Add(b.ahead)
	template := &x509.Certificate{SerialNumber: renewalchain.NextSerial(nil), NotBefore: now.Add(-identity.Backdate),
		NotAfter: now.Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, b.root.Leaf, key, b.root.PrivateKey)
	return identity.CertificatesPEM(&x509.Certificate{Raw: der}), err
}

func TestAnAgentWithAWrongClockKeepsItsCertificate(t *testing.T) {
	suite.Need(t, suite.Full)
	for difference, ahead := range map[string]time.Duration{"6m": 6 * time.Minute, "2h0m": -2 * time.Hour} {
		t.Run(difference, func(t *testing.T) {
			c, b := newPageCommands(t), startSkewedBroker(t, ahead)
			c.write("token", "a.b.c")
			c.write("ca.crt", string(identity.CertificatesPEM(b.root.Leaf)))

			flags := " --token-file token --ca ca.crt --server " + b.address
			c.startAgent("certs/tls.crt --check-interval 1s --exec 'echo >>changes'" + flags)
			c.awaitText("changes", "\n")
			poll.Until(t, "four requests", 50*time.Millisecond, poll.Timeout, poll.True(func() bool {
				return b.exchanges.Load()+b.checks.Load() >= 4
			}))

			if got, runs := b.exchanges.Load(), len(c.read("changes")); got != 1 || runs != 1 {
				t.Errorf("got %d certificates and %d runs of --exec, want one of each", got, runs)
			}

			want := "the clocks of the broker and of this machine differ by " + difference
			if log := string(c.read("agent.log")); strings.Count(log, want) != 1 {
				t.Errorf("the agent says %q, want %q once", log, want)
			}
			if out := c.step("waxwing cert enroll --dir job" + flags); !strings.Contains(out, want) {
				t.Errorf("cert enroll says %q, want %q", out, want)
			}
		})
	}
}
