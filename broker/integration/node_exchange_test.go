package integration

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/audit"
	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/identity/oidc"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/oidctest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const (
	ordersPod      = "spiffe://test.example/ns/shop/sa/orders"
	exchangePolicy = `
oidc:
  - issuer: https://platform:443
    audience: mq
    claims: {namespace: [shop, idle]}
    identity: "spiffe://test.example/ns/{namespace}/sa/{name}"
    lifetime: 3m
bindings:
  - identity: spiffe://test.example/client/*
    allow: [{verbs: [admin, observe]}]
  - identity: "spiffe://test.example/ns/shop/sa/{name}"
    allow: [{verbs: [publish], topics: ["{name}"]}]
auto_create: [{topics: orders}]
`
)

// platform is an issuing cluster whose policy trusts an issuer of tokens.
type platform struct {
	*issuingCluster
	issuer *oidctest.Issuer
	key    oidctest.Key
	audit  bytes.Buffer // of n1; read it after stop
	blind  string       // a node that cannot reach the issuer
}

// withPlatform runs a test in virtual time. prepare may be nil; it runs before the nodes start.
func withPlatform(t *testing.T, ids []string, prepare func(*platform), test func(*testing.T, *platform)) {
	synctest.Test(t, func(t *testing.T) {
		p := &platform{issuingCluster: newIssuingCluster(t, nil, ids, day), key: oidctest.NewKey("first")}
		listener, err := p.network.Listen("platform:443")
		wantError(t, err, nil)
		p.issuer = oidctest.Start(t, listener, "platform:443", p.key)

		p.change = func(o *node.Options) {
			o.OIDC = oidc.Environment{Dial: p.network.DialContext}
			if o.ID != p.blind {
				o.OIDC.RootsPEM = p.issuer.RootsPEM
			}
			if o.ID == "n1" {
				o.Audit = &audit.Options{Writer: &p.audit}
			}
		}
		if prepare != nil {
			prepare(p)
		}

		p.start(ids...)
		wantError(t, p.apply(exchangePolicy), nil)
		test(t, p)
	})
}

// apply replaces the policy. Only the client "a" is an admin in the data of the first release, too.
func (c *issuingCluster) apply(document string) error {
	return c.asAdmin("a", func(conn *client.Client) error {
		version := c.started["n1"].Replica.View().Policy().Version
		change := admin.PolicyChange{Expect: version, Document: []byte(document)}
		_, err := admin.New(conn).Policy().Apply(c.t.Context(), change)
		return err
	})
}

// pod returns the options of a client that has only a token and the roots.
func (p *platform) pod(namespace, name string, servers ...string) client.Options {
	dir := p.t.TempDir()
	o := client.Options{Servers: servers, Dialer: p.network.DialContext, TokenFile: filepath.Join(dir, "token"),
		CAFile: filepath.Join(dir, "ca.crt")}
	wantError(p.t, os.WriteFile(o.CAFile, p.pki.RootsPEM(), 0o600), nil)
	p.giveToken(o, namespace, name)
	return o
}

func (p *platform) giveToken(o client.Options, namespace, pod string) {
	token := p.key.Sign(oidctest.Pod(p.issuer.URL, "mq", namespace, "orders", pod))
	wantError(p.t, os.WriteFile(o.TokenFile, []byte(token), 0o600), nil)
}

// dial connects. The client is closed when the test ends.
func (p *platform) dial(o client.Options) (*client.Client, error) {
	conn, err := client.Dial(p.t.Context(), o)
	if err == nil {
		p.t.Cleanup(func() { _ = conn.Close(context.Background()) })
	}
	return conn, err
}

func (p *platform) mustDial(o client.Options) *client.Client {
	p.t.Helper()
	conn, err := p.dial(o)
	wantError(p.t, err, nil)
	return conn
}

func (p *platform) send(conn *client.Client) error {
	_, err := conn.Publish(p.t.Context(), "orders", client.Record{Body: []byte("1")})
	return err
}

// saved exchanges a token, and returns a client with that one certificate in files.
func (p *platform) saved(pod client.Options) client.Options {
	o := p.service(pod.Servers...)
	ctx, cancel := context.WithCancel(p.t.Context())
	defer cancel()

	pod.Identity().Provider.Watch(ctx, func(c *identity.Credentials, err error) {
		cancel()
		wantError(p.t, err, nil)
		for name, text := range map[string][]byte{o.CertFile: c.CertPEM, o.KeyFile: c.KeyPEM, o.CAFile: c.CAPEM} {
			wantError(p.t, os.WriteFile(name, text, 0o600), nil)
		}
	})
	return o
}

