package workload_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/identity/workload"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/workloadtest"
)

// background runs f until the test ends.
func background(t *testing.T, f func(context.Context) error) {
	var work sync.WaitGroup
	work.Go(func() { _ = f(t.Context()) })
	t.Cleanup(work.Wait)
}

// follow opens a client. await returns once the client has a certificate, with the errors that it has reported before.
func follow(t *testing.T, a *workloadtest.Agent) (s *identity.ClientSource, await func(*ca.Issued) error) {
	s, err := identity.OpenClient(identity.ClientOptions{Provider: workload.API(a.Address)})
	if err != nil {
		t.Fatal(err)
	}

	reloads := make(chan error, 100)
	background(t, func(ctx context.Context) error { return s.Run(ctx, func(err error) { reloads <- err }) })
	return s, func(want *ca.Issued) (err error) {
		for {
			err = errors.Join(err, <-reloads)
			if s.Leaf().Equal(want.Leaf) {
				return err
			}
		}
	}
}

// handshake connects a client to a node, and returns what each has seen of the other.
func handshake(t *testing.T, from *identity.ClientSource, to *identity.Source) (ofClient, ofNode *x509.Certificate) {
	l, err := tls.Listen("tcp", "127.0.0.1:0", to.ServerConfig(identity.ClientPort))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	var accepting sync.WaitGroup
	accepting.Go(func() {
		if conn, err := l.Accept(); err == nil {
			defer conn.Close()
			if server := conn.(*tls.Conn); server.Handshake() == nil {
				ofClient = server.ConnectionState().PeerCertificates[0]
			}
		}
	})

	conn, err := tls.Dial("tcp", l.Addr().String(), from.Config("localhost"))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	accepting.Wait()
	return ofClient, conn.ConnectionState().PeerCertificates[0]
}

// TestRotation: a node and a client follow new certificates, and then a new CA.
func TestRotation(t *testing.T) {
	first := identitytest.New(t)
	nodeAgent, clientAgent := workloadtest.Start(t), workloadtest.Start(t)
	nodeAgent.Set(first.Broker("n1").TLS(), first.RootsPEM())
	clientAgent.Set(first.Client("orders").TLS(), first.RootsPEM())
	node, err := identity.Open(identity.Options{Node: "n1", TrustDomain: identitytest.TrustDomain,
		Provider: workload.API(nodeAgent.Address)})
	if err != nil {
		t.Fatal(err)
	}

	changed, cancel := node.Changed()
	defer cancel()

	background(t, node.Run)
	orders, await := follow(t, clientAgent)
	for i, pki := range []*identitytest.PKI{first, identitytest.New(t)} {
		nodeCert, clientCert := pki.Broker("n1"), pki.Client("orders")
		nodeAgent.Set(nodeCert.TLS(), pki.RootsPEM())
		clientAgent.Set(clientCert.TLS(), pki.RootsPEM())
		<-changed
		if err := await(clientCert); err != nil {
			t.Error(err)
		}
		if ofClient, ofNode := handshake(t, orders, node); !ofClient.Equal(clientCert.Leaf) || !ofNode.Equal(nodeCert.Leaf) {
			t.Errorf("rotation %d: the handshake did not use the new certificates", i+1)
		}
	}
}

// TestAgentRestarts: the loss of the agent is reported, and rotation continues when it is back.
func TestAgentRestarts(t *testing.T) {
	suite.Need(t, suite.Full) // go-spiffe waits for a second
	pki, agent := identitytest.New(t), workloadtest.Start(t)
	before, after := pki.Client("orders"), pki.Client("orders")
	agent.Set(before.TLS(), pki.RootsPEM())
	_, await := follow(t, agent)
	if err := await(before); err != nil {
		t.Fatal(err)
	}

	agent.Restart()
	agent.Set(after.TLS(), pki.RootsPEM())
	if await(after) == nil {
		t.Error("the loss of the agent was not reported")
	}
}

// TestOpenFails: errors name the address and what to do.
func TestOpenFails(t *testing.T) {
	pki := identitytest.New(t)
	empty := workloadtest.Start(t)
	ofClient := workloadtest.Start(t)
	ofClient.Set(pki.Client("orders").TLS(), pki.RootsPEM())
	for _, c := range []struct{ address, caFile, want string }{
		{"agent.sock", "", "such as unix:///"},
		{empty.Address + ".missing", "", "check that the agent runs"},
		{empty.Address, "", "no identity issued"},
		{ofClient.Address, "", "a broker needs one for"},
		{ofClient.Address, "roots.crt", "do not set them as well"},
	} {
		_, err := identity.Open(identity.Options{TrustDomain: identitytest.TrustDomain, CAFile: c.caFile,
			Provider: workload.API(c.address)})
		if text := fmt.Sprint(err); !strings.Contains(text, c.want) || !strings.Contains(text, c.address) {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
