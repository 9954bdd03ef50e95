package oidc

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/publicroots"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

// Kubernetes stands for the issuer of the Kubernetes cluster in which a node runs, in place of a URL.
const Kubernetes = "kubernetes"

// AccountDir is where Kubernetes mounts the service account of a pod.
const AccountDir = "/var/run/secrets/kubernetes.io/serviceaccount"

// Limits of one fetch, which has up to two requests.
const (
	fetchTimeout   = 10 * time.Second
	answerBytesMax = 1 << 20
)

// Environment is how a node reaches issuers. The zero value uses the real network and the real pod; tests set fields.
type Environment struct {
	Dial       func(ctx context.Context, network, address string) (net.Conn, error)
	RootsPEM   []byte // verify the issuers that have a URL; default: the CAs of the system
	AccountDir string // has the files token and ca.crt; default: AccountDir
	APIServer  string // "host:port"; default: from the variables that Kubernetes sets

	// Node has the node's current roots, which also verify the issuers that have a URL. It may be nil.
	Node *identity.Source
}

// CheckURL returns an error unless an issuer's name is a URL at which discovery can begin.
func CheckURL(issuer string) error {
	u, err := url.Parse(issuer)
	if err != nil || u.Scheme != "https" || u.Host == "" || u.User != nil || strings.ContainsAny(issuer, "?#") {
		return errors.New("it must be a URL that begins with https://, without a user, a query or a fragment")
	}
	return nil
}

// fetch gets the keys of an issuer as a policy names it. Even with an error, the result has as much of the issuer's
// name as is known.
func (e *Environment) fetch(ctx context.Context, issuer string) (Issuer, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()

	if issuer == Kubernetes {
		return e.fetchFromAPIServer(ctx)
	}

	set, err := e.discover(ctx, issuer)
	return Issuer{Name: issuer, Keys: set.keys, unusable: set.unusable}, err
}

// discover gets the keys at the address that an issuer's discovery document names.
func (e *Environment) discover(ctx context.Context, issuer string) (keySet, error) {
	roots := publicroots.Pool()
	roots.AppendCertsFromPEM(e.RootsPEM)
	if e.Node != nil {
		for _, root := range e.Node.Roots() {
			roots.AddCert(root)
		}
	}

	transport := e.transport(&tls.Config{RootCAs: roots})
	transport.Proxy = http.ProxyFromEnvironment

	address := strings.TrimSuffix(issuer, "/") + "/.well-known/openid-configuration"
	text, err := get(ctx, transport, address, nil)
	if err != nil {
		return keySet{}, err
	}

	var document struct {
		Issuer string `json:"issuer"`
		Keys   string `json:"jwks_uri"`
	}
	switch {
	case json.Unmarshal(text, &document) != nil:
		return keySet{}, fmt.Errorf("%s is not a discovery document", address)
	case document.Issuer != issuer:
		return keySet{}, fmt.Errorf("%s names the issuer %.200q; the policy must have exactly that", address,
			document.Issuer)
	case !strings.HasPrefix(document.Keys, "https://"):
		return keySet{}, fmt.Errorf("%s has the jwks_uri %.200q, which does not begin with https://", address, document.Keys)
	}

	return getKeys(ctx, transport, document.Keys, nil)
}

// fetchFromAPIServer takes the issuer's name from the node's own token, and its keys from the API server. It reads the
// token anew, because Kubernetes replaces it every hour.
func (e *Environment) fetchFromAPIServer(ctx context.Context) (Issuer, error) {
	dir := cmp.Or(e.AccountDir, AccountDir)
	text, err := safefile.ReadFile(filepath.Join(dir, "token"))
	if err != nil {
		return Issuer{}, fmt.Errorf("this node has no token of a service account; in the Helm chart, set "+
			"certificates.namespaces: %w", err)
	}

	own, err := Parse(text)
	if err != nil {
		return Issuer{}, fmt.Errorf("read this node's own token: %w", err)
	}

	issuer := Issuer{Name: own.Issuer, APIAudiences: own.Audiences}
	roots, err := identity.ReadCertificates(filepath.Join(dir, "ca.crt"))
	if err != nil {
		return issuer, err
	}

	// The transport has no proxy, which would be one more place that the token could reach.
	transport := e.transport(&tls.Config{RootCAs: identity.CertPool(roots...)})
	server := cmp.Or(e.APIServer,
		net.JoinHostPort(os.Getenv("KUBERNETES_SERVICE_HOST"), os.Getenv("KUBERNETES_SERVICE_PORT")))
	header := http.Header{"Authorization": {"Bearer " + strings.TrimSpace(string(text))}}

	set, err := getKeys(ctx, transport, "https://"+server+"/openid/v1/jwks", header)
	issuer.Keys, issuer.unusable = set.keys, set.unusable
	return issuer, err
}

// transport returns a transport that keeps no connection, since minutes pass between two fetches.
func (e *Environment) transport(config *tls.Config) *http.Transport {
	return &http.Transport{DialContext: e.Dial, TLSClientConfig: config, DisableKeepAlives: true,
		MaxResponseHeaderBytes: 64 << 10}
}

// keySet is the result of ParseKeys.
type keySet struct {
	keys     []Key
	unusable error
}

// errNoKeys means that an issuer has answered with a key set that cannot verify any token. Unlike after other errors,
// its earlier keys are withdrawn.
var errNoKeys = errors.New("no usable key")

func getKeys(ctx context.Context, transport *http.Transport, address string, header http.Header) (keySet, error) {
	text, err := get(ctx, transport, address, header)
	if err != nil {
		return keySet{}, err
	}

	keys, unusable, err := ParseKeys(text)
	if err == nil && len(keys) == 0 {
		err = fmt.Errorf("%w: %w", errNoKeys, cmp.Or(unusable, errors.New("the set is empty")))
	}
	if err != nil {
		return keySet{}, fmt.Errorf("GET %.200s: %w", address, err)
	}
	return keySet{keys, unusable}, nil
}

// get returns the body of a successful answer. It does not use an http.Client, and so follows no redirect.
func get(ctx context.Context, transport *http.Transport, address string, header http.Header) (body []byte, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("GET %.200s: %w", address, err)
		}
	}()

	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}
	if header != nil {
		request.Header = header
	}

	response, err := transport.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()

	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("status %d %s", response.StatusCode, http.StatusText(response.StatusCode))
	}

	body, err = io.ReadAll(io.LimitReader(response.Body, answerBytesMax+1))
	if len(body) > answerBytesMax {
		return nil, errors.New("the response is larger than 1 MiB")
	}
	return body, err
}
