// Package oidctest is a stand-in for a platform that signs tokens, such as GitHub Actions or Kubernetes. It writes JWTs
// and keys by itself, so that the tests do not compare the node's library with itself.
//
// This package is not part of the stable API, and may change in any release.
package oidctest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
)

// Claims is the payload of a token.
type Claims = map[string]any

// Key signs tokens with ES256.
type Key struct {
	ID      string
	private *ecdsa.PrivateKey
}

// NewKey makes a random key.
func NewKey(id string) Key {
	private, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	return Key{id, private}
}

// Encode returns a part of a JWT, or of a JWK.
func Encode(b []byte) string { return base64.RawURLEncoding.EncodeToString(b) }

// Sign returns a token with exactly these claims.
func (k Key) Sign(claims Claims) string {
	payload, _ := json.Marshal(claims)
	return k.SignText(fmt.Sprintf(`{"alg":"ES256","kid":%q}`, k.ID), string(payload))
}

// SignText returns a token with any header and payload.
func (k Key) SignText(header, payload string) string {
	signed := Encode([]byte(header)) + "." + Encode([]byte(payload))
	digest := sha256.Sum256([]byte(signed))
	r, s, _ := ecdsa.Sign(rand.Reader, k.private, digest[:])
	return signed + "." + Encode(slices.Concat(r.FillBytes(make([]byte, 32)), s.FillBytes(make([]byte, 32))))
}

// JWK returns the public key as JSON.
func (k Key) JWK() string {
	point, _ := k.private.PublicKey.Bytes()
	return fmt.Sprintf(`{"kty":"EC","crv":"P-256","kid":%q,"x":%q,"y":%q}`, k.ID, Encode(point[1:33]), Encode(point[33:]))
}

// KeySet returns a JWK set.
func KeySet(keys ...Key) string {
	var list []string
	for _, k := range keys {
		list = append(list, k.JWK())
	}
	return `{"keys":[` + strings.Join(list, ",") + `]}`
}

// Pod returns the claims that Kubernetes gives to a pod. They are valid for an hour.
func Pod(issuer, audience, namespace, account, pod string) Claims {
	return Claims{
		"iss": issuer, "aud": []string{audience}, "exp": time.Now().Add(time.Hour).Unix(),
		"sub": "system:serviceaccount:" + namespace + ":" + account,
		"kubernetes.io": Claims{
			"namespace": namespace, "serviceaccount": Claims{"name": account}, "pod": Claims{"name": pod},
		},
	}
}

// With returns a copy of claims with one changed. The value nil removes it.
func With(claims Claims, name string, value any) Claims {
	claims = maps.Clone(claims)
	claims[name] = value
	if value == nil {
		delete(claims, name)
	}
	return claims
}

// Issuer serves a discovery document and keys over HTTPS, and the keys also where an API server has them. It is safe
// for concurrent use.
type Issuer struct {
	URL      string
	RootsPEM []byte // verify its certificate

	mu       sync.Mutex
	keys     []Key
	override http.HandlerFunc
	requests []*http.Request
}

// Start serves at a listener until the test ends. host is the "host:port" by which nodes reach it.
func Start(t testing.TB, listener net.Listener, host string, keys ...Key) *Issuer {
	name, _, _ := net.SplitHostPort(host)
	pki := identitytest.New(t)
	certificate := pki.Must(ca.Request{Name: "issuer", Role: identity.RoleBroker, DNS: []string{name}})
	i := &Issuer{URL: "https://" + host, RootsPEM: pki.RootsPEM(), keys: keys}

	server := &http.Server{Handler: i, ErrorLog: log.New(io.Discard, "", 0)}
	config := &tls.Config{Certificates: []tls.Certificate{certificate.TLS()}}

	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(tls.NewListener(listener, config)) })
	t.Cleanup(func() {
		_ = server.Close()
		serving.Wait()
	})
	return i
}

// Publish replaces the keys.
func (i *Issuer) Publish(keys ...Key) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.keys = keys
}

// Override lets a handler answer all requests. nil ends that.
func (i *Issuer) Override(handler http.HandlerFunc) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.override = handler
}

// Down is a handler for an outage.
func Down(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) }

// Requests returns all requests so far.
func (i *Issuer) Requests() []*http.Request {
	i.mu.Lock()
	defer i.mu.Unlock()
	return slices.Clone(i.requests)
}

// ServeHTTP implements http.Handler.
func (i *Issuer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	i.mu.Lock()
	i.requests = append(i.requests, r)
	keys, override := i.keys, i.override
	i.mu.Unlock()

	switch {
	case override != nil:
		override(w, r)
	case r.URL.Path == "/.well-known/openid-configuration":
		fmt.Fprintf(w, `{"issuer":%q,"jwks_uri":%q}`, i.URL, i.URL+"/keys")
	case r.URL.Path == "/keys", r.URL.Path == "/openid/v1/jwks" && r.Header.Get("Authorization") != "":
		fmt.Fprint(w, KeySet(keys...))
	default:
		w.WriteHeader(http.StatusForbidden)
	}
}