func TestAPodOutlivesItsCertificatesTokensAndKeys(t *testing.T) {
	suite.Need(t, suite.Check)
	withPlatform(t, one, nil, func(t *testing.T, p *platform) {
		o := p.pod("shop", "orders-1", "n1")
		o.OnEvent = func(e client.Event) {
			if failed, ok := e.(*client.RenewFailedEvent); ok {
				t.Error(failed.Err)
			}
		}

		conn := p.mustDial(o)
		if got := conn.Welcome().Identity; got != ordersPod {
			t.Fatalf("the identity is %s", got)
		}
		workFor := func(d time.Duration) {
			for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(20 * time.Second) {
				wantError(t, p.send(conn), nil)
			}
		}

		// The issuer withdraws its key without notice, so only the new token works.
		old := p.pod("shop", "orders-2", "n1")
		p.key = oidctest.NewKey("second")
		p.issuer.Publish(p.key)
		p.giveToken(o, "shop", "orders-1")
		workFor(4 * time.Minute)

		p.issuer.Override(oidctest.Down)
		workFor(8 * time.Minute)

		_, err := p.dial(old)
		wantText(t, err, "a key that this node has not received")
	})
}

func TestANewKeyMayHaveTheIDOfTheOldOne(t *testing.T) {
	suite.Need(t, suite.Check)
	withPlatform(t, one, nil, func(t *testing.T, p *platform) {
		p.mustDial(p.pod("shop", "orders-1", "n1"))

		p.key = oidctest.NewKey(p.key.ID)
		p.issuer.Publish(p.key)
		p.mustDial(p.pod("shop", "orders-2", "n1"))
	})
}

func TestAPodReplacesItsCertificateBeforeItIsTooOld(t *testing.T) {
	suite.Need(t, suite.Check)
	withPlatform(t, one, nil, func(t *testing.T, p *platform) {
		lenient := strings.Replace(exchangePolicy, "3m", "1d", 1)
		wantError(t, p.apply(lenient), nil)
		before := p.mustDial(p.pod("shop", "orders-1", "n1"))

		const permission = "allow: [{verbs: [publish]"
		wantError(t, p.apply(strings.Replace(lenient, permission, "require: {max_age: 15m}\n    "+permission, 1)), nil)
		after := p.mustDial(p.pod("shop", "orders-2", "n1"))

		time.Sleep(20 * time.Minute)
		synctest.Wait()
		wantError(t, p.send(before), nil)
		wantError(t, p.send(after), nil)

		// One exchange for each start, one for the new policy, and two or three more for each pod.
		p.stop()
		if lines := strings.Count(p.audit.String(), `"event":"exchange"`); lines > 9 {
			t.Errorf("the pods have made %d exchanges, want at most 9", lines)
		}
	})
}

func TestAnExchangedCertificateIsAShortLivedClient(t *testing.T) {
	suite.Need(t, suite.Check)
	withPlatform(t, one, nil, func(t *testing.T, p *platform) {
		o := p.saved(p.pod("shop", "orders-1", "n1"))
		c := leaf(t, o.CertFile)
		if identity.Lifetime(c) != 3*time.Minute || len(c.DNSNames)+len(c.IPAddresses) > 0 || len(c.ExtKeyUsage) != 1 {
			t.Errorf("it lasts %v, and has the hosts %v and usages %v", identity.Lifetime(c), c.DNSNames, c.ExtKeyUsage)
		}

		wantError(t, p.publish(o), nil)
		wantError(t, client.Renew(t.Context(), o), client.ErrDenied)

		// The identity of a pod that was admitted earlier must not become an admin's.
		promoted := `bindings: [{identity: "spiffe://test.example/>", allow: [{verbs: [admin]}]}]`
		wantError(t, p.apply(promoted), nil)
		wantText(t, p.as(o, func(*client.Client) error { return nil }), "no oidc rule of the policy allows")
	})
}

