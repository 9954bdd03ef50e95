package oidc_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/identity/oidc"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/memnet"
	"github.com/waxwing-mq/waxwing/test/harness/oidctest"
)

// site is a running keyring with two servers: a public issuer, and the API server of the node's Kubernetes.
type site struct {
	t           *testing.T
	ring        *oidc.Keyring
	public, api *oidctest.Issuer
	account     string
	log         bytes.Buffer // read it after synctest.Wait
}

const advertised = "https://unreachable.example"

func withSite(t *testing.T, test func(*site)) {
	synctest.Test(t, func(t *testing.T) {
		var network memnet.Network
		start := func(host string) *oidctest.Issuer {
			listener, err := network.Listen(host)
			if err != nil {
				t.Fatal(err)
			}
			return oidctest.Start(t, listener, host, oidctest.NewKey("first"))
		}

		s := &site{t: t, public: start("public:443"), api: start("api:6443"), account: t.TempDir()}
		s.write("ca.crt", string(s.api.RootsPEM))
		s.newOwnToken()

		s.ring = oidc.NewKeyring(oidc.Environment{Dial: network.DialContext, RootsPEM: s.public.RootsPEM,
			AccountDir: s.account, APIServer: "api:6443"}, slog.New(slog.NewTextHandler(&s.log, nil)), nil)
		t.Cleanup(tick.Start(t.Context(), s.ring.Run))

		s.ring.Follow([]string{s.public.URL, oidc.Kubernetes})
		synctest.Wait()
		test(s)
	})
}

func (s *site) write(name, text string) {
	if err := os.WriteFile(filepath.Join(s.account, name), []byte(text), 0o600); err != nil {
		s.t.Fatal(err)
	}
}

func (s *site) newOwnToken() string {
	token := oidctest.NewKey("own").Sign(oidctest.Pod(advertised, "api", "mq", "waxwing", "waxwing-0"))
	s.write("token", token)
	return token
}

// after lets time pass, and requires that the keyring then has these keys of an issuer.
func (s *site) after(d time.Duration, issuer string, want ...string) {
	s.t.Helper()
	time.Sleep(d)
	synctest.Wait()

	var got []string
	for _, key := range s.ring.Issuer(issuer).Keys {
		got = append(got, key.ID)
	}
	if !slices.Equal(got, want) {
		s.t.Fatalf("the keys of %s are %q, want %q", issuer, got, want)
	}
}

func TestWithdrawnKeysEndAndKnownOnesOutliveAnOutage(t *testing.T) {
	withSite(t, func(s *site) {
		url := s.public.URL
		s.after(0, url, "first")

		s.public.Publish(oidctest.NewKey("second"))
		s.after(oidc.RefreshInterval, url, "second")

		s.public.Override(oidctest.Down)
		s.public.Publish()
		s.ring.Follow([]string{url}) // A new policy does not make the node forget them either.
		s.after(time.Hour, url, "second")

		s.public.Override(nil)
		s.after(10*time.Second, url)
	})
}

func TestBadAnswersChangeNothing(t *testing.T) {
	const discovery = `{"issuer":%q,"jwks_uri":%q,"keys":[]}`

	for name, answer := range map[string]func(*site, http.ResponseWriter, *http.Request){
		"another issuer": func(s *site, w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, discovery, "https://other", s.public.URL)
		},
		"keys without TLS": func(s *site, w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, discovery, s.public.URL, "http://public:443")
		},
		"too large": func(s *site, w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, discovery+strings.Repeat(" ", 1<<20), s.public.URL, s.public.URL)
		},
		"a redirect": func(s *site, w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/moved" {
				http.Redirect(w, r, "/moved", http.StatusFound)
				return
			}
			fmt.Fprintf(w, discovery, s.public.URL, s.public.URL+"/moved")
		},
		"silence": func(_ *site, _ http.ResponseWriter, r *http.Request) { <-r.Context().Done() },
	} {
		t.Run(name, func(t *testing.T) {
			withSite(t, func(s *site) {
				s.public.Override(func(w http.ResponseWriter, r *http.Request) { answer(s, w, r) })
				s.after(oidc.RefreshInterval+time.Second, s.public.URL, "first")

				s.public.Override(nil)
				s.public.Publish(oidctest.NewKey("second"))
				s.after(20*time.Second, s.public.URL, "second")
			})
		})
	}
}

// wantLog requires that the log has a text so many times.
func (s *site) wantLog(text string, want int) {
	s.t.Helper()
	if got := strings.Count(s.log.String(), text); got != want {
		s.t.Errorf("the log has %q %d times, want %d:\n%s", text, got, want, &s.log)
	}
}

func TestTheLogSaysWhyKeysAreMissing(t *testing.T) {
	withSite(t, func(s *site) {
		url := s.public.URL
		serve := func(keys ...string) {
			s.public.Override(func(w http.ResponseWriter, _ *http.Request) {
				fmt.Fprintf(w, `{"issuer":%q,"jwks_uri":%[1]q,"keys":[%s]}`, url, strings.Join(keys, ","))
			})
		}

		// An outage is logged once, and again if its cause changes.
		s.public.Override(oidctest.Down)
		s.after(time.Hour, url, "first")
		s.public.Override(http.NotFound)
		s.after(time.Hour, url, "first")
		s.wantLog("status 503", 1)
		s.wantLog("status 404", 1)

		serve()
		s.after(time.Hour, url)
		s.wantLog("the set is empty", 1)

		serve(`{"kty":"oct","k":"c2VjcmV0"}`)
		s.after(time.Hour, url)
		s.wantLog("key 1 is a secret", 1)
		s.wantLog("level=WARN", 4)

		// Many issuers also publish keys for other purposes, so these are no reason to warn.
		good := oidctest.NewKey("second").JWK()
		serve(good)
		s.after(10*time.Second, url, "second")
		serve(good, `{"kty":"AKP"}`)
		s.after(time.Hour, url, "second")
		s.wantLog("key 2 is corrupt", 1)
		s.wantLog("level=WARN", 4)
	})
}

func TestTokensCannotCauseAFloodOfFetches(t *testing.T) {
	withSite(t, func(s *site) {
		s.public.Publish(oidctest.NewKey("second"))
		for range 590 {
			s.ring.Refresh(s.public.URL)
			s.ring.Refresh("https://api:6443")
			time.Sleep(100 * time.Millisecond)
		}
		s.after(0, s.public.URL, "second")

		// Each fetch has two requests.
		if public, api := len(s.public.Requests()), len(s.api.Requests()); public != 2*6 || api != 1 {
			t.Errorf("in 59 s, the issuer got %d requests and the API server %d; want 12 and 1", public, api)
		}
	})
}

func TestTheOwnTokenGoesOnlyToTheAPIServer(t *testing.T) {
	withSite(t, func(s *site) {
		if name := s.ring.Issuer(oidc.Kubernetes).Name; name != advertised {
			t.Errorf("the issuer is %q, want that of the node's token", name)
		}

		token := s.newOwnToken()
		s.api.Override(func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, s.public.URL+"/keys", http.StatusFound)
		})
		s.after(oidc.RefreshInterval, oidc.Kubernetes, "first")

		requests := s.api.Requests()
		if got := requests[len(requests)-1].Header.Get("Authorization"); got != "Bearer "+token {
			t.Errorf("the API server got %q, want the node's newest token", got)
		}
		for _, r := range s.public.Requests() {
			if r.Header.Get("Authorization") != "" {
				t.Errorf("the token went to %s", r.URL)
			}
		}
	})
}
