package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// batchTo is a batch of one record.
func batchTo(name string, sequence uint64) protocol.PublishBatch {
	return brokertest.PublishOf(name, sequence, "x").Batches[0]
}

// wantOutcomes sends a frame, and compares what happened to each batch: an offset, "=offset" for a repeat, or a code.
func wantOutcomes(t *testing.T, c *brokertest.Raw, want string, batches ...protocol.PublishBatch) {
	t.Helper()
	answer := c.Request(&protocol.Publish{Batches: batches})
	m, ok := answer.(*protocol.Published)
	if !ok {
		t.Fatalf("%+v", answer)
	}

	got := make([]string, len(m.Batches))
	for i, b := range m.Batches {
		got[i] = fmt.Sprint(b.Offset)
		if b.Duplicate {
			got[i] = "=" + got[i]
		}
	}

	for _, e := range m.Errors {
		got[e.Part] = e.Code.String()
		if e.Outcome != protocol.OutcomeRejected || e.Text == "" {
			t.Errorf("%+v", e)
		}
	}

	if !slices.Equal(got, strings.Fields(want)) {
		t.Errorf("outcomes %v, want %s", got, want)
	}
}

// TestBatchesHaveOwnOutcomes: policy, records, sequence and offset are checked for each batch of a frame.
func TestBatchesHaveOwnOutcomes(t *testing.T) {
	n := brokertest.Start(t, brokertest.Options{Policy: brokertest.PolicyFor("c", "publish", `"a.>"`)})
	admin, c := n.Dial(t, "admin"), n.Dial(t, "c")
	for _, name := range []string{"a.x", "a.y", "secret"} {
		admin.Request(&protocol.TopicCreate{Name: name})
	}
	lies := batchTo("a.y", 0)
	expects := batchTo("a.y", 0)
	acked := batchTo("a.x", 2)
	lies.Count = 2
	expects.Expects = true
	expects.Expect = 5
	acked.Acked = 1
	wantOutcomes(t, c, "0 denied invalid sequence conflict 1 0", batchTo("a.x", 0), batchTo("secret", 0), lies,
		batchTo("a.y", 3), expects, batchTo("a.x", 1), batchTo("a.y", 0))
	wantOutcomes(t, c, "denied =1 1 =0", batchTo("secret", 0), batchTo("a.x", 1), batchTo("a.y", 1), batchTo("a.x", 0))
	wantOutcomes(t, c, "denied sequence", batchTo("secret", 0), batchTo("a.x", 9))
	wantOutcomes(t, c, "denied invalid", batchTo("missing", 0), batchTo("a/x", 0))
	wantOutcomes(t, c, "2 sequence =1", acked, batchTo("a.x", 0), batchTo("a.x", 1))

	both := &protocol.Publish{Atomic: true, Batches: []protocol.PublishBatch{batchTo("a.x", 3), batchTo("secret", 0)}}
	if m, ok := c.Request(both).(*protocol.Error); !ok || m.Code != protocol.CodeDenied || m.Part != 1 {
		t.Errorf("atomic: %+v", m)
	}
	if x, secret := nextSequence(n, "a.x"), nextSequence(n, "secret"); x != 3 || secret != 0 {
		t.Errorf("a.x has %d records, secret has %d", x, secret)
	}
	m, ok := c.Request(&protocol.TopicResolve{Names: []string{"a.x", "secret", "missing"}}).(*protocol.TopicsResolved)
	if !ok || m.Topics[0].Partitions != 1 || m.Topics[1] != m.Topics[2] || len(m.Errors) != 2 ||
		m.Errors[0].Code != protocol.CodeDenied || m.Errors[0].Text != m.Errors[1].Text {
		t.Errorf("resolve: %+v", m)
	}
}

