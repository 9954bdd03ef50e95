package clients_test

import (
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/clients"
)

// outliveCertificates runs the load until the first certificates have expired.
func outliveCertificates(s *scene) {
	const lifetime = 24 * time.Second
	var programs []*clients.Program
	expiry := map[string]time.Time{}
	for _, l := range s.languages {
		expiry[l.Name] = time.Now().Add(lifetime - time.Second) // certificates have whole seconds
		programs = append(programs, s.start(l, s.startAgent(l, lifetime)))
	}

	expired := time.Now().Add(lifetime + time.Second)
	l := s.startLoad(programs)
	tick.Pause(s.ctx, time.Until(expired))
	l.awaitProgress()
	l.finish()

	for _, r := range l.readers {
		// A slow machine may renew too late. Then the connection ends, and records may come again.
		firsts, handled := s.firstOfEachKey(s.name, r.Language), r.handled.all()
		inTime := len(firsts) > 1 && firsts[1].Time.Before(expiry[r.Name])
		s.Logf("%s has published with %d keys; renewed in time: %v", r.Name, len(firsts), inTime)
		if inTime && len(handled) > len(placesOf(handled)) {
			s.Errorf("%s has handled %d records %d times", r.Name, len(placesOf(handled)), len(handled))
		}
	}
}

// startAgent issues a certificate, and has `waxwing cert agent` renew it. It returns the options for that program.
func (s *scene) startAgent(l clients.Language, lifetime time.Duration) clients.Options {
	s.must(s.cluster.Issue(ca.Request{Name: s.nameOf(l), TTL: lifetime}))
	o, dir := s.options(l, "n1"), s.TempDir() // a renewal locks the folder
	for _, file := range []*string{&o.Files.Cert, &o.Files.Key} {
		moved := filepath.Join(dir, filepath.Base(*file))
		s.must(os.Rename(*file, moved))
		*file = moved
	}

	agent := exec.CommandContext(s.Context(), s.binary, "cert", "agent")
	agent.Env, agent.Stderr = o.Environment(), s.Output()
	s.must(agent.Start())
	s.Cleanup(func() { _ = agent.Wait() }) // it is killed
	return o
}

// firstOfEachKey returns the first record that a language has published with each of its keys.
func (s *scene) firstOfEachKey(topic string, l clients.Language) (firsts []*client.Message) {
	stored, seen := s.stored(topic), map[[32]byte]bool{}
	slices.SortStableFunc(stored, func(a, b *client.Message) int { return a.Time.Compare(b.Time) })
	for _, m := range stored {
		if m.Publisher == s.identityOf(l) && !seen[m.PublisherSPKI] {
			firsts, seen[m.PublisherSPKI] = append(firsts, m), true
		}
	}
	return firsts
}

// replaceCertificate writes new files, and waits until the program uses them, although the old ones are valid.
func (s *scene) replaceCertificate(p *clients.Program) {
	topic := s.name + ".keys"
	s.createTopic(topic, 1)
	s.mustDo(p, publish(topic, ""))
	s.must(s.cluster.Issue(ca.Request{Name: s.nameOf(p.Language)}))
	s.await("the new certificate", func() error {
		s.mustDo(p, publish(topic, ""))
		if len(s.firstOfEachKey(topic, p.Language)) < 2 {
			return errors.New("it publishes with the old one")
		}
		return nil
	})
}

// revokeKeys revokes the keys of programs under load. All calls must say so, and work again with a new certificate.
func revokeKeys(s *scene) {
	l, programs := s.newLoad(), s.startAll()
	calls := map[string]*clients.Call{}
	for _, p := range programs {
		var read, handled inbox
		s.createGroup(s.nameOf(p.Language)+"-revoked", client.GroupSpec{})
		calls["subscription of "+p.Name] = p.Subscribe(s.name, read.add)
		calls["worker of "+p.Name] = p.Consume(s.nameOf(p.Language)+"-revoked", 1, handled.acknowledge)
		l.write(p, 0).awaitAck()
		s.awaitCount(p.Name, &read, 1)
		s.awaitCount(p.Name, &handled, 1)
	}

	for _, p := range programs {
		key := hex.EncodeToString(s.firstOfEachKey(s.name, p.Language)[0].PublisherSPKI[:])
		_, err := admin.New(s.admin).Revocations().Add(s.ctx, admin.Revocation{SPKI: key}, admin.RevokeOptions{})
		s.must(err)
	}

	for who, call := range calls {
		if r := call.Wait(s.ctx); r.Code != "revoked" {
			s.Errorf("the %s has ended with the code %q, want revoked: %v", who, r.Code, r.Err())
		}
	}

	for _, w := range l.writers {
		s.await("the refusal of "+w.label, func() error {
			if !slices.Contains(w.failed(), "revoked") {
				return fmt.Errorf("it has failed with %q", slices.Compact(w.failed()))
			}
			return nil
		})

		// If this one were stored, the check would find that nobody has written it.
		if r := s.do(w.program, publish(s.name, "revoked")); r.Outcome != clients.Rejected || r.Code != "revoked" {
			s.Errorf("%s published with the outcome %s and the code %q, want rejected and revoked", w.label, r.Outcome, r.Code)
		}
		s.must(s.cluster.Issue(ca.Request{Name: s.nameOf(w.program.Language)}))
	}

	for _, w := range l.writers {
		w.awaitAck()
		l.read(w.program)
	}

	l.awaitProgress()
	l.finish()
}

