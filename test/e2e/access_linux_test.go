package e2e

import (
	"bufio"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/broker/kafkaprobe"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/wallclock"
)

// companyCA defines the shell function "issue FILE SUBJECT [OPTION...]". The name of the issuing CA has all that
// programs print differently.
const companyCA = `set -e; umask 077
	new="-config /dev/null -x509 -utf8 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30"
	ca="-addext basicConstraints=critical,CA:TRUE -addext keyUsage=critical,keyCertSign"
	if [ ! -e company.crt ]; then
		openssl req $new $ca -subj "/CN=Company Root" -keyout company.key -out company.crt
		openssl req $new $ca -CA company.crt -CAkey company.key -keyout issuing.key -out issuing.crt \
			-subj "/DC=com/DC=example/O=Müller, Inc./OU=b/OU=a/CN=Issuing 1/emailAddress=ca@example.com"
	fi
	issue() {
		file=$1 subject=$2; shift 2
		openssl req $new -CA issuing.crt -CAkey issuing.key -subj "$subject" -keyout $file.key -out $file.crt \
			-addext keyUsage=digitalSignature -addext extendedKeyUsage=serverAuth,clientAuth "$@"
		cat issuing.crt >>$file.crt
	}
	`

// identityKind says which identity NAME has, and how NAME.crt is made.
type identityKind struct{ identity, issue string }

var identityKinds = []identityKind{
	{"spiffe://example.org/client/NAME", "waxwing cert issue NAME --pki pki"},
	{"spiffe://example.org/client/NAME", "issue NAME /O=x -addext subjectAltName=URI:spiffe://example.org/client/NAME"},
	{"dns:NAME.example.com", "issue NAME /O=x -addext subjectAltName=DNS:NAME.example.com"},
	{"cn:NAME", "issue NAME /CN=NAME"},
	{"email:NAME@example.com", "issue NAME /O=x -addext subjectAltName=email:NAME@example.com"},
}

var nodeKinds = []identityKind{
	{"spiffe://example.org/broker/NAME", "waxwing cert issue NAME --pki pki --role broker --dns localhost"},
	{"spiffe://example.org/broker/NAME",
		"issue NAME /O=x -addext subjectAltName=DNS:NAME.nodes.example.com"},
}

const (
	x509Of   = "openssl x509 -noout -in NAME.crt "
	bySerial = `waxwing revoke add --serial "$(` + x509Of + `-serial)" --issuer "$(` + x509Of + `-issuer `
)

var revocations = []string{
	"waxwing revoke add --identity IDENTITY",
	"waxwing revoke add --spki $(" + x509Of + "-pubkey | openssl pkey -pubin -outform DER | sha256sum | cut -c-64)",
	"waxwing cert revoke NAME.crt",
	bySerial + `)"`,
	bySerial + `-nameopt compat)"`,
	bySerial + `-nameopt RFC2253)"`,
	bySerial + `-nameopt multiline)"`,
}

// accessSite is a cluster that trusts its own CA and that of a company, issues certificates, and accepts new nodes.
type accessSite struct {
	*pageCommands
	ports *processtest.Cluster // It only hands out addresses.
	names int
}

func startAccessSite(t *testing.T, program string) *accessSite {
	suite.Need(t, suite.Full)
	if _, err := exec.LookPath("openssl"); err != nil {
		t.Skip("openssl is not installed")
	}

	s := &accessSite{pageCommands: withOwnCA(t), ports: processtest.New(t, processtest.Options{Nodes: 3})}
	s.step(companyCA + "cat pki/roots.crt company.crt >roots.crt; cp n1/n1.* .")

	policy := "bindings:\n"
	for _, pattern := range []string{"spiffe://example.org/client/*", "dns:*", "cn:*", "email:*"} {
		policy += fmt.Sprintf("  - {identity: %q, allow: [{verbs: [admin, observe]}]}\n", pattern)
	}
	s.write("policy.yaml", policy)

	options := s.nodeOptions("n1", "--issuer-file", "issuer.pem", "--issuer-passphrase-file", "passphrase")
	options.Binary = program

	// A cluster of one begins as a single node.
	alone := options
	alone.Args = slices.Concat(options.Args, []string{"--cluster-join=", "--cluster-accept-new-nodes=false"})
	if err := processtest.Launch(t, alone).Stop(t.Context()); err != nil {
		t.Fatal(err)
	}

	s.broker = processtest.Launch(t, options)
	s.broker.Ready.Client = strings.Replace(s.broker.Ready.Client, "127.0.0.1", "localhost", 1)
	return s
}

