package oidc

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

const (
	// RefreshInterval is the longest time for which a withdrawn key keeps working, if its issuer can be reached.
	RefreshInterval = 5 * time.Minute

	// fetchPause is the shortest time between two fetches from one issuer, and the time until a failed one is repeated.
	fetchPause = 10 * time.Second

	// warningPause is the shortest time between two warnings about one outage.
	warningPause = time.Minute

	// problemBytesMax limits each of the Problems, because an issuer can choose parts of its text.
	problemBytesMax = 800
)

// Issuer is what a node knows of an issuer.
type Issuer struct {
	Name string // the claim "iss" of its tokens; for Kubernetes, it is empty until the node has read its own token
	Keys []Key

	// APIAudiences are the audiences of the tokens that Kubernetes gives to every pod, for its API server.
	APIAudiences []string

	unusable error // why some of the issuer's keys are not in Keys
}

// Keyring keeps the keys of issuers current. It names an issuer as a policy does: by its URL, or as Kubernetes. It is
// safe for concurrent use.
type Keyring struct {
	environment Environment
	logger      *slog.Logger
	fetches     *prometheus.CounterVec
	changed     chan struct{} // wakes Run after Follow

	mu      sync.Mutex
	entries map[string]*entry // Guarded by mu.
}

// entry is an issuer that the keyring follows.
type entry struct {
	wanted chan struct{} // asks for an early fetch
	known  Issuer        // Guarded by Keyring.mu.
	err    error         // Guarded by Keyring.mu. Why the latest fetch has failed.
}

var errNotFetched = errors.New("the issuer has not responded yet")

func newEntry(name string) *entry {
	e := &entry{wanted: make(chan struct{}, 1), err: errNotFetched}
	if name != Kubernetes {
		e.known.Name = name
	}
	return e
}

// NewKeyring returns a keyring without issuers. It fetches nothing until Run is called.
func NewKeyring(e Environment, logger *slog.Logger, registerer prometheus.Registerer) *Keyring {
	fetches := promauto.With(registerer).NewCounterVec(prometheus.CounterOpts{
		Name: "waxwing_oidc_key_fetches_total",
		Help: "On an issuing node, attempts to fetch an OIDC issuer's keys: ok or failed.",
	}, []string{"result"})

	// Both series are exported as 0 before the first fetch.
	fetches.WithLabelValues("ok")
	fetches.WithLabelValues("failed")

	return &Keyring{environment: e, logger: logger, fetches: fetches, changed: make(chan struct{}, 1)}
}

// Follow sets the issuers. Those that were followed before keep their keys, and all others are forgotten.
func (k *Keyring) Follow(issuers []string) {
	k.mu.Lock()
	defer k.mu.Unlock()

	next := map[string]*entry{}
	for _, name := range issuers {
		next[name] = k.entries[name]
		if next[name] == nil {
			next[name] = newEntry(name)
		}
	}

	k.entries = next
	tick.Wake(k.changed)
}

// Issuer returns what is known of an issuer now. It does not wait.
func (k *Keyring) Issuer(name string) Issuer {
	k.mu.Lock()
	defer k.mu.Unlock()

	if e := k.entries[name]; e != nil {
		return e.known
	}
	return Issuer{}
}

// Problems returns a sentence for the operator about each issuer whose current keys the node lacks. It does not wait.
func (k *Keyring) Problems() (problems []string) {
	k.mu.Lock()
	defer k.mu.Unlock()

	for name, e := range k.entries {
		if e.err == nil {
			continue
		}

		effect := "its tokens cannot be exchanged at this node"
		if len(e.known.Keys) > 0 {
			effect = "new keys are refused and withdrawn ones accepted"
		}
		problem := fmt.Sprintf("fetching the keys of the OIDC issuer %s fails, so %s: %v; see docs/operations/oidc.md#keys",
			name, effect, e.err)
		problems = append(problems, identity.Printable(problem, problemBytesMax))
	}

	slices.Sort(problems)
	return problems
}