// checkTrustDomains lets a program trust the roots of several domains. They cannot certify the brokers of its own.
func checkTrustDomains(s *site, l clients.Language) {
	const otherDomain = "spiffe://other.example"
	neutral, other := s.mint(nil, authority("neutral", "Operations")), s.mint(nil, authority("other", otherDomain))
	s.writePEM(s.files.CA, "CERTIFICATE", s.root.Leaf.Raw, neutral.Leaf.Raw, other.Leaf.Raw)

	// The decoy has the name and key of the real CA, and claims to come from the program's own root. Verification
	// skips it because it has expired.
	hidden := s.mint(other, authority("issuing"))
	decoy := authority("issuing")
	decoy.Key = hidden.PrivateKey.(crypto.Signer)
	decoy.NotBefore, decoy.NotAfter = time.Now().Add(-2*time.Hour), time.Now().Add(-time.Hour)
	hidden.Certificate = append(s.mint(s.mint(nil, authority("root", ownDomain)), decoy).Certificate, hidden.Leaf.Raw)

	broker := holder("/broker/n1")
	ordinary := broker // It has only its host name.
	ordinary.URIs = []string{"urn:no-identity"}

	for _, row := range []struct {
		name    string
		issuer  *tls.Certificate
		server  identitytest.Odd
		refusal string
	}{
		{"the own domain", s.mint(s.root, authority("issuing", ownDomain)), broker, ""},
		{"no domain", s.mint(neutral, authority("issuing")), broker, ""},
		{"another domain", s.mint(neutral, authority("issuing", otherDomain)), broker, "certifies only"},
		{"two domains", s.mint(neutral, authority("issuing", ownDomain, otherDomain)), broker, "certifies only"},
		{"the root of another domain", s.mint(other, authority("issuing", ownDomain)), broker, "certifies only"},
		{"a decoy", hidden, broker, " CA "},
		{"the own domain, for an ordinary server", s.root, ordinary, ""},
		{"no domain, for an ordinary server", neutral, ordinary, ""},
		{"another domain, for an ordinary server", other, ordinary, "certifies only"},
	} {
		o := s.optionsFor(s.standIn(script{cluster: "a", cert: s.mint(row.issuer, row.server)}))
		p, err := l.Start(o)
		s.must(err)

		r := s.do(p, clients.Command{Op: clients.Connect})
		p.Kill()
		if (r.Outcome == clients.OK) != (row.refusal == "") || !strings.Contains(r.Error, row.refusal) {
			s.Errorf("a CA with %s: got %v, want the refusal %q", row.name, r.Err(), row.refusal)
		}
	}
}

// obeyRootConstraints lets a program trust a root whose name constraints permit only one network.
func obeyRootConstraints(s *site, l clients.Language) {
	for network, permitted := range map[string]bool{"127.0.0.0/8": true, "192.0.2.0/24": false} {
		_, addresses, err := net.ParseCIDR(network)
		s.must(err)

		limited := authority("limited")
		limited.Change = func(c *x509.Certificate) { c.PermittedIPRanges = []*net.IPNet{addresses} }
		root := s.mint(nil, limited)
		s.writePEM(s.files.CA, "CERTIFICATE", s.root.Leaf.Raw, root.Leaf.Raw)

		broker := s.mint(s.mint(root, authority("issuing")), holder("/broker/n1"))
		p, err := l.Start(s.optionsFor(s.standIn(script{cluster: "a", cert: broker})))
		s.must(err)

		r := s.do(p, clients.Command{Op: clients.Connect})
		p.Kill()
		if (r.Outcome == clients.OK) != permitted {
			s.Errorf("a root for %s: got %v, want a connection: %v", network, r.Err(), permitted)
		}
	}
}

// keepWorkingCertificate writes a certificate as an issuer does whose clock is ahead, and then ends the connection.
func keepWorkingCertificate(s *site, l clients.Language) {
	node := s.standIn(script{cluster: "a"})
	s.publishAt(l, node)

	early := holder("/client/program")
	early.NotBefore, early.NotAfter = time.Now().Add(2*time.Hour), time.Now().Add(3*time.Hour)
	s.writePair(early)
	node.restart(script{cluster: "a"})
	s.awaitAtLeast("a connection with the previous certificate", &node.used, 2)

	s.writePair(holder("/client/program"))
	s.awaitAtLeast("the move to a good certificate", &node.greeted, 3)

	// The previous certificate does not bring its roots along.
	s.writePEM(s.files.CA, "CERTIFICATE", s.mint(nil, authority("other")).Leaf.Raw)
	s.writePair(early)
	node.restart(script{cluster: "a"})
	s.awaitAtLeast("some attempts", &node.dialed, node.dialed.Load()+4)
	if node.greeted.Load() > 3 {
		s.Error("the program has trusted a root that was removed")
	}
}
