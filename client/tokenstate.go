package client

import (
	"bytes"
	"crypto/x509"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/renew"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

// tokenStatesMax limits the certificates that a process keeps for later clients. Beyond it, the least recently used
// one is dropped.
const tokenStatesMax = 64

// tokenStateID says which clients may share a certificate and the roots that came with it: those that read the same
// token, and trust the same brokers.
type tokenStateID struct {
	tokenFile, caFile, caPEM         string
	servers, serverName, trustDomain string
	verifiesIssuer                   bool
}

// tokenState is what the clients with one tokenStateID have in common.
type tokenState struct {
	id      tokenStateID
	held    atomic.Pointer[tokenCertificate] // nil before the first exchange
	failure atomic.Pointer[error]            // of the latest exchange that has failed

	// turn is the lock, with capacity 1. It is held while the brokers are asked, so a client must be able to stop waiting.
	turn chan struct{}

	// Guarded by turn.
	tokenFile, caFile inputFile
	caPEM             []byte    // what the CA file had when it was last read
	checked           time.Time // of the latest exchange or check
	rootsWarning      error     // of the latest check
}

// tokenCertificate is the result of an exchange.
type tokenCertificate struct {
	credentials *identity.Credentials
	leaf        *x509.Certificate
	token       []byte
	received    time.Time
	refused     atomic.Bool // a new client could not connect with it
}

func (c *tokenCertificate) due() renew.Due {
	if c.refused.Load() {
		return renew.Due{Invalid: true}
	}
	return renew.DueByAge(c.leaf, c.received)
}

// reloadRootsLocked reads CAPEM or CAFile. New content also replaces the roots that came with the certificate, so the
// platform has the last word.
func (s *tokenState) reloadRootsLocked(o *Options) ([]*x509.Certificate, error) {
	text, name := o.CAPEM, "CAPEM"
	if len(text) == 0 {
		var err error
		text, err = s.caFile.read(o.CAFile, safefile.FileBytesMax)
		if err != nil {
			return nil, fmt.Errorf("%w: read the CA file: %w", ErrOptions, err)
		}
		name = o.CAFile
	}

	roots, err := identity.ParseCertificates(name, text)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrOptions, err)
	}

	if !bytes.Equal(text, s.caPEM) {
		s.caPEM = bytes.Clone(text) // The caller still owns CAPEM.
		s.setRootsLocked(s.caPEM)
	}
	return roots, nil
}

// forgetRetiredLocked stops trusting the retired roots that came with the certificate. Those of the CA file stay.
func (s *tokenState) forgetRetiredLocked(retired []byte) {
	if len(retired) == 0 {
		return
	}

	// The text was parsed for the check, so the only possible error is that no root remains.
	remaining, _ := identity.ParseCertificates("", renew.WithRoots(s.held.Load().credentials.CAPEM, nil, retired))
	s.setRootsLocked(renew.WithRoots(s.caPEM, remaining, nil))
}

func (s *tokenState) setRootsLocked(rootsPEM []byte) {
	old := s.held.Load()
	if old == nil {
		return
	}

	credentials := *old.credentials
	credentials.CAPEM = rootsPEM
	next := &tokenCertificate{credentials: &credentials, leaf: old.leaf, token: old.token, received: old.received}
	next.refused.Store(old.refused.Load())
	s.held.Store(next)
}

// tokenStore keeps certificates beyond the life of a client, in memory only.
type tokenStore struct {
	mu     sync.Mutex
	recent []*tokenState // Guarded by mu. The most recently opened is last.
}

// processTokens belongs to the package, because clients that know nothing of each other share it.
var processTokens tokenStore

// open returns the state for some options. If the store drops it later, its clients can still use it.
func (t *tokenStore) open(o *Options) *tokenState {
	id := tokenStateID{tokenFile: filepath.Clean(o.TokenFile), caFile: filepath.Clean(o.CAFile), caPEM: string(o.CAPEM),
		servers: strings.Join(slices.Sorted(slices.Values(o.Servers)), " "), serverName: o.ServerName,
		trustDomain: o.TrustDomain, verifiesIssuer: o.VerifyIssuer != nil}

	t.mu.Lock()
	defer t.mu.Unlock()

	state := &tokenState{id: id, turn: make(chan struct{}, 1)}
	if i := slices.IndexFunc(t.recent, func(other *tokenState) bool { return other.id == id }); i >= 0 {
		state = t.recent[i]
		t.recent = slices.Delete(t.recent, i, i+1)
	}

	if len(t.recent) == tokenStatesMax {
		t.recent = slices.Delete(t.recent, 0, 1)
	}
	t.recent = append(t.recent, state)
	return state
}
