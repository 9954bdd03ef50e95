package integration

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// publishOne publishes a record and fails the test if it is not acknowledged.
func publishOne(t *testing.T, c *brokertest.Raw, topicName string, body int) {
	t.Helper()
	m := c.Request(&protocol.Publish{Producer: [16]byte{byte(body), byte(body >> 8)},
		Batches: []protocol.PublishBatch{{Topic: topicName, Count: 1,
			Records: batch.AppendRecord(nil, &batch.Record{Body: make([]byte, body)})}}})
	if brokertest.Code(m) != 0 {
		t.Fatalf("%#v", m)
	}
}

func openSnapshot(t *testing.T, c *brokertest.Raw) *protocol.Snapshot {
	t.Helper()
	m := c.Request(&protocol.SnapshotOpen{})
	s, ok := m.(*protocol.Snapshot)
	if !ok {
		t.Fatalf("%#v", m)
	}
	return s
}

// TestSnapshotStream reads a snapshot in small parts: it is complete and valid, has the announced index, and its token
// is gone afterwards.
func TestSnapshotStream(t *testing.T) {
	n := brokertest.Start(t, brokertest.Options{})
	c := n.Dial(t, "ops")
	for i := range 20 {
		publishOne(t, c, "orders", 1000+i)
	}

	s := openSnapshot(t, c)
	publishOne(t, c, "orders", 5)
	if s.Records != 20 || s.Bytes < 20_000 {
		t.Errorf("%+v", s)
	}

	var stream bytes.Buffer
	for last := false; !last; {
		m, ok := c.Request(&protocol.SnapshotRead{Token: s.Token, Offset: uint64(stream.Len()),
			Max: 700}).(*protocol.SnapshotData)
		if !ok || len(m.Data) > 700 {
			t.Fatalf("%#v", m)
		}
		stream.Write(m.Data)
		last = m.Last
	}

	report, err := recovery.VerifySnapshot(t.Context(), &stream)
	if err != nil || report.Head.Index != s.Index || report.Contents.Records != 20 || report.Topics != 1 ||
		report.Policy == 0 {
		t.Errorf("%+v, %v", report, err)
	}
	if m := c.Request(&protocol.SnapshotRead{Token: s.Token, Max: 1}); brokertest.Code(m) != protocol.CodeNotFound {
		t.Errorf("read of a snapshot that was read: %#v", m)
	}
	if m := c.Request(&protocol.SnapshotClose{Token: s.Token}); m.Kind() != protocol.KindOK {
		t.Errorf("%#v", m)
	}
}

// TestSnapshotRules: an offset that is not the next, another connection's token, the limit, and what frees a slot.
func TestSnapshotRules(t *testing.T) {
	suite.Need(t, suite.Check)
	n := brokertest.Start(t, brokertest.Options{})
	c, other := n.Dial(t, "ops"), n.Dial(t, "ops")
	first := openSnapshot(t, c)
	for _, r := range []protocol.SnapshotRead{{Token: first.Token, Offset: 1, Max: 10}, {Token: first.Token, Max: 0}} {
		if m := c.Request(&r); brokertest.Code(m) != protocol.CodeInvalid {
			t.Errorf("%+v: %#v", r, m)
		}
	}

	if m := other.Request(&protocol.SnapshotRead{Token: first.Token, Max: 10}); brokertest.Code(
		m) != protocol.CodeNotFound {
		t.Errorf("another connection reads it: %#v", m)
	}

	openSnapshot(t, other)
	if m := c.Request(&protocol.SnapshotOpen{}); brokertest.Code(m) != protocol.CodeLimit {
		t.Errorf("a third one: %#v", m)
	}

	c.Request(&protocol.SnapshotClose{Token: first.Token})
	second := openSnapshot(t, c)
	other.Close()
	for { // the connection's end frees its slot, a moment later
		if m, ok := c.Request(&protocol.SnapshotOpen{}).(*protocol.Snapshot); ok {
			if m.Token == second.Token || m.Token == first.Token {
				t.Errorf("token %d again", m.Token)
			}
			return
		}
	}
}

// TestSnapshotLosesRight: a policy that takes the right away ends the reading at once.
func TestSnapshotLosesRight(t *testing.T) {
	n := brokertest.Start(t, brokertest.Options{
		Policy: brokertest.PolicyFor("ops", "publish", "\">\"") + "      - {verbs: [backup]}\n"})
	c := n.Dial(t, "ops")
	s := openSnapshot(t, c)
	if m := c.Request(&protocol.SnapshotRead{Token: s.Token, Max: 10}); m.Kind() != protocol.KindSnapshotData {
		t.Fatalf("%#v", m)
	}

	n.SetPolicy(t, brokertest.PolicyFor("ops", "publish", "\">\""))
	if m := c.Request(&protocol.SnapshotRead{Token: s.Token, Offset: 10, Max: 10}); brokertest.Code(
		m) != protocol.CodeDenied {
		t.Errorf("read without the right: %#v", m)
	}
}

// TestSnapshotIdle: a snapshot that nobody reads for a minute ends, and holds no disk space any more; one that is read
// lives on.
func TestSnapshotIdle(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		n := brokertest.Start(t, brokertest.Options{Memory: true})
		c := n.Dial(t, "ops")
		read, idle := openSnapshot(t, c), openSnapshot(t, c)
		for i := range 3 {
			time.Sleep(50 * time.Second)
			if m := c.Request(&protocol.SnapshotRead{Token: read.Token, Offset: uint64(i),
				Max: 1}); m.Kind() != protocol.KindSnapshotData {
				t.Fatalf("%#v", m)
			}
		}

		if m := c.Request(&protocol.SnapshotRead{Token: idle.Token, Max: 1}); brokertest.Code(
			m) != protocol.CodeNotFound {
			t.Errorf("nobody read it for 150 s: %#v", m)
		}

		openSnapshot(t, c) // its slot is free
		c.Close()
		n.Close()
	})
}