// nodeOptions configures a node with an empty folder.
func (s *accessSite) nodeOptions(id string, args ...string) launch.Options {
	s.write(id+".yaml", fmt.Sprintf(`
node: {id: %[1]s, data_dir: %[2]q}
trust_domain: example.org
tls: {cert: %[1]s.crt, key: %[1]s.key, ca: roots.crt}
policy: {file: policy.yaml}
listen: {peer: %[3]q, client: "127.0.0.1:0", https: "127.0.0.1:0", kafka: "127.0.0.1:0"}
advertise: {peer: %[3]q}
cluster: {join: ["n1@%[4]s", "other@127.0.0.1:1"], accept_new_nodes: true}
identity:
  rules:
    - {from: dns, match: "*.nodes.example.com", node: "*"}
    - {from: dns, match: "*.example.com"}
    - {from: email, match: "*@example.com"}
    - {from: cn, match: "*"}
`, id, s.t.TempDir(), s.ports.Address(id).Peer, s.ports.Address("n1").Peer))

	return launch.Options{Args: append([]string{"serve", "-c", id + ".yaml"}, args...), Env: s.env(), Dir: s.dir}
}

// holder has a certificate, and keeps its TLS sessions.
type holder struct {
	*accessSite
	kind     identityKind
	name     string
	sessions [3]tls.ClientSessionCache // for each port
}

func (s *accessSite) newHolder(kind identityKind) *holder {
	s.names++
	h := &holder{accessSite: s, kind: kind, name: fmt.Sprint("h", s.names)}
	for i := range h.sessions {
		h.sessions[i] = tls.NewLRUClientSessionCache(1)
	}

	s.step(companyCA + h.fill(kind.issue))
	return h
}

func (h *holder) fill(line string) string {
	return strings.ReplaceAll(strings.ReplaceAll(line, "IDENTITY", h.kind.identity), "NAME", h.name)
}

// run runs a line with the holder's certificate in the environment.
func (h *holder) run(line string) error {
	said := h.step(h.fill("export WAXWING_CERT=NAME.crt WAXWING_KEY=NAME.key WAXWING_CA=roots.crt; ") +
		line + " || echo FAILED")
	if strings.Contains(said, "FAILED") {
		return fmt.Errorf("%s: %s", line, said)
	}
	return nil
}

func (h *holder) must(line string) {
	h.t.Helper()
	if err := h.run(line); err != nil {
		h.t.Fatal(err)
	}
}

// dialPort opens a TLS connection, which stays open until the test ends.
func (h *holder) dialPort(address, alpn string, sessions tls.ClientSessionCache) (*tls.Conn, error) {
	pair, err := tls.LoadX509KeyPair(h.path(h.name+".crt"), h.path(h.name+".key"))
	if err != nil {
		h.t.Fatal(err)
	}

	conn, err := tls.Dial("tcp", address, &tls.Config{Certificates: []tls.Certificate{pair}, InsecureSkipVerify: true,
		NextProtos: strings.Fields(alpn), ClientSessionCache: sessions})
	if err == nil {
		h.t.Cleanup(func() { conn.Close() })
	}
	return conn, err
}

// waysBack are attempts to get in, by name. Each succeeds only if the broker serves it.
type waysBack map[string]func() error

// connections returns the ways of a client on three ports: a new connection, a resumed one, and one that is open now.
func (h *holder) connections() waysBack {
	ready := h.broker.Ready
	ways := waysBack{}

	for i, port := range []struct {
		name, address, alpn string
		ask                 func(conn *tls.Conn, isNew bool) error
	}{
		{"native", ready.Client, identity.ALPNClient, askNative},
		{"HTTPS", ready.HTTPS, identity.ALPNHTTP, askHTTPS},
		{"Kafka", ready.Kafka, "", askKafka},
	} {
		connect := func(sessions tls.ClientSessionCache) (*tls.Conn, error) {
			conn, err := h.dialPort(port.address, port.alpn, sessions)
			if err != nil {
				return nil, err
			}
			return conn, port.ask(conn, true)
		}

		open, err := connect(h.sessions[i])
		if err != nil {
			h.t.Fatalf("%s: %v", port.name, err)
		}

		ways["open "+port.name] = func() error { return port.ask(open, false) }
		ways["new "+port.name] = func() error {
			_, err := connect(nil)
			return err
		}
		ways["resumed "+port.name] = func() error {
			conn, err := connect(h.sessions[i])
			if err == nil && port.alpn == identity.ALPNClient && !conn.ConnectionState().DidResume { // No other port resumes.
				return errors.New("the session was not resumed")
			}
			return err
		}
	}
	return ways
}