func TestRefusedTokensAreExplainedButNotLogged(t *testing.T) {
	suite.Need(t, suite.Check)
	withPlatform(t, one, nil, func(t *testing.T, p *platform) {
		for namespace, want := range map[string]string{"lab": `"namespace" is "lab"`, "idle": "no permission"} {
			_, err := p.dial(p.pod(namespace, "intruder", "n1"))
			wantError(t, err, client.ErrDenied)
			wantText(t, err, want)
		}

		// A server under another root gets no token, and so logs no pod.
		misled := p.pod("shop", "misled", "n1")
		wantError(t, os.WriteFile(misled.CAFile, identitytest.New(t).RootsPEM(), 0o600), nil)
		if _, err := p.dial(misled); err == nil {
			t.Error("the client accepts a broker under another root")
		}

		pasted := p.pod("shop", "pasted", "n1")
		token, _ := os.ReadFile(pasted.TokenFile)
		pasted.TokenFile = string(token)
		_, err := p.dial(pasted)
		wantText(t, err, "so it is not shown")

		wantText(t, p.apply(strings.ReplaceAll(exchangePolicy, "test.example/ns", "other.example/ns")), "trust domain")

		p.stop()
		log := p.audit.String()
		if !strings.Contains(log, `is \"lab\"`) || !strings.Contains(log, "intruder") ||
			strings.Contains(log, "misled") || strings.Contains(log, "eyJ") {
			t.Errorf("the log must have the claim and the pod, and no token:\n%s", log)
		}
	})
}

func TestRevokingOrUnlistingCutsAPodOffAtOnce(t *testing.T) {
	suite.Need(t, suite.Check)
	for name, cut := range map[string]func(*platform){
		"is revoked": func(p *platform) { p.revoke(admin.Revocation{Identity: ordersPod}) },
		"not list":   func(p *platform) { wantError(p.t, p.apply(strings.Replace(exchangePolicy, "shop, ", "", 1)), nil) },
	} {
		t.Run(name, func(t *testing.T) {
			withPlatform(t, three, nil, func(t *testing.T, p *platform) {
				running := p.mustDial(p.pod("shop", "orders-1", "n2"))
				wantError(t, p.send(running), nil)
				cut(p)

				_, err := p.dial(p.pod("shop", "orders-2", "n2"))
				wantText(t, err, name)
				if p.send(running) == nil {
					t.Error("the running pod still publishes")
				}
			})
		})
	}
}

// The rule that remains admits the same tokens, but would not have issued these certificates.
func TestRemovingARuleEndsItsCertificatesBesideAnotherRule(t *testing.T) {
	suite.Need(t, suite.Check)
	const rule = `oidc:
  - {issuer: "https://platform:443", audience: mq, claims: {namespace: [%s]}, identity: "%s", lifetime: %s}`

	for name, c := range map[string]struct{ namespace, identity, lifetime string }{
		"another tenant's identity": {"idle", "spiffe://test.example/ns/shop/sa/{name}", "3m"},
		"a longer lifetime":         {"shop", "spiffe://test.example/ns/{namespace}/sa/{name}", "7d"},
	} {
		t.Run(name, func(t *testing.T) {
			withPlatform(t, one, nil, func(t *testing.T, p *platform) {
				regular := p.saved(p.pod("shop", "orders-1", "n1"))

				// A policy cannot give the identities of a listed namespace to another, so it lists only one for now.
				added := fmt.Sprintf(rule, c.namespace, c.identity, c.lifetime)
				interim := strings.NewReplacer("oidc:", added, "[shop, idle]", "["+c.namespace+"]").Replace(exchangePolicy)
				wantError(t, p.apply(interim), nil)

				thief := p.saved(p.pod(c.namespace, "thief", "n1"))
				wantError(t, p.publish(thief), nil)

				wantError(t, p.apply(exchangePolicy), nil)
				wantText(t, p.as(thief, func(*client.Client) error { return nil }), "no oidc rule of the policy allows")

				// The regular certificate has ended too if its namespace was not listed in between.
				if err := p.publish(regular); (err == nil) != (c.namespace == "shop") {
					t.Errorf("the regular certificate: got the error %v", err)
				}
			})
		})
	}
}

// A new condition ends the certificate, but the token is still worth another. So the libraries must not give up.
func TestAPodOutlivesANewCondition(t *testing.T) {
	suite.Need(t, suite.Check)
	withPlatform(t, one, nil, func(t *testing.T, p *platform) {
		o := p.pod("shop", "orders-1", "n1")
		conn, fixed := p.mustDial(o), p.saved(o)
		wantError(t, p.send(conn), nil)

		wantError(t, p.apply(strings.Replace(exchangePolicy, "claims: {", "claims: {name: [orders], ", 1)), nil)
		err := p.as(fixed, func(*client.Client) error { return nil })
		if refused, ok := errors.AsType[*client.RefusedError](err); !ok || refused.Code != protocol.CodeExpired {
			t.Errorf("got %v; want the code expired, after which consumers wait for a new certificate", err)
		}

		<-time.After(2 * time.Minute)
		wantError(t, p.send(conn), nil)
	})
}

