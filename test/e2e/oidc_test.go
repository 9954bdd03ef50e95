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

	"go.yaml.in/yaml/v4"

	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/test/harness/oidctest"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const oidcPage = "docs/operations/oidc.md"

// siteAdmin are the flags of the admin of a tokenSite.
const siteAdmin = " --cert admin/admin.crt --key admin/admin.key --ca roots.crt"

// tokenSite is an issuing node with one of the page's rules, and a stand-in for the platform.
type tokenSite struct {
	*pageCommands
	key    oidctest.Key
	issuer *oidctest.Issuer
}

func startGitHubSite(t *testing.T) *tokenSite {
	return startTokenSite(t, "https://token.actions.githubusercontent.com")
}

// startTokenSite uses the page's policy for the platform with this URL.
func startTokenSite(t *testing.T, platform string) *tokenSite {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	s := &tokenSite{pageCommands: newPageCommands(t), key: oidctest.NewKey("platform")}
	issuer := oidctest.Start(t, listener, strings.Replace(listener.Addr().String(), "127.0.0.1", "localhost", 1), s.key)
	s.issuer = issuer

	// The node trusts the stand-in as it would the platform: by the CAs of its system.
	s.write("system.crt", string(issuer.RootsPEM))
	t.Setenv("SSL_CERT_FILE", s.path("system.crt"))

	s.write("policy.yaml", strings.NewReplacer(
		platform, issuer.URL,
		"bindings:\n", `auto_create: [{topics: deployments}]
bindings:
  - identity: spiffe://example.org/client/admin
    allow: [{verbs: [admin, observe]}, {verbs: [subscribe], topics: [">"]}]
`).Replace(blockWith(t, oidcPage, "issuer: "+platform).text))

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

func (s *tokenSite) token(audience, ref string) string {
	return s.key.Sign(oidctest.Claims{"iss": s.issuer.URL, "aud": audience,
		"exp": time.Now().Add(5 * time.Minute).Unix(), "repository_id": "123456789", "ref": ref, "run_id": "42"})
}

// want runs the program with arguments, and requires an exit code and a text in its output.
func (s *tokenSite) want(args string, code int, says string) {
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

	s.want("sub deployments --from earliest --stop-at-end"+siteAdmin, cmdtest.ExitOK, "c0ffee")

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

// TestAJobOfGitLabPublishes runs the page's job with the claims that GitLab documents, whose values are all strings.
func TestAJobOfGitLabPublishes(t *testing.T) {
	suite.Need(t, suite.Full)
	s := startTokenSite(t, "https://gitlab.com")

	var pipeline struct {
		Announce struct {
			IDTokens map[string]struct{ Aud string } `yaml:"id_tokens"`
			Script   []string
		}
	}
	if err := yaml.Unmarshal([]byte(blockWith(t, oidcPage, "id_tokens:").text), &pipeline); err != nil {
		t.Fatal(err)
	}

	job := pipeline.Announce
	tokenFor := func(refType, protected string) string {
		return s.key.Sign(oidctest.Claims{"iss": s.issuer.URL, "aud": job.IDTokens["MQ_ID_TOKEN"].Aud,
			"exp": time.Now().Add(5 * time.Minute).Unix(), "sub": "project_path:acme/shop:ref_type:" + refType + ":ref:main",
			"project_id": "20", "job_id": "302", "ref": "main", "ref_type": refType, "ref_protected": protected})
	}

	variables := "set -e; CI_COMMIT_SHA=c0ffee MQ_ID_TOKEN=" + tokenFor("branch", "true") + "\n"
	s.write("job.sh", variables+strings.ReplaceAll(strings.Join(job.Script, "\n"), "mq.example.org:7420",
		s.broker.Ready.Client))
	s.step("bash job.sh")
	s.want("sub deployments --from earliest --stop-at-end"+siteAdmin, cmdtest.ExitOK, "c0ffee")

	for _, c := range []struct{ refType, protected, want string }{
		{"tag", "false", `"ref_protected" is "false"`},
		{"tag", "true", `"ref_type" is "tag"`},
		{"branch", "false", `"ref_protected" is "false"`},
	} {
		s.write("token", tokenFor(c.refType, c.protected))
		s.want("cert enroll --dir new --ca roots.crt --token-file token", cmdtest.ExitDenied, c.want)
	}
}

func TestTheStatusWarnsOfANodeWithoutTheKeysOfAnIssuer(t *testing.T) {
	suite.Need(t, suite.Full)
	s := startGitHubSite(t)
	s.issuer.Override(oidctest.Down)
	if err := s.broker.Stop(t.Context()); err != nil {
		t.Fatal(err)
	}

	s.serve()
	s.want("cluster status --check"+siteAdmin, cmdtest.ExitOK,
		"warning: node n1: fetching the keys of the OIDC issuer "+s.issuer.URL+" fails, so its tokens cannot be exchanged")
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
