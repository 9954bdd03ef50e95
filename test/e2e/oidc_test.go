package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/test/harness/oidctest"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const oidcPage = "docs/operations/oidc.md"

// gitHubSite is an issuing node with the page's rule for GitHub Actions, and a stand-in for GitHub.
type gitHubSite struct {
	*pageCommands
	key    oidctest.Key
	issuer string
}

func startGitHubSite(t *testing.T) *gitHubSite {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	s := &gitHubSite{pageCommands: newPageCommands(t), key: oidctest.NewKey("github")}
	issuer := oidctest.Start(t, listener, strings.Replace(listener.Addr().String(), "127.0.0.1", "localhost", 1), s.key)
	s.issuer = issuer.URL

	// The node trusts the stand-in as it would GitHub: by the CAs of its system.
	s.write("system.crt", string(issuer.RootsPEM))
	t.Setenv("SSL_CERT_FILE", s.path("system.crt"))

	s.write("policy.yaml", strings.NewReplacer(
		"https://token.actions.githubusercontent.com", s.issuer,
		"bindings:\n", `auto_create: [{topics: deployments}]
bindings:
  - {identity: spiffe://example.org/client/admin, allow: [{verbs: [admin]}, {verbs: [subscribe], topics: [">"]}]}
`).Replace(blockWith(t, oidcPage, "repository_id:").text))

	s.write("waxwing.yaml", `node: {id: n1, data_dir: data}
trust_domain: example.org
tls: {cert: n1/n1.crt, key: n1/n1.key, ca: n1/roots.crt}
issuer: {file: issuer.pem, passphrase_file: passphrase}
policy: {file: policy.yaml}`)

	for line := range strings.Lines(`waxwing policy test policy.yaml
waxwing pki init pki --trust-domain example.org && cp pki/roots.crt .
waxwing cert issue n1 --pki pki --role broker --dns localhost -o n1
waxwing cert issue admin --pki pki -o admin
waxwing pki export pki issuer.pem --passphrase-file passphrase
waxwing serve -c waxwing.yaml`) {
		s.step(line)
	}
	return s
}

func (s *gitHubSite) token(audience, ref string) string {
	return s.key.Sign(oidctest.Claims{"iss": s.issuer, "aud": audience, "exp": time.Now().Add(5 * time.Minute).Unix(),
		"repository_id": "123456789", "ref": ref, "run_id": "42"})
}

// want runs the program with arguments, and requires an exit code and a text in its output.
func (s *gitHubSite) want(args string, code int, says string) {
	s.t.Helper()
	out, got := s.run(append(strings.Fields(args), "--server", s.broker.Ready.Client)...)
	if got != code || !strings.Contains(out, says) || strings.Contains(out, "eyJ") {
		s.t.Errorf("%.200s: exit code %d, want %d, %q and no token: %s", args, got, code, says, out)
	}
}

