package identity

import (
	"bytes"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"
)

// material is the last valid content of a node's files.
type material struct {
	cert   *tls.Certificate
	chain  []*x509.Certificate // the node's own, leaf first
	server *tls.Certificate    // that clients see; nil = cert
	cas    []*x509.Certificate
	lists  []*revocationList

	mayBeExpired bool // the node starts, and will renew its certificate
}

// read reads the files again. If one is invalid or does not match the others, it keeps the content in before; the error
// names each. Without before it returns nil if any file is invalid.
func (o *Options) read(before *material, checkIssuer func(ID, *validChain) error) (*material, error) {
	m := &material{mayBeExpired: before == nil && o.Renews}
	certErr := m.readCert(o)
	caErr := m.readCAs(o)
	if before == nil && (certErr != nil || caErr != nil) {
		return nil, errors.Join(certErr, caErr)
	}
	if certErr != nil {
		m.cert = before.cert
		m.chain = before.chain
	}

	if caErr != nil {
		m.cas = before.cas
	}

	fitErr := m.fit(o, before, checkIssuer)
	if before == nil && fitErr != nil {
		return nil, fitErr
	}

	restErr := errors.Join(m.readLists(o, before), m.readServerCert(o, before))
	if before == nil && restErr != nil {
		return nil, restErr
	}
	return m, errors.Join(certErr, caErr, fitErr, restErr)
}

func (m *material) readCert(o *Options) (err error) {
	if m.cert, err = o.pair(); err != nil {
		return err
	}

	m.chain = []*x509.Certificate{m.cert.Leaf}
	for _, der := range m.cert.Certificate[1:] {
		c, err := x509.ParseCertificate(der)
		if err != nil {
			return fmt.Errorf("%s: %w", o.CertFile, err)
		}
		m.chain = append(m.chain, c)
	}
	return nil
}

func (m *material) readCAs(o *Options) error {
	text, err := o.rootsPEM()
	if err == nil {
		m.cas, err = ParseCertificates(o.provided.name(o.CAFile), text)
	}
	return err
}

// fit applies the rules of a peer to the node's own certificate. If it breaks one, the previous certificate or roots
// stay in use.
func (m *material) fit(o *Options, before *material, checkIssuer func(ID, *validChain) error) error {
	if before != nil && m.hash() == before.hash() {
		return nil // already in use; an expired certificate must not block reading revocation lists
	}

	err := m.checkSelf(o, checkIssuer)
	if err == nil || before == nil {
		return err
	}

	newCert := material{cert: m.cert, chain: m.chain, cas: before.cas}
	newCAs := material{cert: before.cert, chain: before.chain, cas: m.cas}
	for _, part := range []material{newCert, newCAs} {
		if part.checkSelf(o, checkIssuer) == nil {
			*m = part
			return err
		}
	}

	m.cert = before.cert
	m.chain = before.chain
	m.cas = before.cas
	return err
}

// checkSelf returns why other nodes would refuse the node's own certificate.
func (m *material) checkSelf(o *Options, checkIssuer func(ID, *validChain) error) error {
	name := o.provided.name(o.CertFile)
	id, err := identify(m.cert.Leaf, o.TrustDomain, o.Rules)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	if id.Role != RoleBroker {
		return fmt.Errorf("%s: the certificate is for %s, but a broker needs one for spiffe://%s/broker/NODE; to issue "+
			"one, run: waxwing cert issue NODE --role broker", name, id.Principal, o.TrustDomain)
	}
	if o.Node != "" && o.Node != id.Node {
		return fmt.Errorf("node.id is %q, but the certificate %s belongs to node %q", o.Node, name, id.Node)
	}

	if missing := missingIntermediate(name, m.chain, o.provided.name(o.CAFile), m.cas); missing != nil {
		return missing
	}

	refuse := func(p *validChain) error { return checkIssuer(id, p) }
	if m.mayBeExpired {
		err = m.trust(o).verifyRenewable(m.chain, peerUsages, refuse)
	} else {
		_, err = verifyChain(&chainCache{}, m.chain, m.trust(o), peerUsages, refuse)
	}

	if err != nil {
		return fmt.Errorf("%s does not chain to %s: %w", name, o.provided.name(o.CAFile), named(err, id))
	}
	return nil
}

