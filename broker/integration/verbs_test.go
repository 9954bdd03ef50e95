package integration

import (
	"crypto/tls"
	"crypto/x509/pkix"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

const jobsPolicy = `
bindings:
  - identity: spiffe://test.example/client/root
    allow: [{verbs: [publish, subscribe, consume, manage], topics: [">"], groups: [">"]}]
  - identity: spiffe://test.example/client/monitor
    allow: [{verbs: [describe], topics: [orders, "new.>"], groups: [billing, legacy]}]
  - {identity: spiffe://test.example/client/admin, allow: [{verbs: [admin]}]}
  - {identity: spiffe://test.example/client/archive, allow: [{verbs: [backup]}]}
  - {identity: spiffe://test.example/client/reader, allow: [{verbs: [subscribe, consume], topics: [">"]}]}
  - {identity: spiffe://test.example/client/writer, allow: [{verbs: [publish], topics: [">"]}]}
  - {identity: spiffe://test.example/client/manager, allow: [{verbs: [manage], topics: [">"]}]}
auto_create:
  - {topics: "new.>"}
`

func withAllPorts(t *testing.T, o brokertest.Options, test func(*testing.T, *brokertest.Node)) {
	synctest.Test(t, func(t *testing.T) {
		o.AllPorts, o.Memory = true, true
		test(t, brokertest.Start(t, o))
	})
}

func TestDescribeShowsLagButNoRecords(t *testing.T) {
	withAllPorts(t, brokertest.Options{Policy: jobsPolicy}, func(t *testing.T, n *brokertest.Node) {
		root := webtest.Dial(t, n, "root")
		for _, name := range []string{"orders", "hidden"} {
			root.Do("PUT", "/v1/topics/"+name, "").Want(200)
			root.Do("POST", "/v1/topics/"+name+"/records", "secret").Want(200)
		}
		root.Do("PUT", "/v1/groups/billing", `{"topics":["*"]}`).Want(200)
		root.Do("PUT", "/v1/groups/hidden", `{"topics":["orders"]}`).Want(200)
		first := []kmsg.OffsetCommitRequestTopicPartition{{}}
		kafkatest.Do[kmsg.Response](kafkatest.Dial(t, n, "root"), &kmsg.OffsetCommitRequest{Version: 2, Group: "legacy",
			Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{{Topic: "orders", Partitions: first},
				{Topic: "hidden", Partitions: first}}})

		h := webtest.Dial(t, n, "monitor")
		for path, text := range map[string]string{"/v1/topics": "orders", "/v1/groups": "billing",
			"/v1/groups/billing": `"lag":{"records":1`, "/v1/groups/legacy": `"lag":{"records":1`,
			"/groups": "billing", "/group?name=billing": "<dt>Lag</dt><dd>≥ 1<",
			"/topic?name=orders":            "This needs the permission subscribe",
			"/record?topic=orders&offset=0": "This needs the permission subscribe"} {
			body := h.Do("GET", path, "").Want(200, text).Body
			if body = strings.ReplaceAll(body, `type="hidden"`, ""); strings.Contains(body, "secret") ||
				strings.Contains(body, `hidden"`) || strings.Contains(body, ">hidden") {
				t.Errorf("%s shows too much: %s", path, body)
			}
		}
		for _, path := range []string{"/v1/topics/orders/records", "/v1/groups/billing/dead-letters", "/v1/groups/hidden",
			"/record?topic=orders&offset=0&as=file"} {
			h.Do("GET", path, "").Want(403)
		}

		k := kafkatest.Dial(t, n, "monitor")
		groups := kafkatest.Do[*kmsg.ListGroupsResponse](k, &kmsg.ListGroupsRequest{}).Groups
		offsets := kafkatest.Do[*kmsg.OffsetFetchResponse](k, &kmsg.OffsetFetchRequest{Version: 2, Group: "legacy"}).Topics
		if len(groups) != 1 || len(offsets) != 1 || offsets[0].Topic != "orders" {
			t.Errorf("got the groups %+v and the offsets %+v, want legacy in orders", groups, offsets)
		}
	})
}

func TestAdminNeitherBacksUpNorObserves(t *testing.T) {
	withAllPorts(t, brokertest.Options{Policy: jobsPolicy}, func(t *testing.T, n *brokertest.Node) {
		if m := n.Dial(t, "admin").Request(&protocol.SnapshotOpen{}); brokertest.Code(m) != protocol.CodeDenied {
			t.Errorf("an admin opens a snapshot: %+v", m)
		}
		for _, path := range []string{"/metrics", "/livez", "/readyz"} {
			if got := webtest.Dial(t, n, "admin").Do("GET", path, ""); got.Status != 403 {
				t.Errorf("an admin gets %s: %d", path, got.Status)
			}
		}
		webtest.Dial(t, n, "archive").Do("POST", "/v1/snapshots", "").Want(200)
	})
}

func TestOnlyPublishOrManageCreatesTopics(t *testing.T) {
	withAllPorts(t, brokertest.Options{Policy: jobsPolicy}, func(t *testing.T, n *brokertest.Node) {
		for who, want := range map[string]bool{"reader": false, "monitor": false, "writer": true, "manager": true} {
			native, kafka := "new.native."+who, "new.kafka."+who
			n.Dial(t, who).Request(&protocol.TopicCreate{Name: native, Auto: true})
			a := kafkatest.Do[*kmsg.MetadataResponse](kafkatest.Dial(t, n, who), &kmsg.MetadataRequest{Version: 4,
				AllowAutoTopicCreation: true, Topics: []kmsg.MetadataRequestTopic{{Topic: &kafka}}})

			// A consumer must wait for the topic. It would give up after a denial.
			if got := fmt.Sprint(a.Topics[0].ErrorCode); got != map[bool]string{true: "0", false: "3"}[want] {
				t.Errorf("%s gets the code %s", who, got)
			}

			for _, name := range []string{native, kafka} {
				if _, got := n.Replica.View().Topic(topic.Name(name)); got != want {
					t.Errorf("%s exists: %v", name, got)
				}
			}
		}
	})
}

func TestCompanyNamesGetRights(t *testing.T) {
	pki := identitytest.New(t)
	files := pki.Save("n1", pki.Broker("n1"))
	n := brokertest.Start(t, brokertest.Options{PKI: pki, Policy: `
bindings:
  - {identity: "dns:{name}.services.example.com", allow: [{verbs: [publish], topics: ["svc.{name}"]}]}
  - {identity: "dns:evil.services.example.com", deny: [{verbs: [publish], topics: [">"]}]}
  - {identity: "email:*@example.com", allow: [{verbs: [publish], topics: [people]}]}
  - {identity: "cn:Billing Service", allow: [{verbs: [publish], topics: [bills]}]}
  - {identity: spiffe://test.example/client/admin, allow: [{verbs: [admin]}]}
auto_create: [{topics: ">"}]
`, Change: func(o *node.Options) {
		o.Source, o.Identity = nil, identity.Options{TrustDomain: identitytest.TrustDomain, CertFile: files.Cert,
			KeyFile: files.Key, CAFile: files.CA, Rules: []identity.Rule{{From: "dns", Match: "*.services.example.com"},
				{From: "email", Match: "*"}, {From: "cn", Match: "*"}}}
	}})

	for _, c := range []struct {
		odd  identitytest.Odd
		want string
	}{
		{identitytest.Odd{DNS: []string{"Web.services.example.com"}}, "svc.web"},
		{identitytest.Odd{DNS: []string{"EVIL.services.example.com"}}, ""},
		{identitytest.Odd{Emails: []string{"ann.lee@Example.com"}}, "people"},
		{identitytest.Odd{Emails: []string{"ann@eu.example.com"}}, ""},
		{identitytest.Odd{Subject: pkix.Name{CommonName: "Billing Service"}}, "bills"},
	} {
		c.odd.Parent, c.odd.ParentKey = pki.Signer()
		config := pki.ClientConfig(nil, identity.ALPNClient)
		config.Certificates = []tls.Certificate{identitytest.Mint(t, c.odd)}
		raw, got := n.ConnectWith(t, config), ""
		raw.Hello()
		for _, name := range []string{"svc.web", "svc.evil", "svc.EVIL", "people", "bills"} {
			if raw.Publish(name, 0, "x").Kind() == protocol.KindPublished {
				got += name
			}
		}

		if got != c.want {
			t.Errorf("%v %v %v may publish to %q, want %q", c.odd.DNS, c.odd.Emails, c.odd.Subject, got, c.want)
		}
	}

	// An admin copies the name from the certificate.
	n.Dial(t, "admin").Request(&protocol.Revoke{Entry: protocol.Revocation{Identity: "dns:Web.services.example.com"}})
	if !n.Replica.View().IdentityRevoked("dns:web.services.example.com") {
		t.Error("a revocation in another spelling has no effect")
	}
}
