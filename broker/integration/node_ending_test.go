package integration

import (
	"crypto/tls"
	"fmt"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

const (
	endingHolder = "spiffe://test.example/client/holder"
	endingPolicy = `
oidc:
  - issuer: https://platform:443
    audience: mq
    claims: {namespace: [shop, idle]}
    identity: "spiffe://test.example/ns/{namespace}/sa/{name}"
    lifetime: 3m
roles:
  worker:
    allow:
      - {verbs: [publish, subscribe, consume, manage], topics: [">"], groups: [">"]}
      - {verbs: [transact], transactional_ids: [">"]}
bindings:
  - {identity: spiffe://test.example/client/a, allow: [{verbs: [admin]}]}
  - {identity: spiffe://test.example/client/admin, roles: [worker], allow: [{verbs: [admin, observe]}]}
  - {identity: spiffe://test.example/client/child, roles: [worker]}
  - {identity: "spiffe://test.example/ns/shop/sa/*", roles: [worker]}
  - identity: spiffe://test.example/client/holder
    roles: [worker]
    allow: [{verbs: [issue], identities: [spiffe://test.example/client/child]}]
auto_create: [{topics: ">"}]
`

	// endingWait is the delay of the scheduled records, and the ack wait. The holder's certificate expires earlier.
	endingWait = 6 * time.Minute
)

// endingSite is a node with all ports and a CRL, and a client whose access is about to end.
type endingSite struct {
	*platform
	crlFile string
	otherCA *identitytest.PKI // The node trusts its root, and learns of its issuing CA only from clients.
	holder  client.Options
}

func withEndingSite(t *testing.T, test func(*testing.T, *endingSite)) {
	s := &endingSite{}
	prepare := func(p *platform) {
		s.platform = p
		s.otherCA = identitytest.New(p.t)
		s.crlFile = filepath.Join(p.t.TempDir(), "crl.pem")
		s.writeCRL(p.pki.Authority)

		files := p.pki.Save("all-ports", p.pki.Must(ca.Request{Name: "n1", Role: identity.RoleBroker,
			DNS: []string{"n1", "localhost"}}))
		files.CA = filepath.Join(p.t.TempDir(), "roots.crt")
		wantError(p.t, os.WriteFile(files.CA, append(p.pki.RootsPEM(), s.otherCA.RootsPEM()...), 0o600), nil)
		p.files["n1"] = files

		change := p.change
		p.change = func(o *node.Options) {
			change(o)
			o.Listen.HTTPS = "n1:8443"
			o.Listen.Kafka = "n1:9093"
			o.Identity.CRLFile = s.crlFile
			o.Identity.CRLDir = filepath.Join(filepath.Dir(s.crlFile), "kept")
		}
	}

	withPlatform(t, one, prepare, func(t *testing.T, _ *platform) {
		s.editPolicy()
		test(t, s)
	})
}

func (s *endingSite) node() *brokertest.Node { return s.started["n1"] }

// editPolicy applies endingPolicy with replacements, which are pairs of old and new text.
func (s *endingSite) editPolicy(replacements ...string) {
	wantError(s.t, s.apply(strings.NewReplacer(replacements...).Replace(endingPolicy)), nil)
}

func (s *endingSite) writeCRL(issuer *ca.Authority, serials ...*big.Int) {
	list, err := issuer.RevocationList(serials...)
	wantError(s.t, err, nil)
	wantError(s.t, os.WriteFile(s.crlFile, list, 0o600), nil)
}

func (s *endingSite) certify(pki *identitytest.PKI) {
	files := pki.Save("holder", pki.Must(ca.Request{Name: "holder", TTL: 3 * time.Minute}))
	s.holder = client.Options{Servers: one, CertFile: files.Cert, KeyFile: files.Key, CAFile: s.files["n1"].CA}
}

func (s *endingSite) exchange() { s.holder = s.saved(s.pod("shop", "orders-1", "n1")) }

func (s *endingSite) tlsConfig() *tls.Config {
	pair, err := tls.LoadX509KeyPair(s.holder.CertFile, s.holder.KeyFile)
	wantError(s.t, err, nil)

	config := s.pki.ClientConfig(nil)
	config.Certificates = []tls.Certificate{pair}
	return config
}

func (s *endingSite) dialNative() (*client.Client, error) {
	chain, err := os.ReadFile(s.holder.CertFile)
	wantError(s.t, err, nil)
	key, err := os.ReadFile(s.holder.KeyFile)
	wantError(s.t, err, nil)

	return s.dial(client.Options{Servers: one, Dialer: s.network.DialContext, CertPEM: chain, KeyPEM: key,
		CAPEM: s.pki.RootsPEM()})
}

func (s *endingSite) dialHTTPS() *webtest.Client {
	h := webtest.DialWith(s.t, s.node(), nil)
	h.Transport.TLSClientConfig = s.tlsConfig()
	return h
}

func (s *endingSite) dialKafka() *kafkatest.Client {
	raw, err := s.network.DialContext(s.t.Context(), "tcp", s.node().KafkaAddr())
	wantError(s.t, err, nil)
	s.t.Cleanup(func() { raw.Close() })
	return kafkatest.New(s.t, tls.Client(raw, s.tlsConfig()))
}

func servesHTTPS(t *testing.T, h *webtest.Client) bool {
	response, err := h.HTTP.Get(h.URL + "/v1/topics/orders")
	if err != nil {
		return false
	}

	wantError(t, response.Body.Close(), nil)
	return response.StatusCode == 200
}

func servesKafka(k *kafkatest.Client) bool {
	q := &kmsg.MetadataRequest{Version: 4, Topics: []kmsg.MetadataRequestTopic{{Topic: new("orders")}}}
	if k.Send(q) != nil {
		return false
	}

	response, err := k.Receive(q)
	return err == nil && response.(*kmsg.MetadataResponse).Topics[0].ErrorCode == 0
}

// takes reports whether the admin gets a record of a group.
func (s *endingSite) takes(group string) bool {
	taken := webtest.Dial(s.t, s.node(), "admin").Do("POST", "/v1/groups/"+group+"/take?wait=1s", "").Want(200)
	return strings.Contains(taken.Body, `"attempt"`)
}

func (s *endingSite) read(topic string) string {
	h := webtest.Dial(s.t, s.node(), "admin")
	return h.Do("GET", "/v1/topics/"+topic+"/records?from=earliest", "").Want(200).Body
}

// leaveRecords lets the holder schedule one record on each port that can.
func (s *endingSite) leaveRecords(native *client.Client, https *webtest.Client) {
	_, err := native.Schedule(s.t.Context(), "later", client.Record{Body: []byte("by-native")}, client.Delay(endingWait))
	wantError(s.t, err, nil)
	https.Do("POST", fmt.Sprint("/v1/topics/later/scheduled?due=", endingWait), `{"body":"by-https"}`).Want(200)
}

// leaveLeases lets the holder take a record in the groups "native" and "https".
func (s *endingSite) leaveLeases(native *client.Client, https *webtest.Client) {
	ctx := s.t.Context()
	wantError(s.t, s.asAdmin("admin", func(conn *client.Client) error {
		_, err := conn.Publish(ctx, "jobs", client.Record{Body: []byte("job")})
		wantError(s.t, err, nil)

		for _, name := range []string{"native", "https"} {
			_, err := conn.Groups().Create(ctx, name, client.GroupSpec{Topics: []string{"jobs"}, AckWait: endingWait},
				client.Earliest())
			wantError(s.t, err, nil)
		}
		return nil
	}), nil)

	consumer, err := native.OpenConsumer(ctx, "native", client.ConsumeOptions{})
	wantError(s.t, err, nil)
	_, err = consumer.Next(ctx)
	wantError(s.t, err, nil)
	https.Do("POST", "/v1/groups/https/take?wait=1s", "").Want(200, `"attempt"`)
}

// leaveKafkaState lets the holder join the group "members", and open a transaction.
func (s *endingSite) leaveKafkaState(k *kafkatest.Client) {
	joined := kafkatest.Do[*kmsg.JoinGroupResponse](k, kafkatest.ClassicJoin("members", "orders"))
	synced := kafkatest.Do[*kmsg.SyncGroupResponse](k, &kmsg.SyncGroupRequest{Group: "members",
		Generation: joined.Generation, MemberID: joined.MemberID})

	producer := kafkatest.Transactional{Client: k, ID: "open", TimeoutMs: 15 * 60 * 1000}
	codes := [4]int16{joined.ErrorCode, synced.ErrorCode, producer.Init(), producer.Produce("orders", "open")}
	if codes != [4]int16{} {
		s.t.Fatalf("join, sync, init and produce have the error codes %v", codes)
	}
}

// leaveToken returns an enrollment token that the holder has created.
func (s *endingSite) leaveToken(native *client.Client) string {
	token, err := admin.New(native).Certificates().CreateToken(s.t.Context(),
		admin.TokenSpec{Identity: "child", TTL: time.Hour})
	wantError(s.t, err, nil)
	return token.Text
}

func (s *endingSite) revokeSerial() {
	c := leaf(s.t, s.holder.CertFile)
	s.revoke(admin.Revocation{Serial: identity.SerialText(c.SerialNumber), Issuer: c.Issuer.String()})
}

func (s *endingSite) listOnCRL(pki *identitytest.PKI) {
	s.writeCRL(pki.Authority, leaf(s.t, s.holder.CertFile).SerialNumber)
	wantError(s.t, s.node().Identity.Reload(), nil)
}

func (s *endingSite) revokeOtherRoot(reason string) {
	s.revoke(admin.Revocation{SPKI: fmt.Sprintf("%x", identity.SPKIHash(s.otherCA.Root())), Reason: reason})
}

// ending is one way in which access ends.
type ending struct {
	name     string
	begin    func(*endingSite) // gives the holder a certificate
	end      func(*endingSite)
	workGoes bool // Scheduled records, the transaction and the Kafka membership are unaffected.
	token    bool // The enrollment token stays usable.
}

func ownCA(s *endingSite)   { s.certify(s.pki) }
func otherCA(s *endingSite) { s.certify(s.otherCA) }

var endings = []ending{
	{name: "identity revoked", begin: ownCA,
		end: func(s *endingSite) { s.revoke(admin.Revocation{Identity: endingHolder}) }},
	{name: "key revoked", begin: ownCA, end: func(s *endingSite) {
		s.revoke(admin.Revocation{SPKI: fmt.Sprintf("%x", identity.SPKIHash(leaf(s.t, s.holder.CertFile)))})
	}},
	{name: "serial revoked", begin: ownCA, end: (*endingSite).revokeSerial},
	{name: "serial of a pod revoked", begin: (*endingSite).exchange, end: (*endingSite).revokeSerial},
	{name: "CA revoked", begin: otherCA, end: func(s *endingSite) { s.revokeOtherRoot("compromised") }},
	{name: "CA retired", begin: otherCA, workGoes: true,
		end: func(s *endingSite) { s.revokeOtherRoot(ca.RetiredPrefix + "CN=other") }},
	{name: "CRL", begin: ownCA, end: func(s *endingSite) { s.listOnCRL(s.pki) }},
	{name: "CRL of another CA", begin: otherCA, end: func(s *endingSite) { s.listOnCRL(s.otherCA) }},
	{name: "expiry", begin: ownCA, workGoes: true, token: true, end: func(*endingSite) { time.Sleep(3 * time.Minute) }},
	{name: "expiry of a pod", begin: (*endingSite).exchange, workGoes: true,
		end: func(*endingSite) { time.Sleep(3 * time.Minute) }},
	{name: "binding removed", begin: ownCA, end: func(s *endingSite) { s.editPolicy("client/holder", "client/other") }},
	{name: "namespace removed", begin: (*endingSite).exchange, end: func(s *endingSite) { s.editPolicy("shop, ", "") }},
	{name: "namespace removed from a shared identity",
		begin: func(s *endingSite) {
			s.editPolicy("{namespace}/sa/{name}", "shop/sa/all")
			s.exchange()
		},
		end: func(s *endingSite) { s.editPolicy("{namespace}/sa/{name}", "shop/sa/all", "shop, ", "") }},
	{name: "rule replaced", begin: (*endingSite).exchange, workGoes: true,
		end: func(s *endingSite) { s.editPolicy("audience: mq", "audience: broker") }},
}

// TestAccessEndsAsDocumented checks each cell of the table in docs/operations/revocation.md.
func TestAccessEndsAsDocumented(t *testing.T) {
	suite.Need(t, suite.Check)
	for _, e := range endings {
		t.Run(e.name, func(t *testing.T) { withEndingSite(t, e.check) })
	}
}

func (e ending) check(t *testing.T, s *endingSite) {
	want := func(what string, got, want bool) {
		t.Helper()
		if got != want {
			t.Errorf("%s: got %t, want %t", what, got, want)
		}
	}

	e.begin(s)
	native, err := s.dialNative()
	wantError(t, err, nil)
	https := s.dialHTTPS()
	kafka := s.dialKafka()

	wantError(t, s.send(native), nil)
	want("HTTPS is served at first", servesHTTPS(t, https), true)
	want("Kafka is served at first", servesKafka(kafka), true)

	s.leaveRecords(native, https)
	s.leaveLeases(native, https)
	s.leaveKafkaState(kafka)

	// The holder of an OIDC token can never create enrollment tokens.
	mayIssue := native.Welcome().Identity == endingHolder
	child := s.service("n1")
	var token string
	if mayIssue {
		wantError(t, client.Enroll(t.Context(), child, s.leaveToken(native)), nil)
		token = s.leaveToken(native)
	}

	time.Sleep(5 * time.Second) // The leader has checked the transaction and the member once by then.
	e.end(s)
	time.Sleep(5 * time.Second)
	synctest.Wait()

	view := s.node().Replica.View()
	_, open, _ := view.TransactionCounts()
	group, exists := view.KafkaGroup("members")
	want("the transaction is open", open > 0, e.workGoes)
	want("the Kafka member is in its group", exists && len(group.Members) > 0, e.workGoes)
	want("the native lease is free", s.takes("native"), true)
	want("the HTTPS lease is free before its ack wait", s.takes("https"), false)

	want("HTTPS is served", servesHTTPS(t, https), false)
	want("Kafka is served", servesKafka(kafka), false)
	want("the native port is served", s.send(native) == nil, false)
	if mayIssue {
		want("the token works", client.Enroll(t.Context(), s.service("n1"), token) == nil, e.token)
		want("the authorized certificate works", s.publish(child) == nil, true)
	}

	time.Sleep(endingWait + time.Minute)
	records := s.read("later")
	want("the native scheduled record is published", strings.Contains(records, "by-native"), e.workGoes)
	want("the HTTPS scheduled record is published", strings.Contains(records, "by-https"), e.workGoes)
	want("the HTTPS lease is free after its ack wait", s.takes("https"), true)
}

// After the restart, the node has never seen the issuing CA, and the certificate has expired.
func TestACRLHoldsBackRecordsOfAClientThatTheLeaderHasNotSeen(t *testing.T) {
	suite.Need(t, suite.Check)
	withEndingSite(t, func(t *testing.T, s *endingSite) {
		s.certify(s.otherCA)
		stolen := leaf(t, s.holder.CertFile)
		s.dialHTTPS().Do("POST", "/v1/topics/later/scheduled?due=5m", `{"body":"stolen"}`).Want(200)
		s.certify(s.otherCA)
		s.dialHTTPS().Do("POST", "/v1/topics/later/scheduled?due=5m", `{"body":"honest"}`).Want(200)

		s.stop()
		s.writeCRL(s.otherCA.Authority, stolen.SerialNumber)
		s.start("n1")
		time.Sleep(6 * time.Minute)

		if records := s.read("later"); strings.Contains(records, "stolen") || !strings.Contains(records, "honest") {
			t.Errorf("want only the honest record, got %s", records)
		}
	})
}

func TestAnEndedCertificateStaysEndedWhenItsRuleReturns(t *testing.T) {
	suite.Need(t, suite.Check)
	for name, c := range map[string]struct {
		edit  []string
		stays bool
	}{
		"namespace removed": {edit: []string{"shop, ", ""}},
		"audience changed":  {edit: []string{"audience: mq", "audience: broker"}},
		"issuer changed":    {edit: []string{"platform:443", "platform:444"}},
		"lifetime shorter":  {edit: []string{"3m", "1m"}},
		"lifetime longer":   {edit: []string{"3m", "5m"}, stays: true},
		"neighbor removed":  {edit: []string{", idle", ""}, stays: true},
	} {
		t.Run(name, func(t *testing.T) {
			withEndingSite(t, func(t *testing.T, s *endingSite) {
				wantServed := func(when string, want bool) {
					t.Helper()
					got := [3]bool{s.publish(s.holder) == nil, servesHTTPS(t, s.dialHTTPS()), servesKafka(s.dialKafka())}
					if got != [3]bool{want, want, want} {
						t.Errorf("%s: native, HTTPS and Kafka are served: %v, want %t", when, got, want)
					}
				}

				s.exchange()
				wantServed("at first", true)

				s.editPolicy(c.edit...)
				s.editPolicy()
				wantServed("with the restored rule", c.stays)

				s.stop()
				s.start("n1")
				wantServed("after a restart", c.stays)

				s.exchange()
				wantServed("with a new certificate", true)
			})
		})
	}
}

func TestAnExpiredCertificateIsNotRenewedAfterTwoReplacements(t *testing.T) {
	suite.Need(t, suite.Check)
	withIssuingCluster(t, one, day, func(t *testing.T, c *issuingCluster) {
		service := c.enrolled("orders")
		first := c.clone(service)
		wantError(t, client.Renew(t.Context(), service), nil)
		second := c.clone(service)
		wantError(t, client.Renew(t.Context(), service), nil)

		time.Sleep(2 * time.Hour)
		err := client.Renew(t.Context(), first)
		wantError(t, err, client.ErrDenied)
		wantText(t, err, "replaced twice")

		// The holder may have lost the response to its last renewal.
		wantError(t, client.Renew(t.Context(), second), nil)
		wantError(t, client.Renew(t.Context(), service), nil)
	})
}
