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
