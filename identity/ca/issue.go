package ca

import (
	"bytes"
	"cmp"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"math/big"
	"net"
	"net/url"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/renewalchain"
)

// Request says what certificate is wanted.
type Request struct {
	Name string        // last segment of the identity: spiffe://TD/client/NAME or spiffe://TD/broker/NAME
	Role identity.Role // default RoleClient
	ID   string        // a whole SPIFFE ID instead of Name and Role, such as spiffe://TD/ns/NS/sa/SA
	DNS  []string      // brokers: the names by which clients reach it
	IPs  []net.IP
	TTL  time.Duration // default TTLDefault

	LastDay time.Time // neither the certificate nor a renewal is valid after it; zero = renewals never end
	NoRenew bool      // sets LastDay to the expiry of this certificate

	// ExchangeMark is set for a certificate that is issued for an OIDC token; see identity.ExchangeMark. Such a
	// certificate is only ever a client's, and is never renewed.
	ExchangeMark   string
	ExchangePolicy uint64 // with ExchangeMark: the version of the policy that allows the certificate
	ExchangeTenant string // with ExchangeMark: see identity.ExchangeTenant

	renews *big.Int // serial number of the previous certificate of a renewal chain; nil = a new renewal chain
}

// Issued is a certificate with its key.
type Issued struct {
	ID      string
	Leaf    *x509.Certificate
	CertPEM []byte // leaf, then issuing CA
	KeyPEM  []byte // PKCS#8

	chain [][]byte
	key   crypto.Signer
}

// Issue makes a key and a certificate for it.
func (a *Authority) Issue(r Request) (*Issued, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("issue certificate: %w", err)
	}

	chain, err := a.Sign(r, key.Public())
	if err != nil {
		return nil, err
	}

	text, err := identity.KeyPEM(key)
	if err != nil {
		return nil, err
	}

	var raw [][]byte
	for _, c := range chain {
		raw = append(raw, c.Raw)
	}

	return &Issued{
		ID:      chain[0].URIs[0].String(),
		Leaf:    chain[0],
		CertPEM: identity.CertificatesPEM(chain...),
		KeyPEM:  text,
		chain:   raw,
		key:     key,
	}, nil
}

// Sign makes a certificate for a public key. It returns the certificate, followed by Chain.
func (a *Authority) Sign(r Request, key crypto.PublicKey) ([]*x509.Certificate, error) {
	template, err := a.template(r)
	if err != nil {
		return nil, fmt.Errorf("issue certificate: %w", err)
	}
	if template.NotAfter.After(a.issuing.NotAfter) {
		template.NotAfter = a.issuing.NotAfter
	}

	leaf, err := sign(template, a.issuing, key, a.key)
	if err != nil {
		return nil, err
	}
	return append([]*x509.Certificate{leaf}, a.Chain()...), nil
}

// template checks a request, and returns the unsigned certificate for it.
func (a *Authority) template(r Request) (*x509.Certificate, error) {
	id, role, err := a.identityOf(&r)
	if err != nil {
		return nil, err
	}

	uri, err := url.Parse(id)
	if err != nil {
		return nil, err
	}
	if r.ExchangeMark != "" && (role != identity.RoleClient || len(r.DNS)+len(r.IPs) > 0) {
		return nil, errors.New("an OIDC token gets neither a node's certificate nor host names")
	}
	if r.TTL < 0 {
		return nil, fmt.Errorf("the lifetime %v is negative", r.TTL)
	}
	if err := a.CheckHosts(HostsOf(r.DNS, r.IPs)); err != nil {
		return nil, err
	}

	// Without a DNS name, other TLS libraries take the common name for a host name. OpenSSL would accept the node as that
	// host, and Java and GnuTLS would refuse it under the CA's name constraints.
	if role == identity.RoleBroker && len(r.DNS) == 0 {
		r.Name = ""
	}

	const commonNameBytesMax = 64 // RFC 5280, appendix A.1
	subject := pkix.Name{Organization: []string{"Waxwing"}, CommonName: r.Name[:min(len(r.Name), commonNameBytesMax)]}

	now := time.Now()
	end := now.Add(cmp.Or(r.TTL, TTLDefault))
	lastDay := r.LastDay
	if !lastDay.IsZero() && lastDay.Before(end) {
		end = lastDay
	}
	if r.NoRenew || r.ExchangeMark != "" {
		lastDay = end
	}

	// No renewal is valid after the last day. The certificate carries that time itself, so whichever node renews it can
	// enforce the limit.
	if !lastDay.IsZero() {
		subject.OrganizationalUnit = []string{lastDayPrefix + lastDay.UTC().Format(time.RFC3339)}
	}
	if r.ExchangeMark != "" {
		subject.OrganizationalUnit = append(subject.OrganizationalUnit, identity.ExchangeMarkPrefix+r.ExchangeMark,
			fmt.Sprint(identity.ExchangePolicyPrefix, r.ExchangePolicy))
	}
	if r.ExchangeTenant != "" {
		subject.OrganizationalUnit = append(subject.OrganizationalUnit, identity.ExchangeTenantPrefix+r.ExchangeTenant)
	}

	return &x509.Certificate{
		SerialNumber:          renewalchain.NextSerial(r.renews),
		Subject:               subject,
		URIs:                  []*url.URL{uri},
		DNSNames:              r.DNS,
		IPAddresses:           r.IPs,
		NotBefore:             now.Add(-identity.Backdate), // for peers whose clocks are behind
		NotAfter:              end,
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           usages(role),
		BasicConstraintsValid: true,
	}, nil
}