// TestIncarnationOfAnotherTopic: a batch cannot reach a topic by its incarnation, under the name of another one.
func TestIncarnationOfAnotherTopic(t *testing.T) {
	n := brokertest.Start(t, brokertest.Options{Policy: brokertest.PolicyFor("c", "publish", `"a.>"`)})
	admin, c := n.Dial(t, "admin"), n.Dial(t, "c")
	admin.Request(&protocol.TopicCreate{Name: "a.x"})
	secret := admin.Request(&protocol.TopicCreate{Name: "secret"}).(*protocol.Topic).Info.Incarnation
	batches := []protocol.PublishBatch{batchTo("a.x", 0), batchTo("a.missing", 0), batchTo("secret", 0)}
	for i := range batches {
		batches[i].Incarnation = secret
	}

	wantOutcomes(t, c, "recreated not_found denied", batches...)
	if stored := nextSequence(n, "secret"); stored != 0 {
		t.Errorf("secret has %d records", stored)
	}
}

// TestBatchesAreForwarded: outcomes stay exact through a follower, and when a frame is repeated under the next leader.
func TestBatchesAreForwarded(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		old := s.Leader()
		follower := s.Nodes[s.IDs[slices.IndexFunc(s.IDs, func(id string) bool { return s.Nodes[id] != old })]]
		wantOutcomes(t, follower.Dial(t, "orders"), "0 sequence 0 1",
			batchTo("a", 0), batchTo("b", 1), batchTo("c", 0), batchTo("a", 1))
		old.Replica.TransferLeadership(t.Context())
		c := old.Dial(t, "orders")
		wantOutcomes(t, c, "=0 0 =1 2", batchTo("c", 0), batchTo("b", 0), batchTo("a", 1), batchTo("a", 2))

		longest := batchTo(strings.Repeat("n", 255), 0) // makes the largest result
		longest.Expects, longest.Expect = true, 1<<62
		wantOutcomes(t, c, strings.Repeat("conflict ", protocol.FramePartitionsMax),
			slices.Repeat([]protocol.PublishBatch{longest}, protocol.FramePartitionsMax)...)
	})
}

// TestDeliverSharesFrames: small batches of many partitions share a frame as far as the credit goes, and a large one
// does not make the frame too large.
func TestDeliverSharesFrames(t *testing.T) {
	c := brokertest.Start(t, brokertest.Options{}).Dial(t, "orders")
	var batches []protocol.PublishBatch
	for i := range 30 {
		batches = append(batches, brokertest.PublishOf(fmt.Sprint("t.", i), 0, strings.Repeat("x", 4000)).Batches[0])
	}

	wantOutcomes(t, c, strings.Repeat("0 ", 30), batches...)
	c.Request(&protocol.Subscribe{Sub: 1, Patterns: []string{"t.*"}, Start: protocol.StartEarliest,
		CreditBytes: 1 << 30, CreditRecords: 10})
	receive := func(parts int) string {
		t.Helper()
		d := c.Receive().(*protocol.Deliver)
		if len(d.Parts) != parts {
			t.Fatalf("a frame of %d parts, want %d", len(d.Parts), parts)
		}
		return d.Parts[0].Topic
	}

	c.Publish(receive(10), 0, strings.Repeat("x", 1<<20-100))
	c.Send(&protocol.Credit{Sub: 1, Records: 100})
	receive(20)
	receive(1)
}

// TestAutoCreateIsAudited: the audit log names each topic of a burst once.
func TestAutoCreateIsAudited(t *testing.T) {
	suite.Need(t, suite.Check)
	n, end := startAudited(t, "")
	var want, got []string
	for i := range 500 {
		want = append(want, fmt.Sprint("t.", i))
	}

	n.Dial(t, "orders").Request(&protocol.TopicResolve{Names: slices.Repeat(want, 2), Create: true})
	lines := end()
	for _, l := range lines {
		if l.Request == "auto_create" {
			got = append(got, strings.Fields(l.Resource)...)
		}
	}

	if !slices.Equal(got, want) || len(lines) > 20 {
		t.Errorf("%d lines name %v", len(lines), got)
	}
}
