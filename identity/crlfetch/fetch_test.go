package crlfetch

import (
	"errors"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/identity/identitytest"
)

func TestFetchTellsAMissingListFromAnOutage(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/list":
			w.Write([]byte("list"))
		case "/sealed":
			w.WriteHeader(http.StatusServiceUnavailable)
		case "/endless":
			for err := error(nil); err == nil; {
				_, err = w.Write(make([]byte, 1<<20))
			}
		default:
			http.NotFound(w, r)
		}
	}))
	defer server.Close()

	if text, err := fetch(t.Context(), server.Client(), server.URL+"/list"); string(text) != "list" || err != nil {
		t.Errorf("got %q and %v, want the list", text, err)
	}

	for path, want := range map[string]string{"/sealed": "503", "/endless": "more than", "/missing": "404"} {
		_, err := fetch(t.Context(), server.Client(), server.URL+path)
		if err == nil || !strings.Contains(err.Error(), want) || errors.Is(err, fs.ErrNotExist) != (path == "/missing") {
			t.Errorf("%s: got %v, want an error with %q", path, err, want)
		}
	}
}

func TestRedirectIsReportedAndNotFollowed(t *testing.T) {
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		t.Error("the node asked a URL that is not configured")
	}))
	defer other.Close()

	server := httptest.NewServer(http.RedirectHandler(other.URL, http.StatusFound))
	defer server.Close()

	source := identitytest.New(t).Source("n1")
	source.SetListURLs([]string{server.URL})
	fetchAll(t.Context(), source)

	if got := strings.Join(source.ListProblems(), "\n"); !strings.Contains(got, "follows no redirect") {
		t.Errorf("the problems are %q, want the redirect", got)
	}
}

func TestCheckURL(t *testing.T) {
	for text, valid := range map[string]bool{"http://ca/crl": true, "https://ca:8200/v1/pki/crl": true,
		"/etc/crl.pem": false, "ldap://ca/cn=x": false, "https://me:secret@ca/crl": false, "http://": false} {
		if err := CheckURL(text); (err == nil) != valid {
			t.Errorf("%s: got %v", text, err)
		}
	}
}
