// Package pagetest fills a cluster with data for the tests of the web page, with and without a browser.
//
// This package is not part of the stable API, and may change in any release.
package pagetest

import (
	"fmt"
	"sync"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/uiproxy"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// Policy lets ops do everything. The deny rule for billing is on line 16.
const Policy = `roles:
  operator:
    allow:
      - {verbs: [publish, subscribe, consume, manage], topics: [">"], groups: [">"]}
      - {verbs: [observe, admin]}
bindings:
  - identity: spiffe://test.example/client/ops
    roles: [operator]
  - identity: spiffe://test.example/client/shop
    allow:
      - {verbs: [publish], topics: ["orders.>"]}
  - identity: spiffe://test.example/client/billing
    allow:
      - {verbs: [subscribe, consume], topics: ["orders.>"], groups: [billing]}
    deny:
      - {verbs: [subscribe, consume], topics: [orders.secret]}
auto_create:
  - {topics: ">"}
tests:
  - identity: spiffe://test.example/client/shop
    can: ["publish orders.eu"]
`

// Attack is text that leaves an element with the id "attack" wherever it is not escaped.
const Attack = `"'></textarea></title><img id=attack src=x onerror=alert(1)><script>alert(2)</script>`

// Site is a cluster with Policy.
type Site struct {
	*brokertest.Cluster
	Ops *client.Client

	t testing.TB
}

// New asks brokertest for a cluster with Policy and all ports, and connects as ops.
func New(t testing.TB, o brokertest.Options) *Site {
	o.Policy, o.AllPorts = Policy, true
	c := brokertest.StartCluster(t, o)
	return &Site{Cluster: c, Ops: c.Native("ops"), t: t}
}

// Client returns an HTTPS client of the first node.
func (s *Site) Client(name string) *webtest.Client { return webtest.Dial(s.t, s.Nodes["n1"], name) }

func (s *Site) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// Topic creates a topic.
func (s *Site) Topic(name string, spec client.TopicSpec) {
	_, err := s.Ops.Topics().Create(s.t.Context(), name, spec)
	s.must(err)
}

// ManyTopics creates topics below "devices", each with a record.
func (s *Site) ManyTopics(count int) {
	set := s.Ops.NewPublishSet()
	for i := range count {
		set.Add(s.t.Context(), fmt.Sprintf("devices.d%05d", i), client.Record{Body: []byte("on")})
	}
	s.must(set.Wait(s.t.Context()))
}

// Publish publishes records as ops.
func (s *Site) Publish(topic string, records ...client.Record) {
	set := s.Ops.NewPublishSet()
	for _, r := range records {
		set.Add(s.t.Context(), topic, r)
	}
	s.must(set.Wait(s.t.Context()))
}

// Orders returns records with the ids from 0 on, and the keys customer-0 to customer-6 in turn.
func Orders(count int) (records []client.Record) {
	for i := range count {
		records = append(records, client.Record{Key: fmt.Append(nil, "customer-", i%7),
			Headers: client.Headers{{Name: "content-type", Value: []byte("application/json")}},
			Body: fmt.Appendf(nil, `{"id":%d,"total":%d.90,"paid":true,"items":[{"sku":"B-17","title":"Birds of Europe"}]}`,
				i, i*37%200)})
	}
	return records
}

// Group creates a group.
func (s *Site) Group(name, pattern, deadLetterTopic string) {
	_, err := s.Ops.Groups().Create(s.t.Context(), name,
		client.GroupSpec{Topics: []string{pattern}, DeadLetter: deadLetterTopic}, client.Start{})
	s.must(err)
}

// ManyGroups creates one group for each topic of ManyTopics, from g00000 on.
func (s *Site) ManyGroups(count int) {
	const atOnce = 16
	var creating sync.WaitGroup
	defer creating.Wait()

	for first := range atOnce {
		creating.Go(func() {
			for i := first; i < count; i += atOnce {
				spec := client.GroupSpec{Topics: []string{fmt.Sprintf("devices.d%05d", i)}}
				_, err := s.Ops.Groups().Create(s.t.Context(), fmt.Sprintf("g%05d", i), spec, client.Start{})
				if err != nil {
					s.t.Error(err)
					return
				}
			}
		})
	}
}

// Reject turns one record of a group into a dead one for each reason.
func (s *Site) Reject(group string, reasons ...string) {
	consumer, err := s.Ops.OpenConsumer(s.t.Context(), group, client.ConsumeOptions{Window: 1})
	s.must(err)
	defer consumer.Close()
	for _, reason := range reasons {
		d, err := consumer.Next(s.t.Context())
		s.must(err)
		s.must(d.Term(s.t.Context(), reason))
	}
}

// Identity returns a new certificate of a client.
func (s *Site) Identity(name string) *identity.ClientSource {
	f := s.PKI.ClientFiles(name)
	source, err := identity.OpenClient(identity.ClientOptions{CertFile: f.Cert, KeyFile: f.Key, CAFile: f.CA})
	s.must(err)
	return source
}

// Proxy runs a proxy for a client until the test ends. It tries other addresses before the first node.
func (s *Site) Proxy(name string, others ...string) *uiproxy.Proxy {
	p, err := uiproxy.Open(s.t.Context(),
		uiproxy.Options{Brokers: append(others, s.Nodes["n1"].HTTPSAddr()), Identity: s.Identity(name)})
	s.must(err)
	var running sync.WaitGroup
	s.t.Cleanup(running.Wait)
	running.Go(func() {
		if err := p.Run(s.t.Context()); err != nil {
			s.t.Error(err)
		}
	})
	return p
}
