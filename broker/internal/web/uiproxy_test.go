package web_test

import (
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"testing"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/uiproxy"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/pagetest"
)

// The response to a form can begin while the proxy is still sending the form.
func TestProxyCutsNoResponseOff(t *testing.T) {
	s := pagetest.New(t, brokertest.Options{})
	s.Publish("orders.eu", pagetest.Orders(1)...)
	p := s.Proxy("ops", "127.0.0.1:1")
	read := func(response *http.Response, err error) string {
		if err != nil {
			t.Error(err)
			return ""
		}
		defer response.Body.Close()

		page, err := io.ReadAll(response.Body)
		if err != nil || !strings.HasSuffix(strings.TrimSpace(string(page)), "</html>") {
			t.Errorf("%s, %d bytes: %v", response.Status, len(page), err)
		}
		return string(page)
	}

	form := url.Values{"version": {"1"}, "document": {pagetest.Policy + strings.Repeat("# comment\n", 1000)}}
	var browsers sync.WaitGroup
	for range 8 {
		browsers.Go(func() {
			for range 25 {
				read(http.PostForm(p.URL()+"draft", form))
			}
		})
	}
	browsers.Wait()

	if page := read(http.Get(p.URL() + "topic?name=orders.eu")); !strings.Contains(page, s.Nodes["n1"].HTTPSAddr()) {
		t.Error("the command to copy does not name the broker that is up")
	}
}

func TestProxy(t *testing.T) {
	s := pagetest.New(t, brokertest.Options{})
	p := s.Proxy("billing", "127.0.0.1:1") // the first broker is down
	u, _ := url.Parse(p.URL())
	origin := "http://" + u.Host
	for _, c := range []struct {
		name, url, header, value string
		allowed                  bool
	}{
		{"secret", p.URL(), "Sec-Fetch-Site", "none", true},
		{"without the slash", strings.TrimSuffix(p.URL(), "/"), "", "", true},
		{"own origin", p.URL() + "topics", "Origin", origin, true},
		{"no secret", origin + "/", "", "", false},
		{"empty secret", origin + "//topics", "", "", false},
		{"part of the secret", origin + u.Path[:10] + "/", "", "", false},
		{"DNS rebinding", p.URL(), "Host", "evil.example:" + u.Port(), false},
		{"other site", p.URL(), "Sec-Fetch-Site", "cross-site", false},
		{"other port", p.URL(), "Sec-Fetch-Site", "same-site", false},
		{"other port, old browser", p.URL(), "Origin", "http://127.0.0.1:8080", false},
		{"sandbox", p.URL(), "Origin", "null", false},
		{"one-time address", p.OneTimeURL(), "", "", true},
		{"one-time address again", p.OneTimeURL(), "", "", false},
	} {
		r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, c.url, nil)
		r.Header.Set("Sec-Fetch-Dest", "document") // a link, which the broker itself would accept
		if c.header == "Host" {
			r.Host = c.value
		} else if c.header != "" {
			r.Header.Set(c.header, c.value)
		}
		answer, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(answer.Body)
		answer.Body.Close()
		if strings.Contains(string(body), "client/billing") != c.allowed || strings.Contains(string(body), u.Path) {
			t.Errorf("%s: %s %.100q", c.name, answer.Status, body)
		}
	}

	entry := admin.Revocation{Identity: "spiffe://test.example/client/shop"}
	if _, err := admin.New(s.Ops).Revocations().Add(t.Context(), entry, admin.RevokeOptions{}); err != nil {
		t.Fatal(err)
	}
	_, err := uiproxy.Open(t.Context(), uiproxy.Options{Brokers: []string{s.Nodes["n1"].HTTPSAddr()},
		Identity: s.Identity("shop")})
	if !errors.Is(err, uiproxy.ErrRefused) {
		t.Errorf("a revoked identity gets %v", err)
	}
}
