package integration

import (
	"crypto/tls"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// requiring is a policy that requires something of the client "orders".
func requiring(what string) string {
	return brokertest.PolicyFor("orders", "publish", "orders") + "    require: {" + what + "}\n"
}

// resuming is the TLS configuration of a client that keeps its sessions.
func resuming(n *brokertest.Node, name string, kex tls.CurveID) *tls.Config {
	conf := n.PKI.ClientConfig(n.PKI.Client(name), identity.ALPNClient)
	conf.ClientSessionCache, conf.CurvePreferences = tls.NewLRUClientSessionCache(1), []tls.CurveID{kex}
	return conf
}

func wantResumedAndRefused(t *testing.T, n *brokertest.Node, conf *tls.Config, want protocol.Code) {
	t.Helper()
	r := n.ConnectWith(t, conf)
	r.Send(&protocol.Hello{Versions: []uint64{protocol.Version}})
	if m, ok := r.Receive().(*protocol.Refused); !ok || m.Code != want || !r.ConnectionState().DidResume {
		t.Errorf("%#v, resumed %v; want %v", m, r.ConnectionState().DidResume, want)
	}
}

// TestRequireKeyExchange: a new policy ends classical connections on other nodes, too, and a ticket from a hybrid
// handshake does not let a classical one in.
func TestRequireKeyExchange(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		time.Sleep(3 * time.Second) // until the nodes share their ticket keys
		n := s.Nodes[leaderFirst(s)[1]]
		conf := resuming(n, "orders", tls.X25519MLKEM768)
		hybrid := n.ConnectWith(t, conf)
		classical := n.ConnectWith(t, resuming(n, "orders", tls.X25519))
		other := n.ConnectWith(t, resuming(n, "billing", tls.X25519))
		for _, r := range []*brokertest.Raw{hybrid, classical, other} {
			r.Hello()
		}

		s.Leader().SetPolicy(t, requiring("kex: hybrid"))
		if last := classical.WaitEnd(); brokertest.Code(last) != protocol.CodeDenied {
			t.Errorf("ended with %#v", last)
		}

		synctest.Wait()
		for _, r := range []*brokertest.Raw{hybrid, other} {
			if m, ok := r.Request(&protocol.WhoAmI{}).(*protocol.Identity); !ok || (len(m.Require) == 1) != (r == hybrid) {
				t.Errorf("%#v", m)
			}
		}

		conf = conf.Clone()
		conf.CurvePreferences = []tls.CurveID{tls.X25519}
		wantResumedAndRefused(t, n, conf, protocol.CodeDenied)
	})
}

// TestRequireMaxAge: an idle connection is warned and ends when its certificate reaches the age that the latest policy
// allows. Its session does not get it back in, but a new certificate does.
func TestRequireMaxAge(t *testing.T) {
	const age = 330 * time.Second // a new certificate is 5 minutes old
	for name, first := range map[string]string{"unchanged": "330s", "tightened": "1h", "relaxed": "310s"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n, _ := inBubble(t, func(*session.Limits) {})
				n.SetPolicy(t, requiring("max_age: "+first))
				conf := resuming(n, "orders", tls.X25519)
				end := conf.Certificates[0].Leaf.NotBefore.Add(age)
				r := n.ConnectWith(t, conf)
				r.Hello()
				if name != "unchanged" {
					n.SetPolicy(t, requiring("max_age: "+age.String()))
				} else if r.Welcome.ExpiresMs != end.UnixMilli() {
					t.Errorf("WELCOME announces the end for %d, want %d", r.Welcome.ExpiresMs, end.UnixMilli())
				}

				for warned := false; !warned; {
					e, ok := r.Receive().(*protocol.Event)
					warned = ok && e.Type == protocol.EventExpiring && int64(e.Value) == end.UnixMilli()
				}

				if last := r.WaitEnd(); brokertest.Code(last) != protocol.CodeExpired || !time.Now().Equal(end) {
					t.Errorf("ended %v late with %#v", time.Since(end), last)
				}

				wantResumedAndRefused(t, n, conf, protocol.CodeExpired)
				n.Dial(t, "orders")
			})
		})
	}
}

// TestRequireLockout: an admin cannot require by accident what their own connection does not fulfil.
func TestRequireLockout(t *testing.T) {
	n := brokertest.Start(t, brokertest.Options{})
	admin := n.ConnectWith(t, resuming(n, "admin", tls.X25519))
	admin.Hello()
	for _, c := range []struct {
		require string
		want    protocol.Code
	}{{"kex: hybrid", protocol.CodeLockout}, {"max_age: 1m", protocol.CodeLockout}, {"max_age: 1d", 0}} {
		doc := brokertest.Policy + "require: {" + c.require + "}"
		if m := admin.Request(&protocol.PolicyApply{Expect: 1, Document: []byte(doc)}); brokertest.Code(m) != c.want {
			t.Errorf("%s: %#v", c.require, m)
		}
	}
}

func TestRequirementsHoldForHTTPSAndKafka(t *testing.T) {
	withAllPorts(t, brokertest.Options{}, func(t *testing.T, n *brokertest.Node) {
		h, k := webtest.Dial(t, n, "orders"), kafkatest.Dial(t, n, "orders")
		h.Do("GET", "/v1/whoami", "").Want(200)
		kafkatest.Do[kmsg.Response](k, &kmsg.MetadataRequest{})
		n.SetPolicy(t, requiring("max_age: 1m")) // a new certificate is 5 minutes old
		synctest.Wait()
		for _, h := range []*webtest.Client{h, webtest.Dial(t, n, "orders")} {
			h.Do("GET", "/v1/whoami", "").Want(403, `"code":"expired"`)
		}

		for _, k := range []*kafkatest.Client{k, kafkatest.Dial(t, n, "orders")} {
			_ = k.Send(&kmsg.MetadataRequest{}) // the connection may be closed already
			if a, err := k.Receive(&kmsg.MetadataRequest{}); err == nil {
				t.Errorf("a Kafka client got %+v", a)
			}
		}
	})
}
