package integration

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/policystate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// recordOf is one record.
func recordOf(body string) []byte { return batch.AppendRecord(nil, &batch.Record{Body: []byte(body)}) }

// askFor is a request with a timeout of a minute.
func askFor(name, body string) *protocol.Request {
	return &protocol.Request{Topic: name, TimeoutMs: 60_000, Record: recordOf(body)}
}

// respond makes a raw connection answer requests.
func respond(t *testing.T, r *brokertest.Raw, pattern string, window uint32) {
	t.Helper()
	if m := r.Request(&protocol.Respond{Sub: 1, Pattern: pattern, Window: window}); m.Kind() != protocol.KindOK {
		t.Fatalf("%#v", m)
	}
}

// next reads the next frame that is not an event.
func next(t *testing.T, r *brokertest.Raw) protocol.Message {
	t.Helper()
	for {
		if m := r.Receive(); m.Kind() != protocol.KindEvent {
			return m
		}
	}
}

// nextCall reads the next request.
func nextCall(t *testing.T, r *brokertest.Raw) *protocol.Call {
	t.Helper()
	m, ok := next(t, r).(*protocol.Call)
	if !ok {
		t.Fatalf("%#v", m)
	}
	return m
}

// errorOf is an ERROR with its outcome.
func errorOf(t *testing.T, m protocol.Message) (protocol.Code, protocol.Outcome) {
	t.Helper()
	e, ok := m.(*protocol.Error)
	if !ok {
		t.Fatalf("%#v", m)
	}
	return e.Code, e.Outcome
}

// withNode runs a test with one node in a bubble.
func withNode(t *testing.T, test func(t *testing.T, s *brokertest.Cluster)) {
	o := brokertest.Options{Nodes: 1, Memory: true}
	synctest.Test(t, func(t *testing.T) { test(t, brokertest.StartCluster(t, o)) })
}

// TestRequestReply: responder and requester learn each other's identity, and neither can choose its own.
func TestRequestReply(t *testing.T) {
	withNode(t, func(t *testing.T, s *brokertest.Cluster) {
		n := s.Nodes["n1"]
		shop, prices := n.Dial(t, "shop"), n.Dial(t, "prices")
		if code, outcome := errorOf(t, shop.Request(askFor("prices.eu", "tea"))); code != protocol.CodeNoResponders ||
			outcome != protocol.OutcomeRejected {
			t.Errorf("%v, %v", code, outcome)
		}

		respond(t, prices, "prices.*", 10)
		id := shop.Send(askFor("prices.eu", "tea"))
		call := nextCall(t, prices)
		if call.Sub != 1 || call.Topic != "prices.eu" || call.Publisher != "spiffe://test.example/client/shop" ||
			len(call.SPKI) != 32 || call.PolicyVer != 1 || string(call.Record) != string(recordOf("tea")) ||
			call.TimeoutMs != 60_000 {
			t.Errorf("%+v", call)
		}

		if m := prices.Request(&protocol.Answer{Call: call.Call,
			Record: recordOf("3.20")}); m.Kind() != protocol.KindOK {
			t.Errorf("%#v", m)
		}

		reply, ok := next(t, shop).(*protocol.Reply)
		if !ok || reply.Responder != "spiffe://test.example/client/prices" || len(reply.SPKI) != 32 ||
			reply.PolicyVer != 1 || reply.Failed || string(reply.Record) != string(recordOf("3.20")) {
			t.Errorf("request %d: %+v", id, reply)
		}

		shop.Send(askFor("prices.eu", "gold"))
		prices.Request(&protocol.Answer{Call: nextCall(t, prices).Call, Failed: true, Text: "not for sale"})
		if reply, ok := next(t, shop).(*protocol.Reply); !ok || !reply.Failed || reply.Text != "not for sale" {
			t.Errorf("%+v", reply)
		}
		if m := prices.Request(&protocol.Unsubscribe{Sub: 1}); m.Kind() != protocol.KindOK {
			t.Errorf("%#v", m)
		}
		if code, _ := errorOf(t, shop.Request(askFor("prices.eu", "tea"))); code != protocol.CodeNoResponders {
			t.Errorf("%v", code)
		}
	})
}

