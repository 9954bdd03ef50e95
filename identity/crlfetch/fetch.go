package crlfetch

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
)

// Together, these two let a revocation arrive within a minute.
const (
	interval = 30 * time.Second // between two requests for one URL
	timeout  = 25 * time.Second // for one request with its body
)

const (
	// URLsMax is how many URLs a node can have. It asks all of them at once.
	URLsMax = 32

	bytesMax       = 8 << 20 // of one answer, as for the file tls.crl
	headerBytesMax = 64 << 10
)

// CheckURL returns an error if lists cannot be fetched from a URL. The error does not repeat the URL.
func CheckURL(text string) error {
	u, err := url.Parse(text)
	switch {
	case err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https":
		return errors.New("it must be a URL that begins with http:// or https://")
	case u.User != nil:
		return errors.New("it must have no user or password, because the log and the status show it")
	}
	return nil
}

// Run fetches the URLs of a source at once, and then twice a minute, until ctx ends. The source reports the failures.
//
// It closes ready once each URL has delivered a list, in this run or an earlier one. Before that, the node would accept
// certificates that the CA has revoked.
func Run(ctx context.Context, source *identity.Source, ready chan<- struct{}) {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()

	markReady := sync.OnceFunc(func() { close(ready) })
	checkReady := func() {
		if len(source.UnfetchedListURLs()) == 0 {
			markReady()
		}
	}

	checkReady()
	for {
		fetchAll(ctx, source)
		checkReady()

		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
	}
}

// fetchAll asks all URLs at once, so that one that hangs delays no other.
func fetchAll(ctx context.Context, source *identity.Source) {
	urls := source.ListURLs()
	if len(urls) == 0 {
		return
	}

	// The roots may change, so each round has a client of its own.
	client := &http.Client{Timeout: timeout, Transport: &http.Transport{
		Proxy:                  http.ProxyFromEnvironment,
		TLSClientConfig:        &tls.Config{RootCAs: source.RootsWithSystem()},
		DisableKeepAlives:      true,
		MaxResponseHeaderBytes: headerBytesMax,
	}}

	// A redirect would let the server choose where the node sends requests, such as to a host behind the firewall.
	client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }

	var requests sync.WaitGroup
	defer requests.Wait()

	for _, address := range urls {
		requests.Go(func() {
			text, err := fetch(ctx, client, address)
			if ctx.Err() == nil {
				source.OfferLists(address, text, err)
			}
		})
	}
}

// fetch returns the body at a URL. The error matches fs.ErrNotExist if the server says that there is none.
func fetch(ctx context.Context, client *http.Client, address string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}
	request.Header.Set("Cache-Control", "no-cache") // A proxy could otherwise answer with its copy for days.

	answer, err := client.Do(request)
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()

	switch answer.StatusCode {
	case http.StatusOK:
	case http.StatusNotFound, http.StatusGone, http.StatusNoContent:
		return nil, fmt.Errorf("%s: %w (status %d); correct tls.crl_urls", address, fs.ErrNotExist, answer.StatusCode)
	case http.StatusMovedPermanently, http.StatusFound, http.StatusSeeOther, http.StatusTemporaryRedirect,
		http.StatusPermanentRedirect:
		return nil, fmt.Errorf("%s: the node follows no redirect (status %d); put the final URL into tls.crl_urls",
			address, answer.StatusCode)
	default:
		return nil, fmt.Errorf("%s: the server responded with status %d; check that server, and the URL in tls.crl_urls",
			address, answer.StatusCode)
	}

	text, err := io.ReadAll(io.LimitReader(answer.Body, bytesMax+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("%s: %w", address, err)
	case len(text) > bytesMax:
		return nil, fmt.Errorf(
			"%s: the response has more than %d bytes; let the CA remove expired certificates from its list", address, bytesMax)
	}
	return text, nil
}
