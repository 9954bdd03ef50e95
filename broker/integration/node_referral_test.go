package integration

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// knowingOnly returns the options of a client that has one address, and has learned no others.
func knowingOnly(server string, o client.Options) client.Options {
	o.Servers = []string{server}
	return o
}

func TestRenewalSucceedsAtANodeWithoutTheIssuingKey(t *testing.T) {
	suite.Need(t, suite.Check)
	for _, role := range []string{"voter", "standby"} {
		t.Run(role, func(t *testing.T) {
			withIssuingCluster(t, three, day, func(t *testing.T, c *issuingCluster) {
				if role == "standby" {
					wantError(t, c.asAdmin("admin", func(conn *client.Client) error {
						return admin.New(conn).Cluster().JoinStandby(t.Context(), "n3", "n3:7421")
					}), nil)
				}

				service := knowingOnly("n3", c.enrolled("orders"))
				time.Sleep(time.Minute)

				_, err := client.CheckCA(t.Context(), service)
				wantError(t, err, nil)

				// An expired certificate opens no session, so only the renewal itself can tell the voters.
				service = knowingOnly("n3", c.enrolledFor("billing", 10*time.Second))
				time.Sleep(time.Minute)

				// A voter that stays silent must not hold up the other.
				service.Dialer = func(ctx context.Context, network, address string) (net.Conn, error) {
					if address == "n1:7420" {
						<-ctx.Done()
						return nil, ctx.Err()
					}
					return c.network.DialContext(ctx, network, address)
				}
				wantError(t, client.Renew(t.Context(), service), nil)
				wantError(t, c.publish(knowingOnly("n2", service)), nil)

				service.DisableDiscovery = true
				wantError(t, client.Renew(t.Context(), service), client.ErrNoIssuer)
			})
		})
	}
}

// freezing is a connection to a node that freezes after the TLS handshake, which takes two writes of the client.
type freezing struct {
	net.Conn
	unread net.Conn // A write to it blocks until its deadline.
	writes int
}

func (c *freezing) Write(b []byte) (int, error) {
	c.writes++
	if c.writes > 2 {
		return c.unread.Write(b)
	}
	return c.Conn.Write(b)
}

func (c *freezing) SetDeadline(t time.Time) error {
	return errors.Join(c.Conn.SetDeadline(t), c.unread.SetDeadline(t))
}

func TestAVoterThatNeverAnswersLeavesTimeForTheNext(t *testing.T) {
	suite.Need(t, suite.Check)
	for name, test := range map[string]struct {
		servers []string
		timeout time.Duration
	}{
		"named voters, in a hurry":        {[]string{"n3:7420"}, 8 * time.Second},
		"named voters, with much time":    {[]string{"n3:7420"}, time.Hour},
		"configured ones, with much time": {[]string{"n1:7420", "n2:7420"}, time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			withIssuingCluster(t, three, day, func(t *testing.T, c *issuingCluster) {
				service := c.enrolled("orders")
				service.Servers = test.servers
				time.Sleep(time.Minute)

				// Named voters are asked in random order, so the first one freezes, whichever it is.
				var voters atomic.Int32
				service.Dialer = func(ctx context.Context, network, address string) (net.Conn, error) {
					conn, err := c.network.DialContext(ctx, network, address)
					if err == nil && address != "n3:7420" && voters.Add(1) == 1 {
						unread, _ := net.Pipe()
						return &freezing{Conn: conn, unread: unread}, nil
					}
					return conn, err
				}

				ctx, cancel := context.WithTimeout(t.Context(), test.timeout)
				defer cancel()
				wantError(t, client.Renew(ctx, service), nil)
			})
		})
	}
}

func (c *issuingCluster) enrolledFor(name string, lifetime time.Duration) client.Options {
	o := c.service("n1")
	token := c.token("admin", admin.TokenSpec{Identity: name, Lifetime: lifetime})
	wantError(c.t, client.Enroll(c.t.Context(), o, token), nil)
	return o
}