// TestRequestRules: invalid requests are refused before a responder gets them.
func TestRequestRules(t *testing.T) {
	withNode(t, func(t *testing.T, s *brokertest.Cluster) {
		n := s.Nodes["n1"]
		c, prices := n.Dial(t, "shop"), n.Dial(t, "prices")
		respond(t, prices, "prices", 10)
		two := append(recordOf("a"), recordOf("b")...)
		for name, test := range map[string]struct {
			m    protocol.Message
			code protocol.Code
		}{
			"no timeout": {&protocol.Request{Topic: "prices", Record: recordOf("")}, protocol.CodeInvalid},
			"a timeout of an hour": {&protocol.Request{Topic: "prices", TimeoutMs: 3_600_000, Record: recordOf("")},
				protocol.CodeInvalid},
			"a pattern": {askFor("prices.*", ""), protocol.CodeInvalid},
			"no record": {&protocol.Request{Topic: "prices", TimeoutMs: 1000}, protocol.CodeInvalid},
			"two records": {&protocol.Request{Topic: "prices", TimeoutMs: 1000, Record: two},
				protocol.CodeInvalid},
			"a time to live": {&protocol.Request{Topic: "prices", TimeoutMs: 1000,
				Record: batch.AppendRecord(nil, &batch.Record{TTL: time.Second})}, protocol.CodeInvalid},
			"a long record": {askFor("prices", strings.Repeat("x", 8<<20)), protocol.CodeTooLarge},
			"no window":     {&protocol.Respond{Sub: 2, Pattern: "prices"}, protocol.CodeInvalid},
			"a window of a million": {&protocol.Respond{Sub: 2, Pattern: "prices", Window: 1_000_000},
				protocol.CodeInvalid},
			"no pattern": {&protocol.Respond{Sub: 2, Window: 1}, protocol.CodeInvalid},
		} {
			if code, _ := errorOf(t, c.Request(test.m)); code != test.code {
				t.Errorf("%s: %v, want %v", name, code, test.code)
			}
		}

		if code, _ := errorOf(t, prices.Request(&protocol.Respond{Sub: 1, Pattern: "other",
			Window: 1})); code != protocol.CodeInvalid {
			t.Errorf("a number in use: %v", code)
		}

		c.Send(askFor("prices", "tea"))
		call := nextCall(t, prices) // the first that came
		for name, m := range map[string]*protocol.Answer{
			"no record":     {Call: call.Call},
			"two records":   {Call: call.Call, Record: two},
			"a long record": {Call: call.Call, Record: recordOf(strings.Repeat("x", 8<<20))},
			"both":          {Call: call.Call, Record: recordOf("a"), Failed: true},
		} {
			if code, _ := errorOf(t, prices.Request(m)); code != protocol.CodeInvalid && code != protocol.CodeTooLarge {
				t.Errorf("an answer with %s: %v", name, code)
			}
		}

		if m := prices.Request(&protocol.Answer{Call: call.Call,
			Record: recordOf("3.20")}); m.Kind() != protocol.KindOK {
			t.Errorf("behind bad answers: %#v", m)
		}
		if m := next(t, c); m.Kind() != protocol.KindReply {
			t.Errorf("%#v", m)
		}
	})
}

// TestRepliesCannotBeForged: an answer counts from the connection that was given the request, once, and from nobody
// else: not another connection of the same identity, not another responder, not with an old number.
//
// Catalogue: A-09.
func TestRepliesCannotBeForged(t *testing.T) {
	withNode(t, func(t *testing.T, s *brokertest.Cluster) {
		n := s.Nodes["n1"]
		cert := s.PKI.Client("prices")
		var prices [2]*brokertest.Raw
		for i := range prices {
			prices[i] = n.Connect(t, cert)
			prices[i].Hello()
		}

		shop, thief := n.Dial(t, "shop"), n.Dial(t, "thief")
		respond(t, prices[0], "prices", 10)
		respond(t, thief, "other", 10)
		shop.Send(askFor("prices", "first"))
		old := nextCall(t, prices[0])
		prices[0].Request(&protocol.Answer{Call: old.Call, Record: recordOf("true")})
		next(t, shop)
		shop.Send(askFor("prices", "second"))
		call := nextCall(t, prices[0])

		for number := range call.Call + 3 {
			for name, r := range map[string]*brokertest.Raw{"the same identity": prices[1], "another responder": thief,
				"who asks": shop} {
				if code, _ := errorOf(t,
					r.Request(&protocol.Answer{Call: number,
						Record: recordOf("forged")})); code != protocol.CodeNotFound {
					t.Errorf("%s, number %d: %v", name, number, code)
				}
			}
			if number != call.Call {
				if code, _ := errorOf(t,
					prices[0].Request(&protocol.Answer{Call: number,
						Record: recordOf("forged")})); code != protocol.CodeNotFound {
					t.Errorf("number %d: %v", number, code)
				}
			}
		}

		prices[0].Request(&protocol.Answer{Call: call.Call, Record: recordOf("true")})
		if reply, ok := next(t, shop).(*protocol.Reply); !ok || string(reply.Record) != string(recordOf("true")) {
			t.Errorf("%+v", reply)
		}
		if code, _ := errorOf(t, prices[0].Request(&protocol.Answer{Call: call.Call,
			Record: recordOf("twice")})); code != protocol.CodeNotFound {
			t.Errorf("twice: %v", code)
		}
	})
}

