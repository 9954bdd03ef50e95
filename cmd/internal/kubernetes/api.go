package kubernetes

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"time"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/oidc"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

var errNotFound = errors.New("not found")

// api calls the core API of Kubernetes in one namespace, as the pod's service account.
type api struct {
	server, namespace, token string
	http                     *http.Client
}

// in returns an api for another namespace than the pod's.
func (a api) in(namespace string) *api {
	a.namespace = namespace
	return &a
}

func openAPI(env func(string) string) (*api, error) {
	token, tokenErr := safefile.ReadFile(filepath.Join(oidc.AccountDir, "token"))
	namespace, namespaceErr := safefile.ReadFile(filepath.Join(oidc.AccountDir, "namespace"))
	roots, err := identity.ReadCertificates(filepath.Join(oidc.AccountDir, "ca.crt"))
	if err = cmp.Or(tokenErr, namespaceErr, err); err != nil {
		return nil, cli.UsageError("this command runs only in a pod with a service account: %w", err)
	}
	server := net.JoinHostPort(env("KUBERNETES_SERVICE_HOST"), env("KUBERNETES_SERVICE_PORT"))
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: identity.CertPool(roots...)}}
	return &api{server: server, namespace: string(namespace), token: string(token),
		http: &http.Client{Transport: transport, Timeout: 30 * time.Second}}, nil
}

// object is a Secret, whose entries are bytes, or a ConfigMap, whose entries are text.
type object[Entry []byte | string] struct {
	APIVersion string           `json:"apiVersion"`
	Kind       string           `json:"kind"`
	Metadata   map[string]any   `json:"metadata"`
	Immutable  bool             `json:"immutable,omitempty"`
	Data       map[string]Entry `json:"data"`
}

// call sends one request to the API server, and returns the body of its answer. A request's body is always a
// server-side apply. Status 404 returns errNotFound.
func (a *api) call(ctx context.Context, method, path string, body []byte) ([]byte, error) {
	address := fmt.Sprintf("https://%s/api/v1/namespaces/%s/%s", a.server, a.namespace, path)
	request, err := http.NewRequestWithContext(ctx, method, address, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}

	request.Header.Set("Authorization", "Bearer "+a.token)
	if body != nil {
		request.Header.Set("Content-Type", "application/apply-patch+yaml") // JSON is valid YAML
	}

	response, err := a.http.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()

	answer, err := io.ReadAll(response.Body)
	switch {
	case response.StatusCode == http.StatusNotFound:
		err = errNotFound
	case response.StatusCode >= 300:
		var status struct{ Message string }
		_ = json.Unmarshal(answer, &status) // A proxy's answer may be no JSON. The status line must do then.
		err = fmt.Errorf("%s: %s", response.Status, status.Message)
	}

	if err != nil {
		return nil, fmt.Errorf("%s %s: %w", method, path, err)
	}
	return answer, nil
}

// secret returns the files of a Secret, or errNotFound.
func (a *api) secret(ctx context.Context, name string) (map[string][]byte, error) {
	answer, err := a.call(ctx, http.MethodGet, "secrets/"+name, nil)
	if err != nil {
		return nil, err
	}

	var secret object[[]byte]
	if err := json.Unmarshal(answer, &secret); err != nil {
		return nil, fmt.Errorf("read the secret %s: %w", name, err)
	}
	return secret.Data, nil
}

func (a *api) putSecret(ctx context.Context, name string, files map[string][]byte, immutable bool) error {
	return a.apply(ctx, "secrets/"+name, object[[]byte]{APIVersion: "v1", Kind: "Secret",
		Metadata: map[string]any{"name": name}, Immutable: immutable, Data: files})
}

func (a *api) putConfigMap(ctx context.Context, name string, files map[string]string) error {
	return a.apply(ctx, "configmaps/"+name, object[string]{APIVersion: "v1", Kind: "ConfigMap",
		Metadata: map[string]any{"name": name}, Data: files})
}

// apply creates or replaces an object by server-side apply. A Kubernetes role can limit that request to certain names,
// which it cannot do for a POST.
func (a *api) apply(ctx context.Context, path string, content any) error {
	body, err := json.Marshal(content)
	if err == nil {
		_, err = a.call(ctx, http.MethodPatch, path+"?fieldManager=waxwing&force=true", body)
	}
	return err
}
