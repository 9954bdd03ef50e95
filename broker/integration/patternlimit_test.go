package integration

import (
	"fmt"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
)

func TestEveryStoredPatternHasTheSameLimit(t *testing.T) {
	withAllPorts(t, brokertest.Options{}, func(t *testing.T, n *brokertest.Node) {
		c := n.Dial(t, "admin")
		for _, segments := range []int{topic.SetDepth + 1, topic.SetDepth} {
			pattern := strings.Repeat("*.", segments-1) + "*"
			ranked := client.GroupSpec{Topics: []string{">"}, Ranks: []string{pattern}}
			existing := fmt.Sprint("existing", segments)
			c.Request(&protocol.GroupCreate{Name: existing, Spec: client.GroupSpec{Topics: ranked.Topics}})

			policyWith := func(section string) protocol.Message {
				return &protocol.PolicyCheck{Expect: 1, Document: fmt.Appendf([]byte(brokertest.Policy), section, pattern)}
			}
			rule := strings.Replace(brokertest.Policy, `ids: [">"]`, `ids: ["`+pattern+`"]`, 1)

			for name, m := range map[string]protocol.Message{
				"new group":    &protocol.GroupCreate{Name: fmt.Sprint("new", segments), Spec: ranked},
				"preview":      &protocol.GroupPreview{Name: "preview", Create: true, Spec: ranked},
				"alteration":   &protocol.GroupAlter{Name: existing, Spec: ranked},
				"subscription": &protocol.Subscribe{Sub: 1, Patterns: []string{pattern}},
				"responder":    &protocol.Respond{Sub: 2, Pattern: pattern, Window: 1},
				"auto_create":  policyWith("  - {topics: %q}"),
				"quota":        policyWith("quotas: [{topics: %q, storage: 1GiB}]"),
				"rule":         &protocol.PolicyCheck{Expect: 1, Document: []byte(rule)},
			} {
				response := n.Dial(t, "admin").Request(m)
				fail, isRefused := response.(*protocol.Error)
				if isRefused != (segments > topic.SetDepth) || isRefused && !strings.Contains(fail.Text, "first 16") {
					t.Errorf("%s with %d wildcards: got %+v", name, segments, response)
				}
			}
		}
	})
}
