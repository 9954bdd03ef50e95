package integration

import (
	"context"
	"crypto/tls"
	"encoding/hex"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// poseAsN1 answers renewals with the certificate of n1. It offers a foreign root, and certifies the requested key under
// that root as n3. It counts the requests.
func (c *issuingCluster) poseAsN1() (asked *atomic.Int32) {
	stolen, err := tls.LoadX509KeyPair(c.files["n1"].Cert, c.files["n1"].Key)
	wantError(c.t, err, nil)
	config := &tls.Config{Certificates: []tls.Certificate{stolen}, NextProtos: []string{identity.ALPNRenew}}
	foreign := identitytest.New(c.t)

	listener, err := c.network.Listen("n1:7420")
	wantError(c.t, err, nil)
	context.AfterFunc(c.t.Context(), func() { listener.Close() })

	asked = new(atomic.Int32)
	go func() {
		for {
			raw, err := listener.Accept()
			if err != nil {
				return
			}

			conn := tls.Server(raw, config)
			if body, err := protocol.NewFrameReader(conn, protocol.HelloBytesMax).Next(); err == nil {
				asked.Add(1)
				conn.Write(protocol.AppendFrame(nil, forgeAnswer(c.t, foreign, body), 0))
			}
			conn.Close()
		}
	}()

	return asked
}

func forgeAnswer(t *testing.T, foreign *identitytest.PKI, request []byte) *protocol.CertIssued {
	_, m, err := protocol.Decode(request)
	wantError(t, err, nil)

	answer := &protocol.CertIssued{Roots: foreign.RootsPEM()}
	key, err := identity.RequestedKey(m.(*protocol.CertRequest).CSR)
	if err != nil { // A check has no key.
		return answer
	}

	chain, err := foreign.Sign(ca.Request{Name: "n3", Role: identity.RoleBroker, DNS: []string{"n3"}}, key)
	wantError(t, err, nil)
	answer.Chain = identity.CertificatesPEM(chain...)
	return answer
}

// The certificate of n3 becomes due while it has no leader, and so cannot know that n1 is revoked.
func TestNodeTakesNoForeignCertificate(t *testing.T) {
	suite.Need(t, suite.Check)
	withIssuingCluster(t, three, day, func(t *testing.T, c *issuingCluster) {
		logtest.Expect(t, "the new certificate would not work")
		c.stop()
		before := serial(t, c.files["n3"].Cert)
		time.Sleep(20 * time.Hour)

		asked := c.poseAsN1()
		c.launch("n3")
		time.Sleep(time.Minute)

		if asked.Load() == 0 {
			t.Fatal("the thief was not asked")
		}
		if serial(t, c.files["n3"].Cert) != before {
			t.Fatal("the node has stored the certificate of the thief")
		}

		// The thief is still asked first.
		c.start("n2")
		time.Sleep(time.Minute)
		if serial(t, c.files["n3"].Cert) == before {
			t.Error("the node was not renewed by n2")
		}
	})
}

// n3 has no issuing key, and n1 is in its configuration.
func TestNodeTakesNoRootFromARevokedNode(t *testing.T) {
	suite.Need(t, suite.Check)

	for _, c := range []struct {
		name           string
		revoked, alone bool
	}{
		{"with a leader", true, false},
		{"after a start without a leader", true, true},
		{"without a leader, and before it knows of the revocation", false, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			withIssuingCluster(t, three, day, func(t *testing.T, nodes *issuingCluster) {
				if c.revoked {
					key := identity.SPKIHash(leaf(t, nodes.files["n1"].Cert))
					entry := admin.Revocation{SPKI: hex.EncodeToString(key[:])}
					wantError(t, nodes.asAdmin("admin", func(conn *client.Client) error {
						_, err := admin.New(conn).Revocations().Add(t.Context(), entry, admin.RevokeOptions{Force: true})
						return err
					}), nil)
					time.Sleep(5 * time.Second)
				}

				nodes.stop()
				before, err := os.ReadFile(nodes.files["n3"].CA)
				wantError(t, err, nil)

				asked := nodes.poseAsN1()
				if c.alone {
					nodes.launch("n3")
				} else {
					nodes.start("n2", "n3")
				}
				time.Sleep(2 * time.Minute)

				after, err := os.ReadFile(nodes.files["n3"].CA)
				wantError(t, err, nil)
				if string(after) != string(before) {
					t.Error("the node has stored the root of the thief")
				}
				if wasAsked := asked.Load() > 0; wasAsked == c.revoked {
					t.Errorf("the thief was asked %d times", asked.Load())
				}
			})
		})
	}
}