func TestARevokedClientLearnsNoVoters(t *testing.T) {
	suite.Need(t, suite.Check)
	withIssuingCluster(t, three, day, func(t *testing.T, c *issuingCluster) {
		service := knowingOnly("n3", c.enrolled("orders"))
		c.revoke(admin.Revocation{Identity: "spiffe://test.example/client/orders"})
		time.Sleep(time.Second)

		service.Dialer = func(ctx context.Context, network, address string) (net.Conn, error) {
			if address != "n3:7420" {
				t.Errorf("the client has learned the address %s", address)
			}
			return c.network.DialContext(ctx, network, address)
		}
		wantError(t, client.Renew(t.Context(), service), client.ErrNoIssuer)

		// Only a node that issues may end the search, because n3 could be out of date.
		service.Dialer = c.network.DialContext
		service.Servers = []string{"n3", "n1"}
		wantError(t, client.Renew(t.Context(), service), client.ErrRevoked)
	})
}

// answerRenewals serves an address until the test ends, and sends the same frames to every client.
func (c *issuingCluster) answerRenewals(address string, cert tls.Certificate, answers ...protocol.Message) {
	listener, err := c.network.Listen(address)
	wantError(c.t, err, nil)
	c.cancel = append(c.cancel, func() { listener.Close() })

	config := &tls.Config{Certificates: []tls.Certificate{cert}, NextProtos: []string{identity.ALPNRenew}}
	c.running.Go(func() {
		for {
			raw, err := listener.Accept()
			if err != nil {
				return
			}

			// A client that refuses the certificate makes these calls fail, as it should.
			conn := tls.Server(raw, config)
			protocol.NewFrameReader(conn, protocol.HelloBytesMax).Next()
			for _, m := range answers {
				conn.Write(protocol.AppendFrame(nil, m, 0))
			}
			conn.Close()
		}
	})
}

func TestANamedVoterIsCheckedLikeAnyBroker(t *testing.T) {
	suite.Need(t, suite.Check)
	withIssuingCluster(t, one, day, func(t *testing.T, c *issuingCluster) {
		refusal := &protocol.Refused{Code: protocol.CodeNotFound}
		naming := func(address string) *protocol.Members {
			return &protocol.Members{Cluster: "A", Addresses: []string{address}}
		}

		stranger := identitytest.New(t)
		answer := &protocol.CertIssued{Cluster: "A"}
		c.answerRenewals("good:7420", c.brokerCertificate(c.pki, "good"), answer)
		c.answerRenewals("other-ca:7420", c.brokerCertificate(stranger, "other-ca"), answer)
		c.answerRenewals("other-host:7420", c.brokerCertificate(c.pki, "good"), answer)
		c.answerRenewals("other-cluster:7420", c.brokerCertificate(c.pki, "other-cluster"),
			&protocol.CertIssued{Cluster: "B"})
		c.answerRenewals("loop:7420", c.brokerCertificate(c.pki, "loop"), refusal, naming("to-loop:7420"))

		service := c.enrolled("orders")
		for _, target := range []string{"good", "other-ca", "other-host", "other-cluster", "loop"} {
			first := "to-" + target
			c.answerRenewals(first+":7420", c.brokerCertificate(c.pki, first), refusal, naming(target+":7420"))

			_, err := client.CheckCA(t.Context(), knowingOnly(first, service))
			if accepted := err == nil; accepted != (target == "good") {
				t.Errorf("%s: got the error %v; want only the answer of good to count", target, err)
			}

			// A wrong name must not keep the client from its other servers.
			service.Servers = []string{first, "n1"}
			_, err = client.CheckCA(t.Context(), service)
			wantError(t, err, nil)
		}
	})
}

func (c *issuingCluster) brokerCertificate(pki *identitytest.PKI, host string) tls.Certificate {
	return pki.Must(ca.Request{Name: host, Role: identity.RoleBroker, DNS: []string{host}}).TLS()
}
