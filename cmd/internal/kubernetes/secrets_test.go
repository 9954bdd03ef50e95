package kubernetes

import (
	"bytes"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// secretStore answers like the API server. test/kubernetes uses the real one, whose clock cannot be advanced.
type secretStore struct {
	secrets    map[string]object[[]byte]
	configMaps map[string]object[string] // by path
	refuse     string                    // a part of the paths that cannot be read or written
}

func (s *secretStore) RoundTrip(r *http.Request) (*http.Response, error) {
	w, name := httptest.NewRecorder(), path.Base(r.URL.Path)
	secret, exists := s.secrets[name]
	switch {
	case s.refuse != "" && strings.Contains(r.URL.Path, s.refuse):
		w.WriteHeader(http.StatusForbidden)
		_, err := w.WriteString(`{"message": "no role allows it"}`)
		return w.Result(), err
	case strings.Contains(r.URL.Path, "/configmaps/"):
		var configMap object[string]
		err := json.NewDecoder(r.Body).Decode(&configMap)
		s.configMaps[r.URL.Path] = configMap
		return w.Result(), err
	case r.Method == http.MethodPatch:
		secret = object[[]byte]{}
		if err := json.NewDecoder(r.Body).Decode(&secret); err != nil {
			return nil, err
		}
		s.secrets[name] = secret
	case !exists:
		w.WriteHeader(http.StatusNotFound)
	}

	err := json.NewEncoder(w).Encode(secret)
	return w.Result(), err
}

func newSecrets(t *testing.T) (*secretStore, secrets) {
	store := &secretStore{secrets: map[string]object[[]byte]{}, configMaps: map[string]object[string]{}}
	kube := &api{server: "api", namespace: "brokers", http: &http.Client{Transport: store}}
	return store, secrets{api: kube, prefix: "mq", create: true, hosts: ca.Hosts{"*.mq.test"}, infof: t.Logf}
}

func TestANamespaceThatRefusesTheRootsHoldsUpNothingElse(t *testing.T) {
	suite.Need(t, suite.Check)
	store, s := newSecrets(t)
	s.namespaces = []string{"hostile", "shop"}
	store.refuse = "/hostile/"

	err := s.update(t.Context(), "example.org", []string{"admin"})
	if !errors.Is(err, errRootsNotCopied) || !strings.Contains(err.Error(), "namespace hostile") {
		t.Fatalf("the error is %v; want one that names the namespace", err)
	}

	want := string(store.secrets["mq-client-admin"].Data["ca.crt"])
	got := store.configMaps["/api/v1/namespaces/shop/configmaps/mq.brokers-roots"].Data["ca.crt"]
	if want == "" || got != want {
		t.Errorf("the namespace shop has the roots %q, and the admin has %q", got, want)
	}
}

func TestSecretsAreCreatedOnceAndRenewed(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		store, s := newSecrets(t)
		update := func(step string, wantChanged ...string) {
			t.Helper()
			before := maps.Clone(store.secrets)
			if err := s.update(t.Context(), "example.org", []string{"admin"}); err != nil {
				t.Fatalf("%s: %v", step, err)
			}
			for name, secret := range store.secrets {
				changed := !maps.EqualFunc(secret.Data, before[name].Data, bytes.Equal)
				if changed != strings.Contains(strings.Join(wantChanged, " "), name) {
					t.Fatalf("%s: %s changed: %v; want changes of %v", step, name, changed, wantChanged)
				}
			}
		}
		store.refuse = "mq-issuer"
		err := s.update(t.Context(), "example.org", nil)
		if err == nil || !strings.Contains(err.Error(), "no role allows it") || len(store.secrets) > 0 {
			t.Fatalf("an unreadable CA must not be replaced: %v, %d secrets", err, len(store.secrets))
		}
		store.refuse = ""
		update("install", "mq-root", "mq-issuer", "mq-client-admin")
		if store.secrets["mq-issuer"].Data[ca.RootKeyFile] != nil || store.secrets["mq-root"].Data[ca.RootKeyFile] == nil {
			t.Fatal("the root's key must be in mq-root, and only there")
		}
		delete(store.secrets, "mq-issuer")
		update("interrupted install", "mq-issuer")

		delete(store.secrets, "mq-root")
		time.Sleep(19 * 24 * time.Hour)
		update("root taken away, certificate not due")
		time.Sleep(2 * 24 * time.Hour)
		update("certificate due", "mq-client-admin")

		if err := s.update(t.Context(), "example.com", nil); err == nil || !strings.Contains(err.Error(), "trustDomain") {
			t.Fatalf("another trust domain: %v", err)
		}
		wider := s
		wider.hosts = ca.Hosts{"*.mq.test", "bank.example"}
		err = wider.update(t.Context(), "example.org", nil)
		if err == nil || !strings.Contains(err.Error(), "bank.example") {
			t.Fatalf("a host that the CA was not created for: %v", err)
		}
		delete(store.secrets, "mq-issuer")
		s.create = false
		if err := s.update(t.Context(), "example.org", nil); err == nil || len(store.secrets) != 1 {
			t.Fatalf("an upgrade must not replace a lost CA: %v, %d secrets", err, len(store.secrets))
		}
		s.create = true
		update("new CA", "mq-root", "mq-issuer", "mq-client-admin")
	})
}
