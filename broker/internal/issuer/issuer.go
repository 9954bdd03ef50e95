package issuer

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"golang.org/x/time/rate"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/authz"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/oidc"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Options configure an Issuer.
type Options struct {
	Config     func() *Config
	Identity   *identity.Source
	Replica    *cluster.Replica
	Authority  func() *authz.Authority // returns nil until the node serves clients
	Logger     *slog.Logger
	Audit      *slog.Logger
	Registerer prometheus.Registerer

	OIDC oidc.Environment

	ChangesPerDay int // how many renewals that are not due one identity gets in a day, and at once
}

// Issuer issues certificates. Its methods may be called by many goroutines.
type Issuer struct {
	options    Options
	requests   *prometheus.CounterVec
	addresses  *rateLimiter     // limits enrolments
	identities *rateLimiter     // limits renewals
	early      *identityLimiter // limits those that are not due

	keyring   *oidc.Keyring
	exchanges *identityLimiter
	doubtful  chan struct{} // has an element for each exchange that waits although its token seems invalid

	leases     caLeases
	firstRules sync.Once // for the first policy with oidc rules

	mu         sync.Mutex
	unrecorded map[string][]*certstate.IssueCertificate // Guarded by mu. Renewals without a quorum, by node.
}

// New builds an issuer.
func New(o Options) *Issuer {
	o.Audit = cmp.Or(o.Audit, slog.New(slog.DiscardHandler))
	o.OIDC.Node = o.Identity
	i := &Issuer{options: o,
		addresses:  newRateLimiter(requestsPerSecond, requestsBurst),
		identities: newRateLimiter(requestsPerSecond, requestsBurst),
		early:      newIdentityLimiter(rate.Limit(o.ChangesPerDay)/(24*3600), o.ChangesPerDay),
		keyring:    oidc.NewKeyring(o.OIDC, o.Logger, o.Registerer),
		exchanges:  newIdentityLimiter(exchangesPerSecond, exchangesBurst),
		doubtful:   make(chan struct{}, doubtfulMax),
		unrecorded: map[string][]*certstate.IssueCertificate{},
		requests: promauto.With(o.Registerer).NewCounterVec(prometheus.CounterOpts{
			Name: "waxwing_certificate_requests_total",
			Help: "On an issuing node, enroll, renew and exchange (OIDC) requests, with ok or an error code."},
			[]string{"request", "result"})}

	// Create all series, so that they are exported as 0 before the first request.
	for _, kind := range []string{"enroll", "renew", "exchange"} {
		i.requests.WithLabelValues(kind, "ok")
		for _, code := range protocol.Codes() {
			i.requests.WithLabelValues(kind, code.String())
		}
	}
	return i
}

// Describe returns what the state machine knows of a certificate.
func Describe(who identity.Principal, c *x509.Certificate) certstate.Certificate {
	key := identity.SPKIHash(c)
	digest := sha256.Sum256(c.Raw)
	return certstate.Certificate{Principal: string(who), Serial: identity.SerialText(c.SerialNumber),
		Issuer: c.Issuer.String(), SPKI: hex.EncodeToString(key[:]), ExpiresMs: c.NotAfter.UnixMilli(),
		Digest: hex.EncodeToString(digest[:])}
}

// issued is a signed certificate, and the command that records it.
type issued struct {
	chain   []*x509.Certificate
	command certstate.IssueCertificate
	token   *certstate.Token // nil in a renewal
}

// sign makes a certificate for the key in csr, and checks that this node would accept it.
func (i *Issuer) sign(issuingCA *ca.Authority, r ca.Request, csr []byte) (*issued, *apierror.Error) {
	key, err := identity.RequestedKey(csr)
	if err != nil {
		return nil, apierror.Invalid("certificate signing request: %v", err)
	}

	chain, err := issuingCA.Sign(r, key)
	if err != nil {
		return nil, apierror.From(i.options.Logger, err)
	}

	chain = i.options.Identity.WithoutRetired(chain)
	id, err := i.options.Identity.Renewable(chain)
	if err != nil {
		return nil, apierror.FromIdentity(err)
	}
	return &issued{chain: chain, command: certstate.IssueCertificate{Certificate: Describe(id.Principal, chain[0])}}, nil
}

