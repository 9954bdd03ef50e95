package ca

import (
	"bytes"
	"crypto/x509"
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/renewalchain"
)

// AddHosts lets the issuing CA of a folder certify more hosts. The root signs the same key and name again, so all that
// the CA has issued stays valid and renewable. rootKeyFile defaults to root.key in the folder. If the CA already
// permits the hosts, nothing changes and that file is not read.
func AddHosts(dir, rootKeyFile string, hosts Hosts) (*Authority, error) {
	a, err := Open(dir)
	if err != nil {
		return nil, err
	}

	err = a.addHosts(a.rootKeyFile(rootKeyFile), hosts)
	if err != nil {
		return nil, fmt.Errorf("add hosts to the CA: %w", err)
	}
	return a, nil
}

func (a *Authority) addHosts(keyFile string, hosts Hosts) error {
	if err := hosts.Check(); err != nil {
		return err
	}

	added := excluded(a.issuing, hosts)
	if len(added) == 0 {
		return nil
	}

	// Old roots count until they are retired, because some clients may trust only those.
	if err := checkRootsPermit(added, a.Roots()...); err != nil {
		return err
	}

	roots, err := readSigners(a.path(RootsFile), keyFile)
	if err != nil {
		return err
	}

	permitted := slices.Concat(a.Hosts(), added)
	var chain []*x509.Certificate
	for _, old := range a.Chain() {
		i := slices.IndexFunc(roots, func(root signer) bool { return old.CheckSignatureFrom(root.cert) == nil })
		if i < 0 {
			return fmt.Errorf("%s lacks the key of the root %s; use the latest copy", keyFile, old.Issuer)
		}

		// The validity stays, because nodes would take a later start for a newer CA.
		template := *old
		template.SerialNumber = renewalchain.NextSerial(old.SerialNumber)
		permitted.constrain(&template)

		wider, err := sign(&template, roots[i].cert, old.PublicKey, roots[i].key)
		if err != nil {
			return err
		}
		chain = append(chain, wider)
	}

	a.setChain(chain)
	return WriteFile(a.path(CertFile), a.chainPEM(), 0o644)
}

// WithCertificatesOf returns a copy of the authority that issues under those of the presented certificates which one of
// the roots has signed for its own key and name. A host of AddHosts presents such a certificate, so a node with an
// earlier issuer file can renew that host. If there is none, it returns the receiver.
func (a *Authority) WithCertificatesOf(presented, roots []*x509.Certificate) *Authority {
	var chain []*x509.Certificate
	for _, c := range presented {
		own := c.IsCA && identity.SPKIHash(c) == identity.SPKIHash(a.issuing) &&
			bytes.Equal(c.RawSubject, a.issuing.RawSubject)
		signed := func(root *x509.Certificate) bool { return c.CheckSignatureFrom(root) == nil }
		if own && slices.ContainsFunc(roots, signed) {
			chain = append(chain, c)
		}
	}
	if chain == nil {
		return a
	}

	other := *a
	other.setChain(chain)
	return &other
}