func askNative(conn *tls.Conn, isNew bool) error {
	var request []byte
	if isNew {
		request = protocol.AppendFrame(nil, &protocol.Hello{Versions: []uint64{protocol.Version}}, 0)
	}
	if _, err := conn.Write(protocol.AppendFrame(request, &protocol.WhoAmI{}, 1)); err != nil {
		return err
	}

	frames := protocol.NewFrameReader(conn, 1<<20)
	for {
		_, m, err := nextFrame(frames)
		if err != nil || m.Kind() == protocol.KindIdentity {
			return err
		}
	}
}

func askHTTPS(conn *tls.Conn, _ bool) error {
	fmt.Fprint(conn, "GET /v1/whoami HTTP/1.1\r\nHost: localhost\r\n\r\n")
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return err
	}
	defer response.Body.Close()

	if response.StatusCode != http.StatusOK {
		return errors.New(response.Status)
	}
	return nil
}

func askKafka(conn *tls.Conn, _ bool) error {
	_, err := kafkaprobe.Ask(conn)
	return err
}

// renewals returns the ways to get a new certificate from a copy of the holder's. A company's CA has none here.
func (h *holder) renewals(admin *holder) waysBack {
	if !strings.Contains(h.kind.issue, "--pki") {
		return waysBack{}
	}

	renew := h.fill("cp NAME.crt copy.crt; cp NAME.key copy.key; waxwing cert renew copy.crt")
	ways := waysBack{
		"renewal":                         func() error { return h.run(renew) },
		"renewal at the CA, by the admin": func() error { return admin.run(renew + " --pki pki") },
	}
	if !strings.Contains(h.kind.identity, "/broker/") {
		ways["renewal at the CA, by the holder"] = func() error { return h.run(renew + " --pki pki") }
	}
	return ways
}

// closeBy checks that all ways are open before an action, and closed after it.
func (ways waysBack) closeBy(t *testing.T, what string, act func()) {
	t.Helper()
	for name, try := range ways {
		if err := try(); err != nil {
			t.Fatalf("before %s: %s: %v", what, name, err)
		}
	}

	act()
	for name, try := range ways {
		isClosed := func() bool { return try() != nil }
		if strings.HasPrefix(name, "open ") {
			poll.Until(t, what+" to end "+name, 20*time.Millisecond, 20*time.Second, poll.True(isClosed))
		} else if !isClosed() {
			t.Errorf("after %s: %s still works", what, name)
		}
	}
}

func TestRevokedMeansRevoked(t *testing.T) {
	t.Parallel()
	for i, adminKind := range identityKinds {
		t.Run(fmt.Sprint("admin-", i), func(t *testing.T) {
			s := startAccessSite(t, "")
			admin := s.newHolder(adminKind)

			for _, kind := range identityKinds {
				for _, line := range revocations {
					victim := s.newHolder(kind)
					ways := victim.connections()
					maps.Copy(ways, victim.renewals(admin))
					ways.closeBy(t, kind.issue+"; "+line, func() { admin.must(victim.fill(line)) })
				}
			}

			for _, kind := range nodeKinds {
				s.revokeNode(admin, s.newHolder(kind), "waxwing cluster remove NAME --revoke -y")
			}
			byOthers := revocations[i%len(revocations)]
			s.revokeNode(admin, s.newHolder(nodeKinds[1]), "waxwing cluster remove NAME -y && "+byOthers)
		})
	}
}

// revokeNode lets a node join by itself, takes its access away, and lets it try again with an empty folder.
func (s *accessSite) revokeNode(admin, node *holder, line string) {
	member := processtest.Launch(s.t, s.nodeOptions(node.name))
	node.renewals(admin).closeBy(s.t, line, func() { admin.must(node.fill(line)) })
	member.Kill()

	again := processtest.Spawn(s.t, s.nodeOptions(node.name))
	defer again.Kill()

	poll.Until(s.t, "the refusal of the node", 50*time.Millisecond, time.Minute,
		poll.True(func() bool { return strings.Contains(again.Log(), "refuses this node's certificate") }))
	admin.must(node.fill("waxwing cluster members | grep '^NAME.removed'"))
}