// TestAJobOfGitHubPublishes runs the page's steps for a job, and then makes mistakes.
func TestAJobOfGitHubPublishes(t *testing.T) {
	suite.Need(t, suite.Full)
	s := startGitHubSite(t)

	runner := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = json.NewEncoder(w).Encode(map[string]string{"value": s.token(r.FormValue("audience"), "refs/heads/main")})
	}))
	defer runner.Close()

	variables := fmt.Sprintf("set -e; RUNNER_TEMP=. GITHUB_SHA=c0ffee ACTIONS_ID_TOKEN_REQUEST_URL='%s/?v=2'\n",
		runner.URL)
	steps := blockWith(t, oidcPage, "ACTIONS_ID_TOKEN").text
	s.step(variables + strings.ReplaceAll(steps, "mq.example.org:7420", "localhost:7420"))

	const asAdmin = " --cert admin/admin.crt --key admin/admin.key --ca roots.crt"
	s.want("sub deployments --from earliest --stop-at-end"+asAdmin, cmdtest.ExitOK, "c0ffee")

	s.write("branch", s.token("mq.example.org", "refs/heads/try"))
	s.write("answer.json", `{"value": "`+s.token("mq.example.org", "refs/heads/main")+`"}`)
	const enroll = "cert enroll --dir new --ca roots.crt --token-file "

	s.want(enroll+"branch", cmdtest.ExitDenied, `"ref" is "refs/heads/try"`)
	s.want(enroll+"answer.json", cmdtest.ExitUsage, "only a JWT")
	s.want(enroll+"admin/admin.key", cmdtest.ExitUsage, "only a JWT")
	s.want(enroll+string(s.read("branch")), cmdtest.ExitUsage, "not shown")
	s.want("cert enroll --dir new --token "+string(s.read("branch")), cmdtest.ExitUsage, "--token-file")
	s.want(enroll+"token --token x", cmdtest.ExitUsage, "excludes --token")
	s.want("cert enroll --dir new --token-file token", cmdtest.ExitUsage, "--ca")
	s.want("cert enroll --dir new --token-file token --ca system.crt", cmdtest.ExitConnect, "")
	s.step("mkdir other && cp system.crt other/roots.crt")
	s.want("cert enroll --dir other --token-file token --ca roots.crt", cmdtest.ExitUsage, "other roots")
	s.want("cert enroll --dir other --if-missing --token-file token --ca roots.crt", cmdtest.ExitUsage, "other roots")
	s.want("cert agent other/tls.crt --token-file token --ca roots.crt", cmdtest.ExitUsage, "other roots")
	s.step("cmp system.crt other/roots.crt")
	s.want("cert renew waxwing/tls.crt", cmdtest.ExitDenied, "--token-file")
	s.want("cert agent admin/admin.crt --token-file token --ca roots.crt", cmdtest.ExitUsage, "name another file")
	s.want("cert agent new/tls.crt --token-file ./missing --ca roots.crt", cmdtest.ExitUsage, "no such file")
	s.want("cert agent new/tls.crt --token-file token --ca roots.crt --pem new/tls.key", cmdtest.ExitUsage, "--pem")
}

// TestTheAgentWaitsForAGoodTokenAndReplacesARevokedCertificate also shows that the agent reads its files anew.
func TestTheAgentWaitsForAGoodTokenAndReplacesARevokedCertificate(t *testing.T) {
	suite.Need(t, suite.Full)
	s := startGitHubSite(t)
	s.write("token", s.token("another", "refs/heads/main"))

	log, err := os.Create(s.path("agent.log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()

	agent := s.command(s.program, "cert", "agent", "certs/tls.crt", "--token-file", "token", "--ca", "roots.crt",
		"--server", s.broker.Ready.Client, "--check-interval", "1s", "--pem", "certs/tls.pem", "--exec", "echo >>changes")
	agent.Stderr = log
	if err := agent.Start(); err != nil {
		t.Fatal(err)
	}

	await := func(file, text string) {
		t.Helper()
		poll.Until(t, fmt.Sprintf("%q in %s", text, file), 50*time.Millisecond, poll.Timeout, poll.True(func() bool {
			content, _ := os.ReadFile(s.path(file))
			return strings.Contains(string(content), text)
		}))
	}

	await("agent.log", `"aud" is "another"`)
	s.write("next", s.token("mq.example.org", "refs/heads/main"))
	s.step("mv next token")
	await("changes", "\n")
	s.step("WAXWING_CONFIG_DIR=certs waxwing pub deployments 1")

	s.step("waxwing cert revoke certs/tls.crt --cert admin/admin.crt --key admin/admin.key --ca roots.crt")
	await("changes", "\n\n")
	s.step("WAXWING_CONFIG_DIR=certs waxwing pub deployments 2")

	s.step("cat system.crt roots.crt >next && mv next roots.crt")
	await("changes", "\n\n\n")
	if !bytes.Equal(s.read("certs/roots.crt"), s.read("roots.crt")) {
		t.Error("the agent's roots are no copy of the CA file")
	}
	if !bytes.Contains(s.read("certs/tls.pem"), s.read("certs/tls.key")) {
		t.Error("the file of --pem lacks the present key")
	}

	_ = agent.Process.Signal(syscall.SIGTERM)
	if err := agent.Wait(); err != nil {
		t.Errorf("after SIGTERM the agent has ended with %v: %s", err, s.read("agent.log"))
	}
}
