package identity

import (
	"bytes"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"slices"
)

// material is the last valid content of a node's files.
type material struct {
	cert   *tls.Certificate
	chain  []*x509.Certificate // the node's own, leaf first
	server *tls.Certificate    // the separate certificate that clients see; nil = they see cert
	cas    []*x509.Certificate
	lists  []activeList

	signers      []*x509.Certificate // the intermediates that have signed lists
	listProblems []string            // why revocations cannot arrive from their sources

	mayBeExpired bool // accept an expired certificate, because the node is starting and will renew it
	anyPeriod    bool // accept a certificate that is valid at another time, because the node has no valid one to lose
}

// read reads the node's files. previous is the content in use, or nil when the node starts.
//
// At the start every file must be valid, or the result is nil. On a reload, a file that is invalid or does not match
// the others keeps its previous content, so that one bad file does not block changes to the rest. The result is then
// usable although there is an error, which names each bad file.
func (o *Options) read(previous *material, checkIssuer func(ID, *validChain) error) (*material, error) {
	m := &material{mayBeExpired: previous == nil && o.Renews}
	m.anyPeriod = o.Waits && (previous == nil || checkPeriod(previous.cert.Leaf) != nil)

	certErr := m.readCert(o)
	caErr := m.readCAs(o)
	if previous == nil && (certErr != nil || caErr != nil) {
		return nil, errors.Join(certErr, caErr)
	}

	if certErr != nil {
		m.cert = previous.cert
		m.chain = previous.chain
	}
	if caErr != nil {
		m.cas = previous.cas
	}

	selfErr := m.checkOrRevert(o, previous, checkIssuer)
	if previous == nil && selfErr != nil {
		return nil, selfErr
	}

	// Revocation lists come last, because their signatures are checked against the CAs that were just chosen.
	restErr := errors.Join(m.readLists(o), m.readServerCert(o, previous))
	if previous == nil && restErr != nil {
		return nil, restErr
	}
	return m, errors.Join(certErr, caErr, selfErr, restErr)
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

// checkOrRevert checks that other nodes would accept the node's own certificate under its roots. If not, it returns the
// reason, and reverts the certificate, the roots or both to their previous content.
func (m *material) checkOrRevert(o *Options, previous *material, checkIssuer func(ID, *validChain) error) error {
	if previous != nil && m.hash() == previous.hash() {
		return nil // already in use; an expired certificate must not block reading revocation lists
	}

	err := m.checkSelf(o, checkIssuer)
	if err == nil || previous == nil {
		return err
	}

	// The two files do not work together. Keep one of the changes if it works with the other file's previous content.
	newCert := material{cert: m.cert, chain: m.chain, cas: previous.cas}
	newCAs := material{cert: previous.cert, chain: previous.chain, cas: m.cas}
	for _, part := range []material{newCert, newCAs} {
		if part.checkSelf(o, checkIssuer) == nil {
			*m = part
			return err
		}
	}

	m.cert = previous.cert
	m.chain = previous.chain
	m.cas = previous.cas
	return err
}

// checkSelf returns why other nodes would refuse the node's own certificate, or nil. It ignores revocations.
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
		return fmt.Errorf("node.id is %q, but the certificate %s belongs to node %q; correct node.id, or use this node's "+
			"own certificate", o.Node, name, id.Node)
	}

	// Verifying the chain would fail too, but this error tells the operator what to do.
	if missing := missingIntermediate(name, m.chain, o.provided.name(o.CAFile), m.cas); missing != nil {
		return missing
	}

	refuse := func(chain *validChain) error { return checkIssuer(id, chain) }
	if m.mayBeExpired {
		err = m.trust(o).verifyRenewable(m.chain, peerUsages, refuse)
	} else {
		_, err = verifyChain(&chainCache{}, m.chain, m.trust(o), peerUsages, refuse)
	}
	if err != nil && m.anyPeriod {
		err = m.trust(o).verifyInPeriod(m.chain, peerUsages, refuse)
	}
	if err != nil {
		return fmt.Errorf("%s does not chain to %s: %w; the node needs a currently valid certificate from a CA that it "+
			"trusts: check this one with 'waxwing cert inspect'", name, o.provided.name(o.CAFile), withIdentity(err, id))
	}
	return nil
}

// trust returns the roots, revocation lists and usage rules that chains are verified against.
func (m *material) trust(o *Options) *trust {
	return &trust{roots: CertPool(m.cas...), issuers: slices.Concat(m.chain[1:], m.cas), lists: m.lists,
		named: o.named, seenCAs: o.seenCAs, usages: o.usageRules(), domain: o.TrustDomain}
}

