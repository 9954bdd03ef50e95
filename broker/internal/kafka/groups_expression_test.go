package kafka_test

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestStoredExpressionCountsOnlyWithinTheRightsOfItsMember(t *testing.T) {
	suite.Need(t, suite.Check)
	const (
		allowed = "allow: [{verbs: [subscribe], topics: [jobs]}]"
		denied  = allowed + ", deny: [{verbs: [consume], topics: [jobs]}]"
		other   = "allow: [{verbs: [subscribe], topics: [other]}]"
	)

	for name, test := range map[string]struct {
		rules          string
		leaves, counts bool
	}{
		"reader":          {rules: allowed, counts: true},
		"former reader":   {rules: allowed, leaves: true, counts: true},
		"denied reader":   {rules: denied},
		"stranger":        {rules: other},
		"former stranger": {rules: other, leaves: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			c, ops := start(t, 0, io.Discard)
			_, err := admin.New(ops).Policy().Apply(t.Context(), admin.PolicyChange{Expect: 1, Document: []byte(rights +
				"  - {identity: spiffe://test.example/client/app, " + test.rules + "}\n")})
			want(t, err, nil)

			// An operator sets the first offset, and so becomes a user of the group who has a right on every queue.
			want(t, connect(t, c.Nodes["n1"], "ops", "billing").commit("orders", 1, ""), 0)
			app := newConsumer(t, c, "app")
			want(t, app.subscribe(".*"), 0)
			if test.leaves {
				want(t, app.beat(-1), 0)
			}

			_, err = ops.Topics().Create(t.Context(), "jobs", client.TopicSpec{Queue: true})
			want(t, err, nil)
			_, err = ops.Publish(t.Context(), "jobs", client.Record{})
			want(t, err, nil)

			preview, err := ops.Topics().PreviewDelete(t.Context(), "jobs")
			want(t, err, nil)
			if strings.Contains(strings.Join(preview.Lines, " "), "billing") != test.counts {
				t.Errorf("%s: the preview is %q; want the group in it: %v", name, preview.Lines, test.counts)
			}

			want(t, connect(t, c.Nodes["n1"], "ops", "other").commit("jobs", 1, ""), 0)
			time.Sleep(90 * time.Second)

			info, err := ops.Topics().Get(t.Context(), "jobs")
			want(t, err, nil)
			if (info.Records > 0) != test.counts {
				t.Errorf("%s: the queue has %d records; want it to wait for the group: %v", name, info.Records, test.counts)
			}
		})
	}
}

func TestCopyNeedsConsentOnlyForTheExpressionOfAReader(t *testing.T) {
	suite.Need(t, suite.Check)
	for identity, code := range map[string]protocol.Code{"ops": protocol.CodeConflict, "app": 0} {
		synctest.Test(t, func(t *testing.T) {
			c, ops := start(t, 0, io.Discard)
			_, err := admin.New(ops).Policy().Apply(t.Context(), admin.PolicyChange{Expect: 1, Document: []byte(rights +
				`  - {identity: spiffe://test.example/client/ops, allow: [{verbs: [import], topics: [">"]}]}`)})
			want(t, err, nil)
			want(t, newConsumer(t, c, identity).subscribe(".*"), 0)

			importer := c.Nodes["n1"].Dial(t, "ops")
			begun := importer.Request(&protocol.ImportBegin{Name: "copy", Source: protocol.ImportSource{Topic: "secret"},
				Ranges: []protocol.ImportRange{{}}})
			want(t, brokertest.Code(begun), 0)

			ended := importer.Request(&protocol.ImportEnd{Name: "copy", ID: begun.(*protocol.ImportBegun).ID})
			want(t, brokertest.Code(ended), code)
		})
	}
}