// TestRequestTimeout: the requester learns in time that the outcome is unknown. A late answer is refused, and the
// responder continues.
func TestRequestTimeout(t *testing.T) {
	withNode(t, func(t *testing.T, s *brokertest.Cluster) {
		n := s.Nodes["n1"]
		shop, slow := n.Dial(t, "shop"), n.Dial(t, "slow")
		respond(t, slow, "prices", 1)
		began := time.Now()
		m := askFor("prices", "tea")
		m.TimeoutMs = 2_000
		if code, outcome := errorOf(t, shop.Request(m)); code != protocol.CodeTimeout ||
			outcome != protocol.OutcomeUnknown || time.Since(began) != 2*time.Second {
			t.Errorf("%v, %v after %v", code, outcome, time.Since(began))
		}

		if code, outcome := errorOf(t, shop.Request(m)); code != protocol.CodeOverloaded ||
			outcome != protocol.OutcomeRejected {
			t.Errorf("its window is full: %v, %v", code, outcome)
		}
		if code, _ := errorOf(t, slow.Request(&protocol.Answer{Call: nextCall(t, slow).Call,
			Record: recordOf("late")})); code != protocol.CodeTimeout {
			t.Errorf("late: %v", code)
		}

		shop.Send(m)
		slow.Request(&protocol.Answer{Call: nextCall(t, slow).Call, Record: recordOf("3.20")})
		if m := next(t, shop); m.Kind() != protocol.KindReply {
			t.Errorf("%#v", m)
		}
	})
}

// TestResponderGoes: a request is assigned once. If its responder leaves, the requester learns that the outcome is
// unknown, and the other responder does not get it.
func TestResponderGoes(t *testing.T) {
	withNode(t, func(t *testing.T, s *brokertest.Cluster) {
		n := s.Nodes["n1"]
		shop := n.Dial(t, "shop")
		responders := map[string]*brokertest.Raw{}
		for i := range 2 {
			name := fmt.Sprint("prices", i)
			responders[name] = n.Dial(t, name)
			respond(t, responders[name], "prices", 10)
		}

		shop.Send(askFor("prices", "one"))
		shop.Send(askFor("prices", "two")) // each has one
		first, second := nextCall(t, responders["prices0"]), nextCall(t, responders["prices1"])
		responders["prices0"].Close()
		if code, outcome := errorOf(t, next(t, shop)); code != protocol.CodeUnknownOutcome ||
			outcome != protocol.OutcomeUnknown {
			t.Errorf("%v, %v", code, outcome)
		}

		responders["prices1"].Request(&protocol.Answer{Call: second.Call, Record: second.Record})
		if reply, ok := next(t, shop).(*protocol.Reply); !ok || string(reply.Record) == string(first.Record) {
			t.Errorf("%+v", reply)
		}

		shop.Send(askFor("prices", "three"))
		if got := nextCall(t, responders["prices1"]); string(got.Record) != string(recordOf("three")) {
			t.Errorf("it got %q", got.Record)
		}
	})
}

// denyPolicy denies one client something; all others may do everything.
const denyPolicy = `
bindings:
  - identity: "spiffe://test.example/client/*"
    allow: [{verbs: [publish, consume], topics: [">"], groups: [">"]}, {verbs: [admin]}]
  - identity: "spiffe://test.example/client/%s"
    deny: [{verbs: [%s], topics: [%s]}]
`