func (o *Options) usageRules() usageRules {
	return usageRules{optionalForClients: o.ClientUsageOptional, nodesAreClients: o.ServerCertFile != ""}
}

// readServerCert reads the separate certificate that clients see. Clients have their own roots, so its chain is not
// checked. If the file is invalid, the previous certificate stays in use.
func (m *material) readServerCert(o *Options, previous *material) error {
	if o.ServerCertFile == "" {
		return nil
	}

	cert, err := loadPair(o.ServerCertFile, o.ServerKeyFile, o.AnyKeyMode)
	if err == nil {
		if err = checkServerLeaf(cert.Leaf, o.Waits && previous == nil); err != nil {
			err = fmt.Errorf("%s: %w; tls.server_cert needs a server certificate that is valid now", o.ServerCertFile, err)
		}
	}

	m.server = cert
	if err != nil && previous != nil {
		m.server = previous.server
	}
	return err
}

func checkServerLeaf(leaf *x509.Certificate, anyPeriod bool) error {
	if err := checkPeriod(leaf); err != nil && !anyPeriod {
		return err
	}
	return usageRules{}.checkLeaf(leaf, serverUsages)
}

// firstToExpire returns the node's certificate that expires first, and its file.
func (m *material) firstToExpire(o *Options) (*x509.Certificate, string) {
	if m.server != nil && m.server.Leaf.NotAfter.Before(m.cert.Leaf.NotAfter) {
		return m.server.Leaf, o.ServerCertFile
	}
	return m.cert.Leaf, o.provided.name(o.CertFile)
}

// readLists reads the file of revocation lists, and takes the lists that are then in force. The error is about that
// file and the node's own copies. A URL that fails is only among the problems, because the node must start without its
// CA.
func (m *material) readLists(o *Options) error {
	if o.CRLFile != "" {
		text, err := readFile(o.CRLFile)
		o.lists.offer(o.CRLFile, text, err)
	}

	var err error
	m.listProblems, err = o.lists.update(m.trust(o).issuers)
	m.lists = o.lists.active()
	m.signers = o.lists.intermediates()

	// A node that has kept a list that counts can do without the file, so its absence is only among the problems too.
	fileErr := o.lists.errorOf(o.CRLFile)
	isVerified := func(l activeList) bool { return l.knownSigner() != nil }
	if errors.Is(fileErr, fs.ErrNotExist) && slices.ContainsFunc(m.lists, isVerified) {
		return err
	}
	return errors.Join(err, fileErr)
}

// complete appends the intermediates that a client's chain lacks: the node's own, and the signers of its revocation
// lists. They are then verified as if the client had sent them, so they do not become roots.
func (m *material) complete(presented []*x509.Certificate) []*x509.Certificate {
	last := presented[len(presented)-1]
	issuedLast := func(c *x509.Certificate) bool { return namesIssuer(last, c) }
	if slices.ContainsFunc(m.cas, issuedLast) || issuedLast(last) {
		return presented
	}

	known := slices.Concat(m.chain[1:], m.signers)
	chain := slices.Clip(presented)

	// An intermediate that is appended may lack its own issuer, so the loop visits it too.
	for i := len(presented) - 1; i < len(chain); i++ {
		for _, c := range known {
			if namesIssuer(chain[i], c) && !slices.ContainsFunc(chain, c.Equal) {
				chain = append(chain, c)
			}
		}
	}

	return chain
}

// namesIssuer reports whether a certificate names a CA as its issuer. It checks no signature.
func namesIssuer(c, issuer *x509.Certificate) bool {
	sameKey := len(c.AuthorityKeyId) == 0 || bytes.Equal(c.AuthorityKeyId, issuer.SubjectKeyId)
	return sameKey && bytes.Equal(c.RawIssuer, issuer.RawSubject)
}

// hash identifies the certificate and the roots.
func (m *material) hash() [32]byte {
	own := chainKey(m.chain)
	cas := chainKey(m.cas)
	return sha256.Sum256(append(own[:], cas[:]...))
}

// rootsHash identifies the roots.
func (m *material) rootsHash() [32]byte {
	cas := chainKey(m.cas)
	return sha256.Sum256(cas[:])
}

// sameServerCert reports whether clients would see the same chain.
func (m *material) sameServerCert(other *material) bool {
	return m.server == nil || slices.EqualFunc(m.server.Certificate, other.server.Certificate, bytes.Equal)
}