func TestNodesThatCannotExchangeSendThePodOn(t *testing.T) {
	suite.Need(t, suite.Check)
	withPlatform(t, three, func(p *platform) { p.blind = "n2" }, func(t *testing.T, p *platform) {
		wantError(t, p.send(p.mustDial(p.pod("shop", "orders-1", "n3", "n2", "n1"))), nil)

		_, err := p.dial(p.pod("shop", "orders-2", "n2"))
		wantText(t, err, "has no keys of the issuer")

		// A node without a majority may have missed a revocation.
		p.cancel[1]()
		p.cancel[2]()
		synctest.Wait()
		_, err = p.dial(p.pod("shop", "orders-3", "n1"))
		wantError(t, err, client.ErrNoQuorum)
		wantText(t, err, "exchange the token")
	})
}

// The cluster that has replaced a fenced one may have the same CA, and would accept its certificates.
func TestAFencedClusterExchangesNoToken(t *testing.T) {
	suite.Need(t, suite.Check)
	withPlatform(t, one, nil, func(t *testing.T, p *platform) {
		replica := p.started["n1"].Replica
		fence := protocol.Fence{Old: replica.View().ClusterID(), New: "successor"}
		_, _, err := replica.ProposeAndWait(t.Context(), state.Encode(&state.AddFence{Fence: fence}))
		wantError(t, err, nil)

		_, err = p.dial(p.pod("shop", "orders-1", "n1"))
		wantText(t, err, "exchange the token")
		wantText(t, err, "is fenced")
	})
}

func TestAllReplicasStartAtOnceAndWriteNothing(t *testing.T) {
	suite.Need(t, suite.Full)
	withPlatform(t, one, nil, func(t *testing.T, p *platform) {
		const replicas = 500
		synctest.Wait()
		view := p.started["n1"].Replica.View
		before, began := view().Applied(), time.Now()

		start := func(count int) {
			var pods sync.WaitGroup
			for i := range count {
				o := p.pod("shop", fmt.Sprint("orders-", i), "n1")
				pods.Go(func() { p.saved(o) })
			}
			pods.Wait()
		}

		start(replicas)
		if took, entries := time.Since(began), view().Applied()-before; took > 0 || entries > 0 {
			t.Errorf("the replicas have waited for %v, and have added %d entries to the raft log", took, entries)
		}

		// An identity has 1,000 exchanges at once, and then 10 a second.
		start(replicas + 50)
		if took := time.Since(began); took < 5*time.Second {
			t.Errorf("50 exchanges beyond the burst took only %v", took)
		}

		p.stop()
		if lines := strings.Count(p.audit.String(), `"event":"exchange"`); lines != 2*replicas+50 ||
			!strings.Contains(p.audit.String(), `pod=\"orders-499\"`) {
			t.Errorf("the log has %d exchanges, want each with its pod", lines)
		}
	})
}

func TestAPodFollowsANewCA(t *testing.T) {
	suite.Need(t, suite.Check)
	withPlatform(t, one, nil, func(t *testing.T, p *platform) {
		wantError(t, p.apply(strings.Replace(exchangePolicy, "3m", "1d", 1)), nil)

		var warnings []string
		o := p.pod("shop", "orders-1", "n1")
		o.OnEvent = func(e client.Event) {
			if failed, ok := e.(*client.RenewFailedEvent); ok {
				warnings = append(warnings, failed.Err.Error())
			}
		}
		conn, fixed := p.mustDial(o), p.saved(o)

		time.Sleep(time.Minute)
		next := identitytest.New(t).Authority
		p.trust(next)
		p.issueFrom("n1", next)
		wantError(t, client.Renew(t.Context(), fixed), client.ErrDenied)

		time.Sleep(3 * time.Minute)
		synctest.Wait()
		if len(warnings) != 1 || !strings.Contains(warnings[0], "a root that the CA file lacks") {
			t.Errorf("the warnings are %q; want one about the missing root", warnings)
		}

		// The platform updates the file. The pod must need nothing of the old CA afterwards.
		wantError(t, os.WriteFile(o.CAFile, append(p.pki.RootsPEM(), next.RootsPEM()...), 0o600), nil)
		time.Sleep(time.Minute)
		synctest.Wait()

		renewed := *brokertest.Field[*identity.ClientSource](conn, "source")
		wantError(t, renewed.Leaf().CheckSignatureFrom(next.Issuer()), nil)
		wantError(t, p.send(conn), nil)
	})
}

