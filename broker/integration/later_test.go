package integration

import (
	"encoding/hex"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	clientadmin "github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

func TestDeadLettersNeedTheRightsOfReaderAndChooser(t *testing.T) {
	policy := brokertest.PolicyFor("reader", "subscribe", "dead") + `  - identity: spiffe://test.example/client/chooser
    allow: [{verbs: [publish, consume, manage], topics: [">"], groups: [">"]}]
`
	withAllPorts(t, brokertest.Options{Policy: policy}, func(t *testing.T, n *brokertest.Node) {
		admin, ctx := clientAt(t, n, "admin"), t.Context()
		_, err := admin.Topics().Create(ctx, "orders", client.TopicSpec{})
		noError(t, err)
		fillTopic(t, admin, "orders", 2, 1)
		_, err = clientAt(t, n, "chooser").Groups().Create(ctx, "g",
			client.GroupSpec{Topics: []string{"orders"}, DeadLetter: "dead"}, client.Earliest())
		noError(t, err)
		k, err := admin.OpenConsumer(ctx, "g", client.ConsumeOptions{})
		noError(t, err)

		for range 2 { // the second record dies after the revocation
			d, err := k.Next(ctx)
			noError(t, err)
			noError(t, d.Term(ctx, "wrong"))
			_, err = clientadmin.New(admin).Revocations().Add(ctx, clientadmin.Revocation{Identity: n.PKI.Client("chooser").ID},
				clientadmin.RevokeOptions{})
			noError(t, err)
		}

		for name, want := range map[string]int{"admin": 1, "reader": 0} {
			read := webtest.Dial(t, n, name).Do("GET", "/v1/topics/dead/records?from=earliest", "").Want(200)
			if got := strings.Count(read.Body, `"wrong"`); got != want {
				t.Errorf("%s reads %d dead letters, want %d: %s", name, got, want, read.Body)
			}
		}
	})
}

func TestDelayedRecordsOfARevokedPublisherAreHeld(t *testing.T) {
	withAllPorts(t, brokertest.Options{}, func(t *testing.T, n *brokertest.Node) {
		admin, ctx := clientAt(t, n, "admin"), t.Context()
		stolen := n.PKI.Client("shop")
		key := identity.SPKIHash(stolen.Leaf)
		fillTopic(t, admin, "orders", 1, 1)
		for body, h := range map[string]*webtest.Client{"by-key": webtest.DialWith(t, n, stolen),
			"by-identity": webtest.Dial(t, n, "thief"), "another-key": webtest.Dial(t, n, "shop")} {
			h.Do("POST", "/v1/topics/orders/scheduled?due=10s", `{"body":"`+body+`"}`).Want(200)
		}

		for _, r := range []clientadmin.Revocation{{SPKI: hex.EncodeToString(key[:])}, {Identity: n.PKI.Client("thief").ID}} {
			_, err := clientadmin.New(admin).Revocations().Add(ctx, r, clientadmin.RevokeOptions{})
			noError(t, err)
		}

		tick.Pause(ctx, 20*time.Second)
		h := webtest.Dial(t, n, "admin")
		read := h.Do("GET", "/v1/topics/orders/records?from=earliest", "").Want(200, "another-key")
		if strings.Contains(read.Body, "by-") {
			t.Errorf("a record of a revoked publisher was delivered: %s", read.Body)
		}
		h.Do("GET", "/v1/scheduled?all", "").Want(200, "its publisher was revoked")
	})
}
