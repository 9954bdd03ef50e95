package identity

import (
	"cmp"
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/identity/dname"
)

// validChains holds every chain from a certificate to a trusted root. There is nearly always just one.
type validChains []validChain

// validChain is a chain whose signatures were verified. It keeps only what the checks of expiry, revocation and issuers
// need.
type validChain struct {
	notBefore, notAfter time.Time   // when the whole chain is valid
	certs               []chainCert // the leaf first, the trusted root last
	listsEnd            time.Time   // earliest next update of the revocation lists of its issuers; zero = no list
}

// chainCert identifies a certificate of a chain in the ways in which it can be revoked.
type chainCert struct {
	serial    SerialKey
	issuerKey string // the dname.Key of its issuer
	spki      [32]byte
	listed    bool // on a revocation list of its issuer
}

// chainCache remembers verified chains for one set of roots and revocation lists, so that a resumed connection or a
// recheck costs a hash instead of a signature check.
type chainCache struct {
	mu    sync.Mutex
	known map[[32]byte]validChains
}

// chainCacheMax is the size at which the cache is emptied.
const chainCacheMax = 10_000

func (c *chainCache) get(key [32]byte) (validChains, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	v, ok := c.known[key]
	return v, ok
}

func (c *chainCache) put(key [32]byte, v validChains) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.known == nil || len(c.known) >= chainCacheMax {
		c.known = make(map[[32]byte]validChains)
	}
	c.known[key] = v
}

// chainKey identifies all certificates that were presented, because the same leaf may come with another intermediate.
func chainKey(presented []*x509.Certificate) (key [32]byte) {
	h := sha256.New()
	for _, c := range presented {
		h.Write(c.Raw) // DER contains its length
	}
	h.Sum(key[:0])
	return key
}

// verifyChain checks that presented (the leaf first) has the usages, and has a currently valid chain to the roots of t
// that refuse does not reject. refuse may be nil. It returns when the last such chain expires.
//
// Only the verification of signatures is cached. refuse runs on every call, so a revocation takes effect at once.
func verifyChain(cache *chainCache, presented []*x509.Certificate, t *trust, usages []x509.ExtKeyUsage,
	refuse func(*validChain) error) (time.Time, error) {
	if len(presented) == 0 {
		return time.Time{}, &RefusedError{Reason: ReasonNone, Detail: "no certificate was presented"}
	}

	key := chainKey(presented)
	now := time.Now()
	chains, _ := cache.get(key)
	chains = chains.at(now)
	if len(chains) == 0 {
		var err error
		if chains, err = t.verify(presented, usages, now); err != nil {
			return time.Time{}, err
		}
		cache.put(key, chains)
	}
	return chains.latestExpiry(refuse)
}

// at returns the chains that are valid at a time.
func (v validChains) at(now time.Time) (valid validChains) {
	for _, chain := range v {
		if !now.Before(chain.notBefore) && !now.After(chain.notAfter) {
			valid = append(valid, chain)
		}
	}
	return valid
}

// latestExpiry returns the latest expiry among the chains that refuse does not reject. If it rejects all of them, the
// error is that of the last one.
func (v validChains) latestExpiry(refuse func(*validChain) error) (end time.Time, err error) {
	for i := range v {
		if refuse != nil {
			if why := refuse(&v[i]); why != nil {
				err = why
				continue
			}
		}
		if v[i].notAfter.After(end) {
			end = v[i].notAfter
		}
	}

	if !end.IsZero() {
		err = nil // one accepted chain is enough
	}
	return end, err
}

// trust is what chains are verified against.
type trust struct {
	roots   *x509.CertPool
	issuers []*x509.Certificate // CAs that may have signed a trusted root or a revocation list
	lists   []activeList
	named   *namedPoints // gets the distribution points of verified chains; may be nil
	seenCAs *seenCAs     // gets their CAs; may be nil
	usages  usageRules
	domain  string // the trust domain in which a leaf without a SPIFFE ID would act; "" = unknown
}

// usageRules are the settings that let a leaf have fewer extended key usages.
type usageRules struct {
	optionalForClients bool // a client may have no extended key usage, or "any"
	nodesAreClients    bool // nodes need no server usage, because they show clients a separate server certificate
}

// verify returns the chains from presented to the roots that are valid at the time now. It does the cheap checks first,
// so that a hostile certificate does not cost signature checks.
func (t *trust) verify(presented []*x509.Certificate, usages []x509.ExtKeyUsage, now time.Time) (validChains, error) {
	leaf := presented[0]
	if err := t.usages.checkLeaf(leaf, usages); err != nil {
		return nil, err
	}

	intermediates := x509.NewCertPool()
	for _, c := range presented[1:] {
		if err := checkKey(c); err != nil {
			return nil, &RefusedError{Reason: ReasonWeakKey,
				Detail: "intermediate " + c.Subject.String() + ": " + err.Error(), Err: err}
		}
		intermediates.AddCert(c)
	}

	// Package x509 accepts a chain with any one of the given usages, so it gets only the first. checkLeaf has required all
	// of them from the leaf.
	chains, err := leaf.Verify(x509.VerifyOptions{Roots: t.roots, Intermediates: intermediates, CurrentTime: now,
		KeyUsages: usages[:1]})
	if err != nil {
		return nil, untrusted(presented, err)
	}

	v := make(validChains, 0, len(chains))
	for _, chain := range chains {
		err = t.checkDomains(chain)
		if err == nil {
			v = append(v, t.newValidChain(chain))
		}
	}

	if len(v) == 0 {
		return nil, err
	}
	return v, nil
}

