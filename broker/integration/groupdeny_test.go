package integration

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

const groupDenyPolicy = `
bindings:
  - identity: spiffe://test.example/client/root
    allow: [{verbs: [consume, manage], topics: [">"], groups: [">"]}]
  - identity: spiffe://test.example/client/denied
    allow: [{verbs: [consume, manage], topics: [">"], groups: [">"]}]
    deny: [{verbs: [consume, manage], topics: [orders], groups: ["billing*"]}]
  - identity: spiffe://test.example/client/allowed
    allow: [{verbs: [consume, manage], topics: [orders], groups: [billing]}]
`

func TestDenyOfAGroupHoldsForEveryOperation(t *testing.T) {
	withAllPorts(t, brokertest.Options{Policy: groupDenyPolicy}, func(t *testing.T, n *brokertest.Node) {
		root := webtest.Dial(t, n, "root")
		root.Do("PUT", "/v1/topics/jobs", `{"queue":true}`).Want(200)
		root.Do("PUT", "/v1/groups/billing", `{"topics":["jobs"]}`).Want(200)

		spec := client.GroupSpec{Topics: []string{"jobs"}}
		native := n.Dial(t, "denied")
		for _, m := range []protocol.Message{
			&protocol.GroupCreate{Name: "billing-new", Spec: spec},
			&protocol.GroupAlter{Name: "billing", Spec: client.GroupSpec{MaxDeliver: 1}},
			&protocol.GroupPause{Name: "billing", Paused: true},
			&protocol.GroupPreview{Name: "billing"},
			&protocol.GroupReset{Name: "billing"},
			&protocol.DeadSettle{Group: "billing", Op: protocol.DeadPurge, Items: []protocol.DeadItem{{}}},
			&protocol.TopicDetach{Name: "jobs", Group: "billing"},
			&protocol.GroupDelete{Name: "billing"},
		} {
			if got := brokertest.Code(native.Request(m)); got != protocol.CodeDenied {
				t.Errorf("%v: got %v, want denied", m.Kind(), got)
			}
		}

		const groupAuthorizationFailed = 30
		deleted := kafkatest.Do[*kmsg.DeleteGroupsResponse](kafkatest.Dial(t, n, "denied"),
			&kmsg.DeleteGroupsRequest{Groups: []string{"billing"}})
		if got := deleted.Groups[0].ErrorCode; got != groupAuthorizationFailed {
			t.Errorf("Kafka: got the code %d, want %d", got, groupAuthorizationFailed)
		}

		https := webtest.Dial(t, n, "denied")
		https.Do("DELETE", "/v1/groups/billing", "").Want(403, "deny[0]")
		webtest.Dial(t, n, "allowed").Do("DELETE", "/v1/groups/billing", "").Want(403)

		// The rule leaves other groups alone, and a topic with the group's name.
		https.Do("PUT", "/v1/groups/other", `{"topics":["jobs"]}`).Want(200)
		https.Do("PUT", "/v1/topics/billing", "").Want(200)
	})
}