// trust is what the files say about chains.
func (m *material) trust(o *Options) *trust {
	return &trust{roots: CertPool(m.cas...), issuers: slices.Concat(m.chain[1:], m.cas), lists: m.lists,
		usages: o.usageRules()}
}

func (o *Options) usageRules() usageRules {
	return usageRules{optionalForClients: o.ClientUsageOptional, nodesAreClients: o.ServerCertFile != ""}
}

// readServerCert reads the certificate for clients. They have their own roots, so its chain is not checked.
func (m *material) readServerCert(o *Options, before *material) error {
	if o.ServerCertFile == "" {
		return nil
	}

	cert, err := loadPair(o.ServerCertFile, o.ServerKeyFile, o.AnyKeyMode)
	if err == nil {
		if err = checkServerLeaf(cert.Leaf); err != nil {
			err = fmt.Errorf("%s: %w", o.ServerCertFile, err)
		}
	}

	m.server = cert
	if err != nil && before != nil {
		m.server = before.server
	}
	return err
}

func checkServerLeaf(leaf *x509.Certificate) error {
	if now := time.Now(); now.Before(leaf.NotBefore) || now.After(leaf.NotAfter) {
		return fmt.Errorf("it is valid from %s to %s, and not now", leaf.NotBefore.UTC().Format(time.RFC3339),
			leaf.NotAfter.UTC().Format(time.RFC3339))
	}
	return usageRules{}.checkLeaf(leaf, serverUsages)
}

// firstToEnd returns the node's certificate that expires first, and its file.
func (m *material) firstToEnd(o *Options) (*x509.Certificate, string) {
	if m.server != nil && m.server.Leaf.NotAfter.Before(m.cert.Leaf.NotAfter) {
		return m.server.Leaf, o.ServerCertFile
	}
	return m.cert.Leaf, o.provided.name(o.CertFile)
}

// readLists reads the revocation lists. They may be signed by issuers in the files or by issuers of earlier chains.
func (m *material) readLists(o *Options, before *material) error {
	if o.CRLFile == "" {
		return nil
	}

	issuers := m.trust(o).issuers
	if before != nil {
		for _, l := range before.lists {
			if c := l.knownSigner(); c != nil {
				issuers = append(issuers, c)
			}
		}
	}

	text, err := readFile(o.CRLFile)
	if err == nil {
		m.lists, err = parseLists(o.CRLFile, text, issuers)
	}
	if before != nil {
		m.lists = keepLists(before.lists, m.lists, err != nil)
	}
	return err
}

// hash identifies the certificate and the roots.
func (m *material) hash() [32]byte {
	own := chainKey(m.chain)
	cas := chainKey(m.cas)
	return sha256.Sum256(append(own[:], cas[:]...))
}

// trustHash identifies what chains are verified against.
func (m *material) trustHash() (sum [32]byte) {
	h := sha256.New()
	cas := chainKey(m.cas)
	h.Write(cas[:])
	for _, l := range m.lists {
		h.Write(l.Raw)
	}
	h.Sum(sum[:0])
	return sum
}

// expired returns the revocation lists that are past their next update.
func (m *material) expired(now time.Time) (old []*revocationList) {
	for _, l := range m.lists {
		if !l.NextUpdate.IsZero() && now.After(l.NextUpdate) {
			old = append(old, l)
		}
	}
	return old
}

// sameServerCert reports whether clients would see the same chain.
func (m *material) sameServerCert(o *material) bool {
	return m.server == nil || slices.EqualFunc(m.server.Certificate, o.server.Certificate, bytes.Equal)
}