// newValidChain reduces a verified chain to a validChain, and looks up each certificate in the revocation lists.
func (t *trust) newValidChain(chain []*x509.Certificate) validChain {
	valid := validChain{notBefore: chain[0].NotBefore, notAfter: chain[0].NotAfter}
	for i, c := range chain {
		// A chain is valid only while all of its certificates are.
		if c.NotAfter.Before(valid.notAfter) {
			valid.notAfter = c.NotAfter
		}
		if c.NotBefore.After(valid.notBefore) {
			valid.notBefore = c.NotBefore
		}

		var issuer *x509.Certificate
		if i+1 < len(chain) {
			issuer = chain[i+1]
			t.named.note(c, issuer)
		} else {
			issuer = t.issuerOf(c)
		}

		listed, end := lookUp(t.lists, c, issuer)
		serial := SerialKey{c.Issuer.String(), SerialText(c.SerialNumber)}
		valid.certs = append(valid.certs, chainCert{serial, dname.Key(serial.Issuer), SPKIHash(c), listed})
		valid.listsEnd = earlier(valid.listsEnd, end)
	}

	t.seenCAs.note(&valid)
	return valid
}

// earlier returns the earlier of two times. The zero time means never.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// issuerOf returns the CA that has signed a trusted root, or nil. An operator may trust an intermediate CA as a root,
// and its issuer can revoke it. Without revocation lists the issuer is not needed, so it is not looked up.
func (t *trust) issuerOf(root *x509.Certificate) *x509.Certificate {
	if len(t.lists) == 0 {
		return nil
	}
	i := slices.IndexFunc(t.issuers, func(c *x509.Certificate) bool {
		return string(c.RawSubject) == string(root.RawIssuer) && root.CheckSignatureFrom(c) == nil
	})
	if i < 0 {
		return nil
	}
	return t.issuers[i]
}

// checkLeaf applies the rules that need no chain.
func (r usageRules) checkLeaf(leaf *x509.Certificate, usages []x509.ExtKeyUsage) error {
	if leaf.IsCA || leaf.KeyUsage&(x509.KeyUsageCertSign|x509.KeyUsageCRLSign) != 0 {
		return &RefusedError{Reason: ReasonUsage,
			Detail: "this is the certificate of a certificate authority, not a leaf certificate; use one that the " +
				"authority has issued"}
	}
	if problem := r.problem(leaf, usages); problem != "" {
		return &RefusedError{Reason: ReasonUsage, Detail: problem}
	}
	if err := checkKey(leaf); err != nil {
		return &RefusedError{Reason: ReasonWeakKey, Detail: err.Error(), Err: err}
	}
	return nil
}

// problem says what is wrong with the extended key usages of a leaf, or returns "".
func (r usageRules) problem(leaf *x509.Certificate, usages []x509.ExtKeyUsage) string {
	anything := slices.Contains(leaf.ExtKeyUsage, x509.ExtKeyUsageAny)
	unlimited := anything || len(leaf.ExtKeyUsage)+len(leaf.UnknownExtKeyUsage) == 0
	hint := ""
	switch client := slices.Equal(usages, clientUsages); {
	case client && unlimited && r.optionalForClients:
		return ""
	case client && unlimited:
		hint = "; to accept such certificates, set tls.client_usage: optional on the brokers"
	case r.nodesAreClients && slices.Equal(usages, peerUsages):
		usages = clientUsages
	}

	if anything {
		return "the extended key usage 'any' is not accepted; use clientAuth" + hint
	}

	for _, u := range usages {
		if !slices.Contains(leaf.ExtKeyUsage, u) {
			return "the certificate lacks the extended key usage " + usageText(u) + cmp.Or(hint, "; get one that has it")
		}
	}
	return ""
}

// untrusted turns an error of x509's chain verification into a *RefusedError.
func untrusted(presented []*x509.Certificate, err error) error {
	leaf := presented[0]
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok && invalid.Reason == x509.Expired {
		// The certificate that is out of its period may be a CA's.
		from := invalid.Cert.NotBefore.UTC().Format(time.RFC3339)
		to := invalid.Cert.NotAfter.UTC().Format(time.RFC3339)
		return &RefusedError{Reason: ReasonExpired, Detail: fmt.Sprintf("valid from %s to %s: %v", from, to, err), Err: err}
	}
	detail := "issuer " + leaf.Issuer.String() + ": " + err.Error()
	if _, unknown := errors.AsType[x509.UnknownAuthorityError](err); unknown && len(presented) == 1 {
		detail += "; if that is an intermediate CA, append its certificate to the certificate file"
	}
	return &RefusedError{Reason: ReasonUntrusted, Detail: detail, Err: err}
}
