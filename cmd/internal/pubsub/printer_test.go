package pubsub

import (
	"bufio"
	"encoding/json"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
)

// The printer keeps the JSON that the records of a batch share. Each change of it must reach the next line.
func TestEachLineHasTheFieldsOfItsOwnBatch(t *testing.T) {
	var out strings.Builder
	p := &Printer{Out: bufio.NewWriter(&out), Form: "jsonl"}
	m := client.Message{Topic: "orders", Publisher: "shop"}

	for _, change := range []func(){
		func() {},
		func() { m.Offset++ },
		func() { m.Topic = "payments" },
		func() { m.Partition++ },
		func() { m.Time = m.Time.AddDate(2000, 0, 0) },
		func() { m.Publisher = "billing" },
		func() { m.PublisherSPKI[0]++ },
		func() { m.PolicyVersion++ },
		func() { m.Origin = &client.Origin{Topic: "jobs"} },
		func() { m.Origin.Offset++ },
		func() { m.Origin = nil },
	} {
		change()
		out.Reset()
		if err := p.Print(&m); err != nil {
			t.Fatal(err)
		}

		want, err := json.Marshal(MessageJSON(&m))
		if err != nil || out.String() != string(want)+"\n" {
			t.Errorf("got %swant %s, %v", &out, want, err)
		}
	}
}