// watchRoots keeps the credentials of a pod current. trustsAfter waits, and then reports whether they have a CA's root.
func watchRoots(t *testing.T, o client.Options) (trustsAfter func(time.Duration, *ca.Authority) bool) {
	var newest atomic.Pointer[identity.Credentials]
	go o.Identity().Provider.Watch(t.Context(), func(c *identity.Credentials, _ error) {
		if c != nil {
			newest.Store(c)
		}
	})

	return func(wait time.Duration, a *ca.Authority) bool {
		time.Sleep(wait)
		synctest.Wait()
		return bytes.Contains(newest.Load().CAPEM, a.RootsPEM())
	}
}

// `waxwing pki retire` waits only for certificates of the old CA. So whoever has one of the new CA must have its root.
func TestAPodGetsANewRootWithItsCertificate(t *testing.T) {
	withPlatform(t, one, nil, func(t *testing.T, p *platform) {
		o := p.pod("shop", "orders-1", "n1")
		trustsAfter := watchRoots(t, o)
		next := identitytest.New(t).Authority

		p.trust(next)
		if trustsAfter(5*time.Minute, next) {
			t.Error("the pod trusts a root that has not signed its certificate")
		}

		p.issueFrom("n1", next)
		for range 5 {
			if !trustsAfter(time.Minute, next) {
				t.Fatal("the pod lacks the root of its certificate while the CA file is behind")
			}
		}

		// A new CA file has the last word, even over a root that a broker has sent.
		p.stop()
		wantError(t, os.WriteFile(o.CAFile, identitytest.New(t).RootsPEM(), 0o600), nil)
		if trustsAfter(time.Minute, next) {
			t.Error("the pod trusts a root that its new CA file lacks")
		}
	})
}

// The CA file misses two changes of the root. The root between them has only come with certificates.
func TestAPodForgetsARetiredRootThatCameWithItsCertificate(t *testing.T) {
	suite.Need(t, suite.Full)
	withPlatform(t, one, nil, func(t *testing.T, p *platform) {
		wantError(t, p.apply(strings.Replace(exchangePolicy, "3m", "7d", 1)), nil)
		o := p.pod("shop", "orders-1", "n1")
		trustsAfter := watchRoots(t, o)

		middle, last := identitytest.New(t).Authority, identitytest.New(t).Authority
		for _, a := range []*ca.Authority{middle, last} {
			time.Sleep(time.Minute)
			p.giveToken(o, "shop", "orders-1")
			p.trust(a)
			p.issueFrom("n1", a)

			// The node renews its own certificate meanwhile, so that the root before can be retired.
			if !trustsAfter(20*time.Hour, middle) {
				t.Fatal("the pod lacks the root of the node's certificate")
			}
		}

		p.revoke(admin.Revocation{SPKI: fmt.Sprintf("%x", identity.SPKIHash(middle.Root()))})
		if trustsAfter(2*time.Minute, middle) {
			t.Error("the pod still trusts the retired root")
		}
		if !trustsAfter(0, last) {
			t.Error("the pod has lost the root of its own certificate")
		}
	})
}

func TestOIDCRulesWaitForTheUpgrade(t *testing.T) {
	withFirstVersion(t, ca.Options{URIConstraint: true}, func(t *testing.T, c *issuingCluster) {
		wantText(t, c.apply(exchangePolicy), "waxwing cluster finalize-upgrade 3")
	})
}

func TestTheClusterLearnsThatACertificateCannotBeRenewed(t *testing.T) {
	limit := func(p *platform) {
		change := p.change
		p.change = func(o *node.Options) {
			change(o)
			o.Replica.Limits = apply.Limits{RenewalChains: 1}
		}
	}

	withPlatform(t, one, limit, func(t *testing.T, p *platform) {
		wantError(t, p.apply(`bindings: [{identity: "spiffe://test.example/client/*", allow: [{verbs: [admin]},
			{verbs: [issue], identities: ["spiffe://test.example/client/*"]}]}]`), nil)
		enroll := func() error {
			token := p.token("admin", admin.TokenSpec{Identity: "job", Lifetime: time.Minute, NoRenew: true})
			return client.Enroll(t.Context(), p.service("n1"), token)
		}

		wantError(t, enroll(), nil)
		wantError(t, enroll(), client.ErrLimit)
		time.Sleep(2 * time.Minute)
		wantError(t, enroll(), nil)
	})
}