// TestResponderEndsWithItsRight: a responder that loses its right is ended at once, with its open requests. Requests on
// a denied topic within its pattern go to nobody. A requester that loses its right gets no answer.
//
// Catalogue: A-05.
func TestResponderEndsWithItsRight(t *testing.T) {
	withNode(t, func(t *testing.T, s *brokertest.Cluster) {
		n := s.Nodes["n1"]
		shop, prices := n.Dial(t, "shop"), n.Dial(t, "prices")
		respond(t, prices, ">", 10)
		deny := func(client, verb, topics string) {
			n.SetPolicy(t, fmt.Sprintf(denyPolicy, client, verb, topics))
		}
		ask := func(name string) *protocol.Call {
			shop.Send(askFor(name, name))
			return nextCall(t, prices)
		}

		open, secret := ask("open"), ask("secret")
		deny("prices", "consume", "secret")
		if code, outcome := errorOf(t, next(t, shop)); code != protocol.CodeUnknownOutcome ||
			outcome != protocol.OutcomeUnknown {
			t.Errorf("in hand, and denied: %v, %v", code, outcome)
		}
		if code, _ := errorOf(t, prices.Request(&protocol.Answer{Call: secret.Call,
			Record: recordOf("x")})); code == 0 {
			t.Error("it answered what it may not")
		}

		if code, _ := errorOf(t, shop.Request(askFor("secret", ""))); code != protocol.CodeNoResponders {
			t.Errorf("denied: %v", code)
		}

		prices.Request(&protocol.Answer{Call: open.Call, Record: recordOf("x")})
		if m := next(t, shop); m.Kind() != protocol.KindReply {
			t.Errorf("what it may still: %#v", m)
		}

		last := ask("open")
		deny("shop", "publish", "open")
		prices.Request(&protocol.Answer{Call: last.Call, Record: recordOf("x")})
		if code, outcome := errorOf(t, next(t, shop)); code != protocol.CodeDenied ||
			outcome != protocol.OutcomeUnknown {
			t.Errorf("who may not ask: %v, %v", code, outcome)
		}

		deny("prices", "consume", `">"`)
		for {
			e, ok := prices.Receive().(*protocol.Event)
			if !ok {
				t.Fatalf("%#v", e)
			}

			if e.Type == protocol.EventSubClosed {
				if e.Sub != 1 || e.Code != protocol.CodeDenied {
					t.Errorf("%+v", e)
				}
				break
			}
		}

		if code, _ := errorOf(t, shop.Request(askFor("open", ""))); code != protocol.CodeNoResponders {
			t.Errorf("all denied: %v", code)
		}
	})
}

// TestReplyMeetsTheCurrentPolicy: an answer that comes while its responder's right ends is checked against the policy
// in force when it is passed on.
//
// Catalogue: A-05.
func TestReplyMeetsTheCurrentPolicy(t *testing.T) {
	suite.Need(t, suite.Check)
	n := brokertest.Start(t, brokertest.Options{Policy: fmt.Sprintf(denyPolicy, "nobody", "consume", "secret")})
	shop, prices := n.Dial(t, "shop"), n.Dial(t, "prices")
	respond(t, prices, ">", 10)
	set := func(client string) <-chan uint64 {
		version := make(chan uint64, 1)
		n.Replica.Propose(state.Encode(&policystate.SetPolicy{Expect: n.Replica.View().Policy().Version,
			Document: fmt.Appendf(nil, denyPolicy, client, "consume", "secret")}),
			func(r apply.Result, _ uint64, _ error) { version <- r.PolicyVersion })
		return version
	}

	for range 200 {
		shop.Send(askFor("secret", ""))
		call := nextCall(t, prices).Call
		denied := <-set("prices")
		prices.Request(&protocol.Answer{Call: call, Record: recordOf("x")})
		if r, ok := next(t, shop).(*protocol.Reply); ok {
			t.Fatalf("answered under policy version %d, which version %d had replaced", r.PolicyVer, denied)
		}
		<-set("nobody")
	}
}

// TestUnansweredRequestsAreLimited opens as many unanswered requests as a connection, and an identity, may have, and
// one more.
//
// Catalogue: O-05.
func TestUnansweredRequestsAreLimited(t *testing.T) {
	suite.Need(t, suite.Check)
	const most, mostOfIdentity, step = 1_024, 16_384, 128
	n := brokertest.Start(t, brokertest.Options{})
	var prices [2]*brokertest.Raw // too many requests for one responder
	for i := range prices {
		prices[i] = n.Dial(t, "prices")
		respond(t, prices[i], "prices", 10_000)
	}

	cert := n.PKI.Client("shop")
	dial := func() *brokertest.Raw {
		r := n.Connect(t, cert)
		r.Hello()
		return r
	}

	for i := range mostOfIdentity / most {
		shop := dial()
		for range most / step {
			for range step {
				shop.Send(askFor("prices", ""))
			}
			for range step / len(prices) {
				nextCall(t, prices[0])
				nextCall(t, prices[1])
			}
		}

		if i == 0 {
			reached(t, n, shop.Request(askFor("prices", "")), protocol.CodeOverloaded, "requests", "1024")
		}
	}

	last := dial()
	reached(t, n, last.Request(askFor("prices", "")), protocol.CodeOverloaded, "requests_per_identity", "16384")
	if m := n.Dial(t, "other").Request(&protocol.Request{Topic: "nobody", TimeoutMs: 1,
		Record: recordOf("")}); brokertest.Code(m) != protocol.CodeNoResponders {
		t.Errorf("another identity: %#v", m)
	}
}
