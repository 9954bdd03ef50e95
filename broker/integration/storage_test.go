package integration

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestStorageRequests lists segments and extents page by page, and verifies and scrubs them.
func TestStorageRequests(t *testing.T) {
	suite.Need(t, suite.Check)
	dir := t.TempDir()
	n := brokertest.Start(t, brokertest.Options{Dir: dir})
	c := n.Dial(t, "admin")
	const topics, segments = 7, 4
	for i := range topics {
		c.Request(&protocol.TopicCreate{Name: fmt.Sprintf("t%d", i)})
	}
	for sequence := range uint64(segments) {
		for i := range topics {
			m := c.Request(&protocol.Publish{Batches: []protocol.PublishBatch{{Topic: fmt.Sprintf("t%d", i),
				Sequence: sequence, Count: 1,
				Records: batch.AppendRecord(nil, &batch.Record{Body: make([]byte, 3000)})}}})
			if m.Kind() != protocol.KindPublished {
				t.Fatalf("%#v", m)
			}
		}
		if err := n.Replica.Rotate(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if err := n.Log.WaitSealed(t.Context(), segments); err != nil {
		t.Fatal(err)
	}

	var list []protocol.SegmentInfo
	for after := uint64(0); ; {
		page, ok := c.Request(&protocol.StorageStatus{After: after, Max: 2}).(*protocol.Storage)
		if !ok || len(page.Info.Segments) > 2 || page.Info.Free == 0 || page.Info.LogLast == 0 ||
			page.Info.Scrub.Sealed != segments {
			t.Fatalf("%+v", page)
		}
		list = append(list, page.Info.Segments...)
		after = list[len(list)-1].Last
		if !page.More {
			break
		}
	}
	if len(list) != segments+1 {
		t.Fatalf("%d segments: %+v", len(list), list)
	}
	for i, s := range list[:segments] {
		if s.State != protocol.SegmentSealed || s.First != uint64(i+1) || s.Records != topics ||
			s.Partitions != topics || len(s.Digest) != 32 || s.Checked.IsZero() || len(s.Files) < 4 || s.From == 0 ||
			s.Index <= s.From {
			t.Errorf("segment %d: %+v", i, s)
		}
	}
	if last := list[segments]; last.State != protocol.SegmentActive || last.Digest != "" {
		t.Errorf("the last: %+v", last)
	}

	var extents []protocol.ExtentInfo
	for from := uint64(0); ; {
		page, ok := c.Request(&protocol.StorageExtents{Segment: list[1].Name, From: from, Max: 3}).(*protocol.Extents)
		if !ok || len(page.Extents) > 3 {
			t.Fatalf("%+v", page)
		}
		extents = append(extents, page.Extents...)
		from = extents[len(extents)-1].Partition + 1
		if !page.More {
			break
		}
	}
	if len(extents) != topics {
		t.Errorf("%d extents: %+v", len(extents), extents)
	}
	for _, e := range extents {
		if e.Base != 1 || e.Next != 2 || e.Bytes < 3000 || e.First.IsZero() {
			t.Errorf("extent %+v", e)
		}
	}

	for _, m := range []protocol.Message{&protocol.StorageExtents{Segment: "none"},
		&protocol.StorageVerify{Segment: "none"}} {
		if m := c.Request(m); brokertest.Code(m) != protocol.CodeNotFound {
			t.Errorf("%#v", m)
		}
	}
	if m := c.Request(&protocol.StorageVerify{Segment: list[0].Name, BytesPerSecond: 1}); brokertest.Code(
		m) != protocol.CodeInvalid {
		t.Errorf("one byte a second: %#v", m)
	}
	if m, ok := c.Request(&protocol.StorageVerify{Segment: list[0].Name}).(*protocol.StorageVerified); !ok ||
		m.Segment.Error != "" || m.Segment.Checked.Before(list[0].Checked) {
		t.Errorf("verify: %#v", m)
	}
	name := filepath.Join(list[1].Dir, "MANIFEST")
	b, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	b[len(b)-1] ^= 1
	if err := os.WriteFile(name, b, 0o600); err != nil {
		t.Fatal(err)
	}
	if m, ok := c.Request(&protocol.StorageVerify{Segment: list[1].Name}).(*protocol.StorageVerified); !ok ||
		m.Segment.Error == "" || m.Segment.State != protocol.SegmentDamaged {
		t.Errorf("verify of a damaged one: %#v", m)
	}
	if m, ok := c.Request(&protocol.StorageScrub{Start: true}).(*protocol.StorageScrubbed); !ok ||
		m.Scrub.Asked.IsZero() || m.Scrub.Damaged != 1 || m.Scrub.Sealed != segments {
		t.Errorf("scrub: %#v", m)
	}
}
