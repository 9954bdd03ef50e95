package group

import (
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/protocol"
)

func TestShowKafkaGroup(t *testing.T) {
	info := client.GroupInfo{Kind: protocol.GroupKafka, Lag: &protocol.GroupLag{Records: 7},
		Positions: []client.GroupPosition{{Topic: "orders", AckFloor: 2, End: 9, Pending: 7}}}
	for output, want := range map[string]string{
		"":     "orders 0 2 9 7 kind kafka, 0 members lag: 7 records",
		"json": `"kafka"`,
	} {
		var out strings.Builder
		err := showMembers(&cli.App{Stdout: &out, Stderr: &out, Flags: cli.GlobalFlags{Output: output}}, &info)
		got := strings.Join(strings.Fields(out.String()), " ")
		if err != nil || !strings.Contains(got, want) || strings.Contains(got, "wait") {
			t.Errorf("-o %q: %s, %v", output, got, err)
		}
	}
}

func TestShowKafkaMembers(t *testing.T) {
	info := client.GroupInfo{Kind: protocol.GroupKafka, KafkaInfo: &protocol.KafkaGroupInfo{Protocol: "consumer",
		Assignor: "range", Epoch: 4, State: "Reconciling", Waiting: true, Assignments: []protocol.KafkaAssignment{
			{Member: "a", Topic: "orders", Partitions: []uint32{0, 1, 2, 7}},
			{Member: "a", Topic: "refunds", Partitions: []uint32{1}}}}}
	info.Members.List = []client.GroupMember{
		{ID: "a", Identity: "shop", ClientID: "c", Host: "::1", Revoking: true},
		{ID: "b\x1b", Identity: "shop", InstanceID: "pod-1", Away: true},
	}

	var out strings.Builder
	showKafkaMembers(&cli.App{Stderr: &out}, &info)

	const want = `protocol consumer, assignor range, epoch 4, state Reconciling
shop has orders/0-2,7 refunds/1 (member a, client c, host ::1, giving up partitions)
shop has no partition (member b\x1b, client -, host -, instance pod-1, away)
consumers of the other protocol wait until all members with group.protocol=consumer have stopped
`
	if out.String() != want {
		t.Errorf("got:\n%swant:\n%s", &out, want)
	}
	if got := kindCell(&info); got != "kafka/consumer" {
		t.Errorf("a list shows the kind %q, want kafka/consumer", got)
	}
}
