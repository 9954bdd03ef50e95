package identity

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
)

// Port is one of a node's ports.
type Port uint8

// Ports.
const (
	ClientPort Port = iota
	PeerPort
	WebPort
	KafkaPort
)

// The ALPN protocols of the listeners.
const (
	ALPNClient = "waxwing/1"
	ALPNPeer   = "waxwing-peer/1"
	ALPNH2     = "h2"
	ALPNHTTP   = "http/1.1"
)

// protocols are the ALPN protocols of a port.
func (p Port) protocols() []string {
	switch p {
	case ClientPort:
		return []string{ALPNClient}
	case PeerPort:
		return []string{ALPNPeer}
	case KafkaPort:
		return nil // Kafka clients send none
	}
	return []string{ALPNH2, ALPNHTTP}
}

// speaks reports whether a port accepts a negotiated protocol. On the HTTPS port, none means HTTP/1.1.
func (p Port) speaks(alpn string) bool {
	return slices.Contains(p.protocols(), alpn) || (p == WebPort || p == KafkaPort) && alpn == ""
}

func (p Port) String() string { return [...]string{"client", "peer", "https", "kafka"}[p] }

// portOf finds the port of the negotiated protocol.
func portOf(alpn string) (Port, bool) {
	for _, port := range []Port{ClientPort, PeerPort, WebPort} {
		if port.speaks(alpn) {
			return port, true
		}
	}
	return 0, false
}

// Options of a node's Source.
type Options struct {
	Node        string // the ID that the node's certificate must have; "" = any
	TrustDomain string
	CertFile    string // the node's chain, leaf first, PEM
	KeyFile     string
	CAFile      string   // roots that clients and peers must lead to, PEM
	AnyKeyMode  bool     // accept a key file that every user of the machine can read
	Rules       []Rule   // for certificates without a SPIFFE ID, in order
	Issuers     []Issuer // identities that each issuer may certify; empty = all

	// ServerCertFile and ServerKeyFile are a separate certificate that clients see, which may be from any CA. If they are
	// empty, clients see CertFile. If they are set, node certificates need only the usage "client authentication".
	ServerCertFile, ServerKeyFile string

	ClientUsageOptional bool // accept clients without an extended key usage, or with "any"

	Provider Provider // in place of CertFile, KeyFile and CAFile
	provided *providerState

	// The sources of revocation lists. Package crlfetch fetches the URLs. The lists in force are kept in CRLDir, which
	// is created when it is needed. All three may be empty.
	CRLFile string
	CRLURLs []string
	CRLDir  string
	lists   *listStore
	named   *namedPoints
	seenCAs *seenCAs

	RefuseExpiredCRLs bool // refuse clients while a revocation list of their issuer is past its next update

	Issues bool // the client port also speaks ALPNEnroll
	Renews bool // the node renews its certificate, so Open accepts one that has expired within RenewalGrace
	Waits  bool // the node waits for CheckPeriod, so Open accepts certificates that are valid at another time

	Logger  *slog.Logger
	Metrics Metrics // nil = none
}

// Source holds a node's certificate, roots and revocations, and everything that is derived from them. Any number of
// goroutines may use it.
type Source struct {
	options Options
	current atomic.Pointer[snapshot]

	ticketEpoch atomic.Uint64

	loading sync.Mutex // One reload at a time: the files that were read last are the ones in use. It guards options.lists.

	mu      sync.Mutex
	revoked *Revocations // Guarded by mu.
	issuers issuers      // Guarded by mu. The map is replaced, never modified.

	status       Status                     // Guarded by mu.
	expired      []*revocationList          // Guarded by mu. The stale lists at the last reload.
	listURLs     []string                   // Guarded by mu.
	listProblems []string                   // Guarded by mu. Those of the last reload.
	warnedOf     []string                   // Guarded by mu. The current ListProblems that were logged.
	warned       time.Duration              // Guarded by mu. The last step of expirySteps that was logged.
	watchers     map[chan struct{}]struct{} // Guarded by mu.
	shared       []SharedSecret             // Guarded by mu. The cluster's secrets, newest first.
	leaked       []TicketSecret             // Guarded by mu. Those of shared that a revoked node knows.
	ownSecrets   []TicketSecret             // Guarded by mu. Used while the cluster has none; newest first.

	nodeCerts map[string][]*x509.Certificate // Guarded by mu. See NoteNode.
}

// snapshot is one consistent set of files, revocations and ticket keys.
type snapshot struct {
	files         *material
	self          ID
	trust         *trust
	roots         []*x509.Certificate // the trusted roots of the node's own certificate
	issuers       issuers
	refuseExpired bool
	revoked       *Revocations
	certStates    map[string]certState // by node

	// Clients and brokers are verified for different usages, so they cannot share a cache.
	clients    *chainCache
	brokers    *chainCache
	generation uint64
	configs    [KafkaPort + 1]*tls.Config
}

