package kubernetes

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"time"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

// accountDir is where Kubernetes mounts the service account of a pod.
const accountDir = "/var/run/secrets/kubernetes.io/serviceaccount"

var errNotFound = errors.New("not found")

// api calls the core API of Kubernetes, in the namespace of the pod and as its service account.
type api struct {
	base, token string
	http        *http.Client
}

func openAPI(env func(string) string) (*api, error) {
	token, tokenErr := safefile.ReadFile(filepath.Join(accountDir, "token"))
	namespace, namespaceErr := safefile.ReadFile(filepath.Join(accountDir, "namespace"))
	roots, err := identity.ReadCertificates(filepath.Join(accountDir, "ca.crt"))
	if err = cmp.Or(tokenErr, namespaceErr, err); err != nil {
		return nil, cli.UsageError("this command runs only in a pod with a service account: %w", err)
	}
	server := net.JoinHostPort(env("KUBERNETES_SERVICE_HOST"), env("KUBERNETES_SERVICE_PORT"))
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: identity.CertPool(roots...)}}
	return &api{base: fmt.Sprintf("https://%s/api/v1/namespaces/%s/", server, namespace), token: string(token),
		http: &http.Client{Transport: transport, Timeout: 30 * time.Second}}, nil
}

// object is an answer or a request body. It has the fields that we need from two kinds: a Secret, and the Status that
// describes a failed request.
type object struct {
	APIVersion string            `json:"apiVersion"`
	Kind       string            `json:"kind"`
	Metadata   map[string]any    `json:"metadata"`
	Immutable  bool              `json:"immutable,omitempty"`
	Data       map[string][]byte `json:"data"`
	Message    string            `json:"message,omitempty"`
}

// call sends one request to the API server. A body is always a server-side apply. Status 404 returns errNotFound.
func (a *api) call(ctx context.Context, method, path string, body []byte) (answer object, err error) {
	request, err := http.NewRequestWithContext(ctx, method, a.base+path, bytes.NewReader(body))
	if err != nil {
		return answer, err
	}

	request.Header.Set("Authorization", "Bearer "+a.token)
	if body != nil {
		request.Header.Set("Content-Type", "application/apply-patch+yaml") // JSON is valid YAML
	}

	response, err := a.http.Do(request)
	if err != nil {
		return answer, err
	}
	defer response.Body.Close()

	// Decode first, because the body of a failure has its message. The status then outranks an error of decoding.
	err = json.NewDecoder(response.Body).Decode(&answer)
	switch {
	case response.StatusCode == http.StatusNotFound:
		err = errNotFound
	case response.StatusCode >= 300:
		err = fmt.Errorf("%s: %s", response.Status, answer.Message)
	}

	if err != nil {
		return answer, fmt.Errorf("%s %s: %w", method, path, err)
	}
	return answer, nil
}

// secret returns the files of a Secret, or errNotFound.
func (a *api) secret(ctx context.Context, name string) (map[string][]byte, error) {
	answer, err := a.call(ctx, http.MethodGet, "secrets/"+name, nil)
	return answer.Data, err
}

// putSecret creates or replaces a Secret by server-side apply. A Kubernetes role can limit that request to certain
// names, which it cannot do for a POST.
func (a *api) putSecret(ctx context.Context, name string, files map[string][]byte, immutable bool) error {
	body, err := json.Marshal(object{APIVersion: "v1", Kind: "Secret", Metadata: map[string]any{"name": name},
		Immutable: immutable, Data: files})
	if err == nil {
		_, err = a.call(ctx, http.MethodPatch, "secrets/"+name+"?fieldManager=waxwing&force=true", body)
	}
	return err
}