// checkClock refuses to sign with a clock that disagrees with the majority. The code sends clients to the next node.
func (i *Issuer) checkClock(ctx context.Context) *apierror.Error {
	if err := i.options.Replica.CheckClock(ctx); err != nil {
		return apierror.New(protocol.CodeNoQuorum, "this node cannot issue certificates: "+err.Error())
	}
	return nil
}

// quorumTimeout is how long a request waits for a leader.
const quorumTimeout = 3 * time.Second

// catchUp waits until this node has applied everything that was acknowledged before the call.
func (i *Issuer) catchUp(ctx context.Context) (*authz.Authority, *apierror.Error) {
	authority := i.options.Authority()
	if authority == nil {
		return nil, authz.ErrNoQuorum
	}

	ctx, cancel := context.WithTimeout(ctx, quorumTimeout)
	defer cancel()

	index, err := i.options.Replica.ReadIndex(ctx)
	if err != nil {
		return nil, authz.ErrNoQuorum
	}
	if err := i.options.Replica.WaitApplied(ctx, index); err != nil {
		return nil, authz.ErrNoQuorum
	}

	authority.CatchUp()
	return authority, nil
}

// recordTries is how often a command is sent while its outcome is unknown. A repeat changes nothing.
const recordTries = 3

// record writes a certificate into the log. authVersion is the version under which the request was allowed.
func (i *Issuer) record(ctx context.Context, authVersion cluster.AuthVersion, signed *issued) *apierror.Error {
	command := state.Encode(&signed.command)
	if last := ca.LastDay(signed.chain[0]); !last.IsZero() && i.options.Replica.View().Has(feature.LastDays) {
		command = state.Encode(&certstate.IssueLimitedCertificate{IssueCertificate: signed.command,
			LastDayMs: last.UnixMilli()})
	}

	for try := 1; try <= recordTries; try++ {
		r, _, err := i.options.Replica.SubmitUnlessRefused(ctx, authVersion, command)
		if err == nil {
			return apierror.FromResult(&r)
		}

		// Only a rejection of the first try is final. After an unknown outcome, that try may still take effect.
		if fail := apierror.From(i.options.Logger, err); try == 1 && fail.Outcome() != protocol.OutcomeUnknown {
			return fail
		}
	}
	return apierror.Unknown(protocol.CodeUnknownOutcome,
		"the leader did not confirm the certificate; try again, with a new token if this one counts as used")
}

// report counts a request and writes it into the audit log. attributes describe the requester.
func (i *Issuer) report(kind string, signed *issued, fail *apierror.Error, attributes ...any) {
	attributes = append(attributes, "request", kind)
	if fail != nil {
		i.requests.WithLabelValues(kind, fail.Code().String()).Inc()
		i.options.Audit.Info("refused", append(attributes, "code", fail.Code().String(), "reason", fail.Text())...)
		return
	}

	c, until := &signed.command.Certificate, signed.chain[0].NotAfter.UTC().Format(time.RFC3339)
	i.requests.WithLabelValues(kind, "ok").Inc()
	if t := signed.token; t != nil {
		attributes = append(attributes, "token", t.ID(), "by", t.Creator.Principal, "by_serial", t.Creator.Serial)
	}

	i.options.Audit.Info("change", append(attributes, "identity", c.Principal, "serial", c.Serial, "key", c.SPKI,
		"resource", c.Principal, "detail", "valid until "+until, "outcome", "ok")...)
	i.options.Logger.Info("certificate issued", "request", kind, "identity", c.Principal, "serial", c.Serial,
		"until", until)
}
