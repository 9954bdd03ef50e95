package integration

import (
	"crypto/tls"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestSessionResumesOnEveryNode: a session that was saved on one node resumes on every other, also when the one that
// gave it is gone. After a revocation of somebody else each node wants a full handshake, once; a revoked client is
// refused by each, with a ticket and without.
//
// Catalogue: T-07.
func TestSessionResumesOnEveryNode(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		time.Sleep(5 * time.Second) // the leader learns the keys to encrypt to, and makes a key
		leader := s.Leader()
		orders, victim := configWithSessions(leader, "orders"), configWithSessions(leader, "victim")
		visit := func(n *brokertest.Node, conf *tls.Config, resumed bool) {
			t.Helper()
			r := n.ConnectWith(t, conf)
			r.Hello()
			if r.Welcome.Resumed != resumed || r.ConnectionState().DidResume != resumed {
				t.Errorf("node %s: resumed %t, the client says %t, want %t", r.Welcome.Node, r.Welcome.Resumed,
					r.ConnectionState().DidResume, resumed)
			}
			r.Close()
		}
		visit(leader, orders, false)
		visit(leader, victim, false)
		for range 2 {
			for _, n := range s.Nodes {
				visit(n, orders, true)
			}
		}

		revoke := func(name string) {
			t.Helper()
			admin := leader.Dial(t, "admin")
			defer admin.Close()
			entry := protocol.Revocation{Identity: "spiffe://test.example/client/" + name}
			ok, done := admin.Request(&protocol.Revoke{Entry: entry}).(*protocol.Revoked)
			if !done {
				t.Fatal("not revoked")
			}
			for _, n := range s.Nodes {
				if err := n.Replica.WaitApplied(t.Context(), ok.Applied); err != nil {
					t.Fatal(err)
				}
			}
			time.Sleep(time.Second) // each broker loads it
		}
		revoke("somebody")
		first := true
		for _, n := range s.Nodes {
			visit(n, orders, !first) // the first one gives a ticket of the new generation
			first = false
		}
		revoke("victim")
		// even a refused client gets a ticket, which is refused again
		victim.ClientSessionCache = saved{victim.ClientSessionCache}
		for id, n := range s.Nodes {
			for how, conf := range map[string]*tls.Config{"with a ticket": victim,
				"anew": configWithSessions(n, "victim")} {
				r := n.ConnectWith(t, conf)
				r.Send(&protocol.Hello{Versions: []uint64{protocol.Version}})
				if m := r.Receive(); brokertest.Code(m) != protocol.CodeRevoked || r.ConnectionState().DidResume {
					t.Errorf("%s, %s: got %#v, resumed %t", id, how, m, r.ConnectionState().DidResume)
				}
				r.Close()
			}
		}

		visit(leader, orders, false)
		for id, n := range s.Nodes {
			if n == leader {
				s.Kill(id)
				break
			}
		}
		for _, n := range s.Nodes {
			visit(n, orders, true)
		}
	})
}

// saved is a TLS session that later tickets do not replace.
type saved struct{ tls.ClientSessionCache }

func (saved) Put(string, *tls.ClientSessionState) {}

// configWithSessions is a client's config that keeps sessions.
func configWithSessions(n *brokertest.Node, name string) *tls.Config {
	conf := n.PKI.ClientConfig(n.PKI.Client(name), identity.ALPNClient)
	conf.ClientSessionCache = tls.NewLRUClientSessionCache(1)
	return conf
}

// The thief has the folder of a voter, and so the cluster's ticket secrets.
func TestRevokedNodeForgesNoSession(t *testing.T) {
	suite.Need(t, suite.Check)
	for _, how := range []string{"identity", "serial", "removal"} {
		t.Run(how, func(t *testing.T) {
			withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
				time.Sleep(5 * time.Second) // The leader makes a key.
				leader := s.Leader()
				stolen, other := s.Followers()[0], s.Followers()[1]
				secrets := stealSecrets(stolen)

				early := forgeSession(t, other, secrets)
				if !early.Welcome.Resumed {
					t.Fatal("the test cannot forge a ticket")
				}
				honest := other.Dial(t, "admin")

				certificate := stolen.Connect(t, s.PKI.Client("admin")).ConnectionState().PeerCertificates[0]
				mustSucceed(t, leader.Dial(t, "admin"), map[string]protocol.Message{
					"identity": &protocol.Revoke{Entry: protocol.Revocation{Identity: certificate.URIs[0].String()}},
					"serial": &protocol.Revoke{Entry: protocol.Revocation{Serial: identity.SerialText(certificate.SerialNumber),
						Issuer: certificate.Issuer.String()}},
					"removal": &protocol.MemberRemove{Node: stolen.ID},
				}[how])
				s.Kill(stolen.ID)

				if code := brokertest.Code(early.WaitEnd()); !code.Retryable() {
					t.Errorf("the forged connection has ended with %v, want a code that lets honest clients retry", code)
				}
				mustSucceed(t, honest, &protocol.WhoAmI{})

				time.Sleep(2 * time.Second)
				if forgeSession(t, other, secrets).Welcome.Resumed {
					t.Error("a forged ticket is still accepted")
				}

				if keys := leader.Replica.View().TicketKeys(); len(keys) == 0 || len(keys[0].Copies) != 2 {
					t.Errorf("the keys are %+v, want a new one for two nodes", keys)
				}
				if addresses := other.Replica.ClientAddresses(); len(addresses) != 2 {
					t.Errorf("clients are sent to %v", addresses)
				}

				conf := configWithSessions(leader, "orders")
				leader.ConnectWith(t, conf).Hello()
				resumed := other.ConnectWith(t, conf)
				resumed.Hello()
				if !resumed.Welcome.Resumed {
					t.Error("the remaining nodes share no ticket key")
				}
			})
		})
	}
}

