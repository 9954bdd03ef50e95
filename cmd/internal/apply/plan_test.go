package apply

import (
	"testing"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
)

func TestPruneSparesTopicsOfKafkaGroups(t *testing.T) {
	g := client.GroupInfo{Kind: protocol.GroupKafka}
	g.Topics = []string{"orders"}
	p := &plan{manifest: &manifest{}, existing: &resources{topics: map[string]client.TopicInfo{"orders": {}},
		groups: map[string]client.GroupInfo{"billing": g}}}
	p.readFile([]byte("{topics: {}, groups: {}}"))
	p.prune(">")
	if len(p.changes) != 0 || len(p.problems) != 1 {
		t.Errorf("changes %v, problems %v; want only a refusal", p.changes, p.problems)
	}
}