func TestARemovedNodeIsRenewedOnlyAfterItIsAddedAgain(t *testing.T) {
	t.Parallel()
	s := startAccessSite(t, "")
	admin, node := s.newHolder(identityKinds[0]), s.newHolder(nodeKinds[0])

	for range 2 {
		admin.must(node.fill("waxwing cluster join NAME@127.0.0.1:1"))
		node.renewals(admin).closeBy(t, "the removal", func() { admin.must(node.fill("waxwing cluster remove NAME -y")) })
	}

	// A caller who may not ask about the node must not take that for consent.
	stranger := s.newHolder(identityKind{issue: "waxwing cert issue NAME --pki pki --id spiffe://example.org/no/right"})
	stranger.must(node.fill("waxwing cert renew NAME.crt --pki pki; test $? = 4"))
}

func TestRevocationsThatNameNobody(t *testing.T) {
	t.Parallel()
	s := startAccessSite(t, "")
	admin, victim := s.newHolder(identityKinds[0]), s.newHolder(identityKinds[3])

	unseen := victim.fill(bySerial + `)"`)
	for _, line := range []string{
		unseen,
		"waxwing revoke add --force --serial 1f --issuer 'Issuing 1'",
		"waxwing revoke add --force --serial serial= --issuer CN=x",
		"waxwing revoke add --force --identity spiffe:///broker/n2",
		"waxwing revoke add --force --identity 'dns:*.example.com'",
		"waxwing revoke add --identity spiffe://example.com/client/a",
		"waxwing revoke add --identity dns:n2.nodes.example.com",
		victim.fill("waxwing cert revoke NAME.crt --pki pki"),
		"waxwing cert revoke --serial 1000 --pki pki",
	} {
		admin.must("! " + line)
	}

	admin.must(unseen + " --force")
	admin.must(victim.fill("waxwing cert revoke NAME.crt --force")) // This adds it in another notation.
	victim.must("! waxwing whoami")
	admin.must(strings.Replace(victim.fill(bySerial+`-nameopt compat)" -y`), " add ", " rm ", 1))
	victim.must("waxwing whoami")
}

func TestRevokeResetDropsNothing(t *testing.T) {
	suite.Need(t, suite.Full)
	w := withOwnCA(t)
	w.serve()
	w.broker.Kill()

	const reset = "waxwing revoke reset --data-dir node --node-id n1 --since 1h -y "
	w.step("! " + reset + "--serial 1000 --issuer CN=x")
	w.step(reset + "--identity cn:first")
	w.step(reset + "--identity cn:first")
	w.step("! " + reset + "--identity cn:second")
}

func TestConnectionsEndAfterTheClockIsSet(t *testing.T) {
	suite.Need(t, suite.Full)
	t.Parallel()
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}

	// In the second case, the certificate is still valid when the node notices the step.
	for _, left := range []time.Duration{-time.Hour, 8 * time.Second} {
		clock := wallclock.New(t)
		s := startAccessSite(t, clock.Program(program))
		h := s.newHolder(identityKind{issue: "waxwing cert issue NAME --pki pki --ttl 1h --renew"})

		ways := h.connections()
		maps.DeleteFunc(ways, func(name string, _ func() error) bool { return !strings.HasPrefix(name, "open ") })
		ways.closeBy(t, "the step", func() { clock.Set(time.Hour - left) })
	}
}

func TestAllButRevokesEveryOtherNode(t *testing.T) {
	s := startForRunbook(t, 3)
	s.admin.sh("waxwing cluster remove node-3 -y -s n1.example.org")
	s.admin.sh("waxwing cluster remove --all-but node-2 --revoke -y -s n1.example.org")
	s.find(`(?s)broker/node-1.*broker/node-3`, s.admin.await("waxwing revoke ls -s n2.example.org"))
}

func TestRemoveReportsARevocationThatReachesNoNode(t *testing.T) {
	s := startForRunbook(t, 3)
	const remove = "waxwing cluster remove node-3 --revoke -y --discovery off -s "

	// The removed node may still pass the revocation on, so only a command that never ends is wrong.
	out, err := s.admin.try("timeout 100 " + remove + "n3.example.org 2>&1")
	if err != nil {
		s.find(`node-3 is removed, but not revoked; repeat the command at another node`, out)
		s.admin.sh(remove + "n1.example.org")
	}
	s.find(`broker/node-3`, s.admin.await("waxwing revoke ls -s n1.example.org"))
}