// Refresh asks for an early fetch of an issuer's keys. It does not wait. An issuer that is not followed is ignored.
func (k *Keyring) Refresh(name string) {
	k.mu.Lock()
	defer k.mu.Unlock()

	if e := k.entries[name]; e != nil {
		tick.Wake(e.wanted)
	}
}

// Run fetches keys until ctx ends. Each issuer has its own loop, so one that hangs delays no other.
func (k *Keyring) Run(ctx context.Context) {
	loops := map[*entry]func(){} // the functions that stop them
	for {
		select {
		case <-k.changed:
		case <-ctx.Done():
			for _, stop := range loops {
				stop()
			}
			return
		}

		// Follow replaces the map, and never changes it.
		k.mu.Lock()
		entries := k.entries
		k.mu.Unlock()

		next := map[*entry]func(){}
		for name, e := range entries {
			next[e] = loops[e]
			if next[e] == nil {
				next[e] = tick.Start(ctx, func(ctx context.Context) { k.fetchLoop(ctx, name, e) })
			}
		}

		for e, stop := range loops {
			if next[e] == nil {
				stop()
			}
		}
		loops = next
	}
}

// fetchLoop keeps one entry current. It logs the first error of an outage, later ones that differ, and its end.
func (k *Keyring) fetchLoop(ctx context.Context, name string, e *entry) {
	var warned string // the last error in the log; empty after a success
	var warnedAt time.Time
	for {
		fetched, err := k.environment.fetch(ctx, name)
		if ctx.Err() != nil {
			return
		}

		changed := k.store(e, fetched, err)
		switch {
		case err == nil && (changed || warned != ""):
			k.logKeys(name, fetched)
			warned = ""

		// The text may differ each time, for example in a port, so it cannot be the only limit.
		case err != nil && (warned == "" || warned != err.Error() && time.Since(warnedAt) >= warningPause):
			k.logFailure(name, err)
			warned, warnedAt = err.Error(), time.Now()
		}

		if !tick.Pause(ctx, fetchPause) {
			return
		}
		if err != nil {
			continue
		}

		select {
		case <-e.wanted:
		case <-time.After(RefreshInterval - fetchPause):
		case <-ctx.Done():
			return
		}
	}
}

func (k *Keyring) logKeys(name string, fetched Issuer) {
	attributes := []any{"issuer", name, "keys", len(fetched.Keys)}
	if fetched.unusable != nil {
		attributes = append(attributes, "ignored", fetched.unusable)
	}
	k.logger.Info("keys of an OIDC issuer fetched", attributes...)
}

func (k *Keyring) logFailure(name string, err error) {
	if errors.Is(err, errNoKeys) {
		k.logger.Warn("an OIDC issuer has no key that this node can use, so its tokens are refused; check the issuer's "+
			"keys", "issuer", name, "error", err)
		return
	}

	k.logger.Warn("the keys of an OIDC issuer were not fetched; any earlier ones stay in use; check that this node can "+
		"reach the issuer", "issuer", name, "error", err)
}

// store records the result of a fetch, and reports whether the keys have changed.
func (k *Keyring) store(e *entry, fetched Issuer, err error) (changed bool) {
	k.mu.Lock()
	defer k.mu.Unlock()

	e.err = err
	if err != nil {
		k.fetches.WithLabelValues("failed").Inc()

		// Even without keys, the name tells which tokens belong to this issuer.
		if len(e.known.Keys) == 0 || errors.Is(err, errNoKeys) {
			e.known = fetched
		}
		return false
	}

	k.fetches.WithLabelValues("ok").Inc()
	changed = !slices.EqualFunc(e.known.Keys, fetched.Keys, func(a, b Key) bool { return a.Thumbprint == b.Thumbprint })
	changed = changed || fmt.Sprint(e.known.unusable) != fmt.Sprint(fetched.unusable)
	e.known = fetched
	return changed
}