// A node knows the certificates of the others only from its links, so it knows none when it starts.
func TestRevokedNodeStaysOutAfterRestarts(t *testing.T) {
	suite.Need(t, suite.Check)
	for _, when := range []string{"before the restart", "after the restart"} {
		t.Run("revoked "+when, func(t *testing.T) {
			withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
				time.Sleep(5 * time.Second) // The leader makes a key.
				stolen := s.Nodes["n3"]
				secrets := stealSecrets(stolen)

				certificate := stolen.Connect(t, s.PKI.Client("admin")).ConnectionState().PeerCertificates[0]
				serial := identity.SerialText(certificate.SerialNumber)
				entry := protocol.Revocation{Serial: serial, Issuer: certificate.Issuer.String()}

				restart := func(ids ...string) {
					for _, id := range ids {
						s.Kill(id)
					}
					s.Start(ids...)
				}

				expect := func(moment string, trusted int) {
					t.Helper()
					for id, n := range s.Nodes {
						if forgeSession(t, n, secrets).Welcome.Resumed {
							t.Errorf("%s: %s accepts a forged ticket", moment, id)
						}
						if addresses := n.Replica.ClientAddresses(); len(addresses) != trusted {
							t.Errorf("%s: %s sends clients to %v, want %d nodes", moment, id, addresses, trusted)
						}
					}
				}

				expectSharedKey := func(moment string, trusted int) {
					t.Helper()
					time.Sleep(15 * time.Second) // The leader makes a key.
					expect(moment, trusted)

					if copies := s.Leader().Replica.View().TicketKeys()[0].Copies; len(copies) != trusted {
						t.Errorf("%s: %d nodes have the newest key, want %d", moment, len(copies), trusted)
					}

					conf := configWithSessions(s.Leader(), "orders")
					s.Leader().ConnectWith(t, conf).Hello()
					for id, n := range s.Nodes {
						conn := n.ConnectWith(t, conf)
						conn.Hello()
						if !conn.Welcome.Resumed {
							t.Errorf("%s: %s does not resume a session of the leader", moment, id)
						}
					}
				}

				s.Stop("n3")
				if when == "after the restart" {
					restart("n1", "n2")
				}

				time.Sleep(3 * time.Second) // The others may need a new leader.
				mustSucceed(t, s.Leader().Dial(t, "admin"), &protocol.Revoke{Entry: entry})
				time.Sleep(2 * time.Second)

				restart("n1", "n2")
				expect("at the start", 2)
				expectSharedKey("without the node", 2)

				// Each start in this test has a new certificate. The thief still has the old secrets.
				s.Start("n3")
				expectSharedKey("with a new certificate", 3)

				restart("n1", "n2", "n3")
				expectSharedKey("after a restart of all nodes", 3)
			})
		})
	}
}

// stealSecrets returns the ticket secrets of a node, without the names of the nodes that share them.
func stealSecrets(n *brokertest.Node) (secrets []identity.SharedSecret) {
	source := sessionNode(n.Broker).Identity
	mu := brokertest.Field[sync.Mutex](source, "mu")
	mu.Lock()
	defer mu.Unlock()

	for _, shared := range *brokertest.Field[[]identity.SharedSecret](source, "shared") {
		secrets = append(secrets, identity.SharedSecret{Secret: shared.Secret})
	}
	return secrets
}

// forgeSession connects to a node with a ticket for the admin. A source of the thief makes that ticket from the secrets
// and the version of the node's revocations.
func forgeSession(t *testing.T, n *brokertest.Node, secrets []identity.SharedSecret) *brokertest.Raw {
	forger := n.PKI.Source("thief")
	forger.SetRevocations(identity.Revocations{Version: n.Replica.View().RevocationVersion()})
	forger.SetTicketSecrets(secrets)

	conf := configWithSessions(n, "admin")
	takeTicket(t, forger, conf)

	conn := n.ConnectWith(t, conf)
	conn.Hello()
	return conn
}

// takeTicket lets a source put a session ticket into the cache of a client.
func takeTicket(t *testing.T, from *identity.Source, conf *tls.Config) {
	near, far := net.Pipe()
	defer near.Close()

	go func() {
		defer far.Close()
		tls.Server(far, from.ServerConfig(identity.ClientPort)).Write([]byte{0})
	}()

	if _, err := tls.Client(near, conf).Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
}
