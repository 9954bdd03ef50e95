package identity_test

import (
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"math/big"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/identity/tlsmetrics"
)

// listNumber makes each list of the tests newer than the one before.
var listNumber atomic.Int64

// list signs a revocation list, PEM, that is current for a time.
func (a *authority) list(life time.Duration, revoked ...*x509.Certificate) []byte {
	a.t.Helper()
	return a.listAt("", life, revoked...)
}

// listAt is list with an issuing distribution point, unless url is empty.
func (a *authority) listAt(url string, life time.Duration, revoked ...*x509.Certificate) []byte {
	a.t.Helper()
	l := &x509.RevocationList{Number: big.NewInt(listNumber.Add(1)), ThisUpdate: time.Now().Add(-time.Hour),
		NextUpdate: time.Now().Add(life)}

	if url != "" {
		point := append([]byte{0x86, byte(len(url))}, url...)
		for _, tag := range []byte{0xa0, 0xa0, 0x30} { // the name, the point and the sequence around them
			point = append([]byte{tag, byte(len(point))}, point...)
		}
		l.ExtraExtensions = []pkix.Extension{{Id: []int{2, 5, 29, 28}, Critical: true, Value: point}}
	}

	for _, c := range revoked {
		l.RevokedCertificateEntries = append(l.RevokedCertificateEntries,
			x509.RevocationListEntry{SerialNumber: c.SerialNumber, RevocationTime: time.Now()})
	}

	der, err := x509.CreateRevocationList(rand.Reader, l, a.cert, a.key)
	if err != nil {
		a.t.Fatal(err)
	}
	return pemOf("X509 CRL", der)
}

// refusedFor checks the reason of a refusal; "" = accepted.
func refusedFor(t *testing.T, what string, err error, want identity.Reason) {
	t.Helper()
	refused, _ := errors.AsType[*identity.RefusedError](err)
	if (err == nil) != (want == "") || err != nil && (refused == nil || refused.Reason != want) {
		t.Errorf("%s: %v, want %q", what, err, want)
	}
}

func rewrite(t *testing.T, file string, text []byte) {
	t.Helper()
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
}

// TestTrustedRootCanBeRevoked revokes an issuing CA that is a trusted root as well.
//
// Catalogue: T-06.
func TestTrustedRootCanBeRevoked(t *testing.T) {
	root := authorityOf(t, "root", nil, nil, nil)
	issuing := authorityOf(t, "issuing", root, nil, nil)
	cert := issuing.leaf(identitytest.Odd{}, issuing)
	_, err := presentTo(sourceBelow(t, root, root.list(time.Hour, issuing.cert), issuing), &cert)
	refusedFor(t, "by a list", err, identity.ReasonRevoked)

	for how, r := range map[string]identity.Revocations{
		"by key":    revokedKeys(issuing.cert),
		"by serial": revokedSerial(issuing.cert),
		"its root":  revokedKeys(root.cert, issuing.cert),
	} {
		source := sourceBelow(t, root, nil, issuing)
		live, err := presentTo(source, &cert)
		refusedFor(t, how+", before", err, "")
		source.SetRevocations(r)
		refusedFor(t, how, source.Recheck(&live), identity.ReasonRevoked)
	}
}

// TestRenewedIssuerKeepsItsLeaves gives an issuer a new certificate and revokes the old one: the same leaf is good with
// the new one.
//
// Catalogue: T-06.
func TestRenewedIssuerKeepsItsLeaves(t *testing.T) {
	root := authorityOf(t, "root", nil, nil, nil)
	before := authorityOf(t, "issuing", root, nil, nil)
	after := authorityOf(t, "issuing", root, before.key, nil)
	old := before.leaf(identitytest.Odd{}, before)
	renewed := old
	renewed.Certificate = [][]byte{old.Certificate[0], after.cert.Raw}
	source := sourceBelow(t, root, nil)
	_, err := presentTo(source, &old)
	refusedFor(t, "before", err, "")
	source.SetRevocations(revokedSerial(before.cert))
	_, err = presentTo(source, &old)
	refusedFor(t, "with the old certificate of the issuer", err, identity.ReasonRevoked)
	_, err = presentTo(source, &renewed)
	refusedFor(t, "with the new one", err, "")
}

// TestListOfUnknownIssuer gives a node the list of an issuer that only clients present, and a forged one in its name.
func TestListOfUnknownIssuer(t *testing.T) {
	root := authorityOf(t, "root", nil, nil, nil)
	issuing := authorityOf(t, "issuing", root, nil, nil)
	forger := authorityOf(t, "issuing", nil, nil, nil)
	bad, good := issuing.leaf(identitytest.Odd{}, issuing), issuing.leaf(identitytest.Odd{}, issuing)
	o := filesBelow(t, root, issuing.list(time.Hour, bad.Leaf))
	source := opened(t, o)

	check := func(when string) {
		t.Helper()
		_, err := presentTo(source, &bad)
		refusedFor(t, when+": on the list", err, identity.ReasonRevoked)
		_, err = presentTo(source, &good)
		refusedFor(t, when+": not on it", err, "")
	}

	check("at first")
	rewrite(t, o.CRLFile, forger.list(time.Hour, good.Leaf))
	if err := source.Reload(); err != nil {
		t.Error(err)
	}

	check("with a forged list")
	rewrite(t, o.CRLFile, issuing.list(time.Hour))
	if err := source.Reload(); err != nil {
		t.Error(err)
	}

	_, err := presentTo(source, &bad)
	refusedFor(t, "taken off the list", err, "")
}