// Status describes the state of a Source.
type Status struct {
	NotAfter   time.Time // when the node's certificate expires
	LoadedAt   time.Time
	Generation uint64 // raised by every change that makes old tickets invalid
	LastError  error  // the error of the last reload; nil if it succeeded
}

// Open loads and checks all files. The node's certificate must be that of a broker in the trust domain.
func Open(o Options) (*Source, error) {
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	if o.Metrics == nil {
		o.Metrics = noMetrics{}
	}
	if err := o.check(); err != nil {
		return nil, fmt.Errorf("open identity: %w", err)
	}

	var err error
	if o.provided, err = openProvider(context.Background(), o.Provider, o.CertFile+o.KeyFile+o.CAFile != ""); err != nil {
		return nil, fmt.Errorf("open identity: %w", err)
	}

	o.lists = newListStore(&o)
	o.named = &namedPoints{points: map[string]*namedPoint{}}
	o.seenCAs = &seenCAs{subjects: map[Link]string{}}

	s := &Source{options: o, listURLs: o.CRLURLs, revoked: &Revocations{}, issuers: newIssuers(o.Issuers),
		nodeCerts: map[string][]*x509.Certificate{}}
	if err := s.Reload(); err != nil {
		return nil, fmt.Errorf("open identity: %w", err)
	}
	return s, nil
}

func (o *Options) check() error {
	errs := []error{CheckTrustDomain(o.TrustDomain)}
	for i, r := range o.Rules {
		if err := r.Check(); err != nil {
			errs = append(errs, fmt.Errorf("identity rule %d: %w", i+1, err))
		}
	}
	return errors.Join(append(errs, checkIssuers(o.Issuers, o.TrustDomain))...)
}

// Reload reads all files again. If a file is invalid, its last valid content stays in use, and the error says what is
// wrong.
func (s *Source) Reload() error {
	s.loading.Lock()
	defer s.loading.Unlock()

	old := s.current.Load()
	var before *material
	if old != nil {
		before = old.files
	}

	// The files are read without mu, so that a slow disk does not delay a revocation. read can return usable files
	// together with an error, so the valid ones are installed even then.
	files, err := s.options.read(before, s.issuersNow().check)

	s.mu.Lock()
	defer s.mu.Unlock()

	s.status.LastError = err
	s.options.Metrics.Reloaded(err)
	if files == nil {
		return err // only the first load has no previous content to fall back on
	}

	// A revocation list expires without any change to its file, so check that after every reload.
	s.listProblems = files.listProblems
	defer s.checkListsLocked()

	// Most reloads find nothing new. Keeping the snapshot keeps its caches, and spares connections a recheck.
	next := s.snapshotOf(files)
	sameTrust := old != nil && before.rootsHash() == files.rootsHash() && slices.Equal(before.lists, files.lists) &&
		slices.Equal(before.signers, files.signers)
	if sameTrust && before.hash() == files.hash() && files.sameServerCert(before) {
		return err
	}

	// Only new roots invalidate session tickets; a renewed certificate does not. The generation is
	// loaded again because SetRevocations may have raised it while the files were read.
	if old != nil {
		next.generation = s.current.Load().generation
	}
	if old == nil || before.rootsHash() != files.rootsHash() {
		s.nextGenerationLocked(next)
	}

	s.installLocked(next)
	s.notifyLocked() // has the open connections checked again
	s.status.LoadedAt = time.Now()

	if waiting := offeredUnverified(files.lists); len(waiting) > 0 {
		s.options.lists.log.warn(
			"the issuer of a revocation list is not known yet: the list applies once a client presents that CA's certificate",
			"issuer", Printable(waiting[0].Issuer.String(), problemBytesMax), "lists", len(waiting))
	}
	return err
}

// snapshotOf makes a snapshot of files. installLocked completes it.
func (s *Source) snapshotOf(files *material) *snapshot {
	self, _ := identify(files.cert.Leaf, s.options.TrustDomain, s.options.Rules) // read has checked it
	return &snapshot{files: files, self: self, trust: files.trust(&s.options),
		refuseExpired: s.options.RefuseExpiredCRLs, clients: &chainCache{}, brokers: &chainCache{}}
}