// lastDayPrefix begins the organizational unit that holds the last day. Tools show it there
// (docs/internals/identity.md).
const lastDayPrefix = "not renewed beyond "

// ErrLastDay means that a certificate was issued as not renewable, or is valid until its last day already.
var ErrLastDay = errors.New("it cannot be renewed")

// LastDay returns Request.LastDay of a certificate.
func LastDay(c *x509.Certificate) (last time.Time) {
	for _, unit := range c.Subject.OrganizationalUnit {
		if text, ok := strings.CutPrefix(unit, lastDayPrefix); ok {
			last, _ = time.Parse(time.RFC3339, text)
		}
	}
	return last
}

// identityOf returns the SPIFFE ID and the role that a request asks for, if the ID is valid.
func (a *Authority) identityOf(r *Request) (string, identity.Role, error) {
	uri := r.ID
	switch {
	case uri == "" && r.Name == "":
		return "", 0, errors.New("no name given")
	case uri == "" && r.Role == identity.RoleBroker:
		uri = identity.BrokerID(a.TrustDomain, r.Name)
	case uri == "":
		uri = identity.ClientID(a.TrustDomain, r.Name)
	}

	id, err := identity.ParseID(uri, a.TrustDomain)
	if err != nil {
		return "", 0, fmt.Errorf("identity %q: %w", uri, err)
	}
	return uri, id.Role, nil
}

// usages returns the extended key usages of a role. A node is both server and client to its peers.
func usages(role identity.Role) []x509.ExtKeyUsage {
	if role == identity.RoleBroker {
		return []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	}
	return []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
}

// Renew makes a new key and certificate with the identity and names of an old one, and with its lifetime if ttl is 0.
// This CA or a former one must have issued the old certificate, which may have expired. If it is revoked, the error
// wraps ErrRevoked.
func (a *Authority) Renew(oldPEM []byte, ttl time.Duration) (*Issued, error) {
	certs, err := identity.ParseCertificates("old certificate", oldPEM)
	if err != nil {
		return nil, fmt.Errorf("renew certificate: %w", err)
	}

	r, err := a.Renewal(certs[0])
	if err != nil {
		return nil, err
	}

	r.TTL = cmp.Or(ttl, r.TTL)

	// A renewal chain keeps a thief from escaping a revocation by renewing. Only the CA's owner can call Renew, so the new
	// certificate begins its own renewal chain.
	r.renews = nil
	return a.Issue(r)
}

// Renewal returns the request for the next certificate of old's renewal chain. It has the same identity, names and
// lifetime.
func (a *Authority) Renewal(old *x509.Certificate) (Request, error) {
	// Not even a new CA is a reason, because the renewal would lose the mark that ties it to a rule of the policy.
	if identity.ExchangeMark(old) != "" {
		return Request{}, fmt.Errorf("renew certificate: %w, because it was issued for an OIDC token; get a new one "+
			"with --token-file", ErrLastDay)
	}

	if err := a.checkRenewal(old); err != nil {
		return Request{}, fmt.Errorf("renew certificate: %w", err)
	}

	// A certificate that is already valid until its last day gains nothing from a renewal, except to move to a new CA.
	lastDay := LastDay(old)
	final := !lastDay.After(old.NotAfter) && bytes.Equal(old.RawIssuer, a.issuing.RawSubject)
	if !lastDay.IsZero() && (final || !lastDay.After(time.Now())) {
		return Request{}, fmt.Errorf("renew certificate: %w beyond %s; get a new one with 'waxwing cert enroll' or "+
			"'waxwing cert issue'", ErrLastDay, lastDay.Format(time.RFC3339))
	}

	return Request{Name: old.Subject.CommonName, ID: old.URIs[0].String(), DNS: old.DNSNames, IPs: old.IPAddresses,
		TTL: max(identity.Lifetime(old), time.Second), LastDay: lastDay, renews: old.SerialNumber}, nil
}

func (a *Authority) checkRenewal(old *x509.Certificate) error {
	if err := a.checkOrigin(old); err != nil {
		return err
	}
	if len(old.URIs) != 1 {
		return fmt.Errorf("it has %d URI SANs, expected one; get a new certificate with 'waxwing cert issue'",
			len(old.URIs))
	}
	return a.checkRevoked(old)
}