// TestOneBadFile damages one file at a time: what changed in the others is in force all the same.
func TestOneBadFile(t *testing.T) {
	root, second := authorityOf(t, "root", nil, nil, nil), authorityOf(t, "second", nil, nil, nil)
	first, other := root.leaf(identitytest.Odd{}), root.leaf(identitytest.Odd{})
	o := filesBelow(t, root, root.list(time.Hour))
	source := opened(t, o)
	refused := func(what string, cert *x509.Certificate, want identity.Reason) {
		t.Helper()
		c := first
		if cert == other.Leaf {
			c = other
		}
		_, err := presentTo(source, &c)
		refusedFor(t, what, err, want)
	}
	reload := func(what string) {
		t.Helper()
		if err := source.Reload(); err == nil || source.Status().LastError == nil {
			t.Errorf("%s: nobody heard of it", what)
		}
	}
	cert, err := os.ReadFile(o.CertFile)
	if err != nil {
		t.Fatal(err)
	}
	rewrite(t, o.CertFile, []byte("nothing"))
	rewrite(t, o.CRLFile, root.list(time.Hour, first.Leaf))
	reload("bad certificate, new list")
	refused("new list beside a bad certificate", first.Leaf, identity.ReasonRevoked)

	rewrite(t, o.CertFile, cert)
	rewrite(t, o.CAFile, pemOf("CERTIFICATE", root.cert.Raw, second.cert.Raw))
	rewrite(t, o.CRLFile, []byte("nothing"))
	reload("bad list, new roots")
	fromSecond := second.leaf(identitytest.Odd{})
	_, err = presentTo(source, &fromSecond)
	refusedFor(t, "new root beside a bad list", err, "")
	refused("the last good list", first.Leaf, identity.ReasonRevoked)

	// One damaged list among good ones: root's last good one stays, and the second root's counts.
	unreadable, changed := root.list(time.Hour), root.list(time.Hour)
	unreadable[len(unreadable)/2] = '!'
	block, _ := pem.Decode(changed)
	block.Bytes[len(block.Bytes)-1] ^= 1 // of the signature
	for what, damaged := range map[string][]byte{"no base64": unreadable,
		"another signature": pem.EncodeToMemory(block)} {
		rewrite(t, o.CRLFile, append(damaged, second.list(time.Hour, fromSecond.Leaf)...))
		reload(what)
		refused(what+": the last good list of an issuer", first.Leaf, identity.ReasonRevoked)
		refused(what+": another certificate", other.Leaf, "")
		_, err = presentTo(source, &fromSecond)
		refusedFor(t, what+": a good list beside it", err, identity.ReasonRevoked)
	}
}

// TestExpiredList has a revocation list that should have been renewed: it counts still, is shown, and refuses clients
// if it is told to.
func TestExpiredList(t *testing.T) {
	root := authorityOf(t, "root", nil, nil, nil)
	bad, good := root.leaf(identitytest.Odd{}), root.leaf(identitytest.Odd{})
	for _, refuse := range []bool{false, true} {
		registry := prometheus.NewRegistry()
		o := filesBelow(t, root, root.list(-time.Minute, bad.Leaf))
		o.Metrics, o.RefuseExpiredCRLs = tlsmetrics.New(registry), refuse
		source := opened(t, o)
		if n := gauge(t, registry, "waxwing_tls_expired_crls"); n != 1 {
			t.Errorf("%v lists have expired by the metric", n)
		}

		_, err := presentTo(source, &bad)
		refusedFor(t, "revoked", err, identity.ReasonRevoked)
		want := identity.Reason("")
		if refuse {
			want = identity.ReasonOldCRL
		}

		live, err := presentTo(source, &good)
		refusedFor(t, "not revoked", err, want)
		node := root.leaf(identitytest.Odd{URIs: []string{"spiffe://test.example/broker/n2"}, Usages: bothUsages})
		for _, port := range []identity.Port{identity.PeerPort, identity.WebPort} { // a health check uses HTTPS
			_, err = presentAt(t, source, port, &node)
			refusedFor(t, "a node on the port "+port.String(), err, "")
		}

		rewrite(t, o.CRLFile, root.list(time.Hour, bad.Leaf))
		if err := source.Reload(); err != nil {
			t.Error(err)
		}
		if refuse {
			live, err = presentTo(source, &good)
			refusedFor(t, "with a new list", err, "")
		}

		refusedFor(t, "live, with a new list", source.Recheck(&live), "")
		if n := gauge(t, registry, "waxwing_tls_expired_crls"); n != 0 {
			t.Errorf("%v lists have expired by the metric, after a new one", n)
		}
	}
}

// gauge reads a metric without labels.
func gauge(t *testing.T, r *prometheus.Registry, name string) float64 {
	t.Helper()
	families, err := r.Gather()
	if err != nil {
		t.Fatal(err)
	}

	for _, f := range families {
		if f.GetName() == name {
			return f.GetMetric()[0].GetGauge().GetValue()
		}
	}

	t.Fatalf("no metric %s", name)
	return 0
}

// TestListExpires lets a revocation list grow too old under a live connection, which is rechecked though no file
// changes.
func TestListExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		root := authorityOf(t, "root", nil, nil, nil)
		cert := root.leaf(identitytest.Odd{NotAfter: time.Now().Add(24 * time.Hour)})
		o := filesBelow(t, root, root.list(30*time.Minute))
		o.RefuseExpiredCRLs = true
		source := opened(t, o)
		live, err := presentTo(source, &cert)
		refusedFor(t, "before", err, "")
		changed, cancel := source.Changed()
		defer cancel()

		time.Sleep(time.Hour / 2)
		time.Sleep(time.Second)
		if err := source.Reload(); err != nil { // as Run does once a minute
			t.Error(err)
		}

		<-changed
		refusedFor(t, "after the next update", source.Recheck(&live), identity.ReasonOldCRL)
	})
}