// checkListsLocked logs each new problem of the revocation lists, and has live connections rechecked whenever the set
// of stale lists has changed.
func (s *Source) checkListsLocked() {
	// A problem that the limit keeps out of the log is tried again at the next reload.
	var logged []string
	for _, problem := range s.listProblemsLocked() {
		isLogged := slices.Contains(s.warnedOf, problem)
		if !isLogged {
			isLogged = s.options.lists.log.warn("revocations of a CA may not arrive, so revoked clients may be accepted; "+
				"check the lists in tls.crl and tls.crl_urls, which the node reads again by itself", "problem", problem)
		}
		if isLogged {
			logged = append(logged, problem)
		}
	}
	s.warnedOf = logged

	if old := stale(s.current.Load().files.lists, time.Now()); !slices.Equal(old, s.expired) {
		s.expired = old
		s.notifyLocked()
	}
}

// ListURLs returns the URLs from which revocation lists are to be fetched. The result is read-only.
func (s *Source) ListURLs() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.listURLs
}

// UnfetchedListURLs returns those of the ListURLs from which the node has no revocation list that can count.
func (s *Source) UnfetchedListURLs() []string {
	urls := slices.Clone(s.ListURLs())

	s.loading.Lock()
	defer s.loading.Unlock()
	return slices.DeleteFunc(urls, s.options.lists.isFetched)
}

// SetListURLs replaces Options.CRLURLs. The lists from a URL that is left out stay in force.
func (s *Source) SetListURLs(urls []string) {
	s.loading.Lock()
	s.options.lists.setSources(s.options.CRLFile, urls)
	s.loading.Unlock()

	s.mu.Lock()
	s.listURLs = urls
	s.mu.Unlock()

	_ = s.Reload() // Run reports what is wrong with the files.
}

// OfferLists takes the body at one of the ListURLs, PEM or DER, or the error of fetching it. That must match
// fs.ErrNotExist if the server has nothing there. Newer lists are in force when it returns.
func (s *Source) OfferLists(url string, text []byte, err error) {
	s.loading.Lock()
	changed := s.options.lists.offer(url, text, err)
	s.loading.Unlock()

	if changed {
		_ = s.Reload() // Run reports what is wrong with the files.
	}
}

// RootsWithSystem returns the roots of this machine and those of the node. They are for the servers of revocation
// lists, which need little trust, because the lists are signed.
func (s *Source) RootsWithSystem() *x509.CertPool {
	pool, err := x509.SystemCertPool()
	if err != nil {
		pool = x509.NewCertPool()
	}

	for _, c := range s.current.Load().files.cas {
		pool.AddCert(c)
	}
	return pool
}

// SetRevocations replaces the replicated revocation list. The caller must not change r afterwards, and its version must
// be higher than the previous one. Earlier tickets need a full handshake.
func (s *Source) SetRevocations(r Revocations) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.revoked = &r
	next := *s.current.Load()
	s.nextGenerationLocked(&next)
	s.installLocked(&next)
	s.notifyLocked()
}

// nextGenerationLocked starts a new generation, in which no earlier ticket is valid. It replaces the node's own
// secrets. The cluster's secrets can stay, because ticketKeys derives other keys from them after such a change.
func (s *Source) nextGenerationLocked(snap *snapshot) {
	snap.generation++
	s.ownSecrets = []TicketSecret{NewTicketSecret()}
}

// installLocked completes a snapshot with the current revocations, issuers and TLS configs, and puts it into use.
func (s *Source) installLocked(snap *snapshot) {
	snap.revoked = s.revoked
	snap.issuers = s.issuers
	snap.roots = snap.rootsOf(snap.files.chain)
	snap.certStates = s.certStatesLocked(snap)

	secrets, newLeak := s.usableSecretsLocked(snap)
	keys := snap.ticketKeys(&s.options, secrets)
	for _, port := range []Port{ClientPort, PeerPort, WebPort, KafkaPort} {
		snap.configs[port] = s.newConfig(snap, port, keys)
	}

	s.current.Store(snap)
	if newLeak {
		s.distrustSessionsLocked()
	}

	leaf, _ := snap.files.firstToExpire(&s.options)
	s.status.NotAfter = leaf.NotAfter
	s.status.Generation = snap.generation
	s.options.Metrics.Expires(leaf.NotAfter, Lifetime(leaf), snap.files.nextUpdates())
}

// notifyLocked tells the watchers.
func (s *Source) notifyLocked() {
	for w := range s.watchers {
		tick.Wake(w)
	}
}

// Changed returns a channel that gets a signal when certificates, roots, revocation lists or revocations have changed.
// The receiver should then recheck its live connections. cancel stops the signals.
func (s *Source) Changed() (changed <-chan struct{}, cancel func()) {
	w := make(chan struct{}, 1)
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.watchers == nil {
		s.watchers = map[chan struct{}]struct{}{}
	}

	s.watchers[w] = struct{}{}
	return w, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.watchers, w)
	}
}

// Status returns the current state.
func (s *Source) Status() Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.status
}

// Self is the node's own identity.
func (s *Source) Self() ID { return s.current.Load().self }
