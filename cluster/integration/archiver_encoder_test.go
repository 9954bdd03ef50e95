package integration

import (
	"fmt"
	"iter"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/snapshot"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/archivetest"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestReplicasMayHaveDifferentEncoders: nodes with three versions of zstd compact the same batches. They store
// different bytes, but agree on their segments, and a restore can mix what they have uploaded.
func TestReplicasMayHaveDifferentEncoders(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.StartSite(t, 3)
		for id, option := range map[string]zstd.EOption{"n1": zstd.WithEncoderLevel(zstd.SpeedFastest),
			"n2": zstd.WithEncoderCRC(false), "n3": zstd.WithEncoderPadding(1 << 20)} { // n3 gives up compressing
			encoder, err := zstd.NewWriter(nil, option, zstd.WithEncoderConcurrency(1))
			s.Check(err)
			compressor := brokertest.Field[batch.Compressor](s.Nodes[id].Log, "compressor")
			*brokertest.Field[*zstd.Encoder](compressor, "encoder") = encoder
		}
		compactCompressedBatch(s)

		sizes := map[uint64]bool{}
		first, _ := s.Nodes["n1"].Log.Exporter.Listing()
		for id, n := range s.Nodes {
			listing, _ := n.Log.Exporter.Listing()
			last := listing.Segments[len(listing.Segments)-1]
			if last.Generation == 0 || last.ID != first.Segments[len(first.Segments)-1].ID {
				t.Fatalf("the last segment of %s is not the compacted one: %+v", id, listing.Segments)
			}
			sealed, _ := n.Log.Sealed()
			sizes[sealed[len(sealed)-1].Bytes] = true
			if list := first.Differences(listing); len(list) > 0 {
				t.Errorf("n1 and %s disagree: %+v", id, list)
			}
		}
		if len(sizes) != 3 {
			t.Fatalf("the segments have the sizes %v, want three different ones", sizes)
		}
		verifyMixedBase(s, s.Nodes["n2"], s.Nodes["n3"])
	})
}

// compactCompressedBatch leaves a last segment with a batch that has lost half of its records.
func compactCompressedBatch(s *archivetest.Site) {
	ctx, random := s.T.Context(), rand.New(rand.NewPCG(1, 1))
	_, err := s.Client.Topics().Create(ctx, "table", client.TopicSpec{Compact: true, MinAge: time.Second})
	s.Check(err)
	var records []client.AtomicRecord
	for i := range 2000 {
		records = append(records, client.AtomicRecord{Topic: "table", Record: client.Record{Key: fmt.Append(nil, i/2),
			Body: fmt.Appendf(nil, "%-200d", random.Uint32())}})
	}

	_, err = s.Client.PublishAtomic(ctx, records...)
	s.Check(err)
	s.Rotate()
	time.Sleep(10 * time.Second)
	synctest.Wait()
}

// verifyMixedBase stores the segments of one node and the base of another, and reads them as a restore does.
func verifyMixedBase(s *archivetest.Site, one, another *brokertest.Node) {
	ctx, catalog := s.T.Context(), s.Catalog()
	w := archive.Writer{Cluster: catalog.Cluster, Node: one.ID, Recipients: s.Recipients, Signer: one.Identity.Signer()}
	head := snapshot.Head{Cluster: catalog.Cluster, Node: one.ID}
	segments, rest := one.Log.Exporter.Pin(), another.Log.Exporter.Pin()
	defer segments.Release()
	defer rest.Release()
	var base archive.Base
	ids, _ := segments.Segments()
	for _, id := range ids {
		export, err := segments.ExportSegment(id, head)
		s.Check(err)
		defer export.Close()
		object, err := w.Segment(id, 1, export)
		s.Check(err)
		s.Check(s.Bucket.Put(ctx, object.Name, object))
		base.Segments = append(base.Segments, archive.Segment{ID: id, Name: object.Name, Sum: object.Sum()})
	}
	export, err := rest.ExportCheckpoint(head)
	s.Check(err)
	defer export.Close()
	base.Index, base.From = export.Head().Index, export.Head().Index
	object, err := w.Base(base, export)
	s.Check(err)
	s.Check(s.Bucket.Put(ctx, object.Name, object))

	stream, err := catalog.Open(ctx, base)
	s.Check(err)
	defer stream.Close()
	_, err = storage.VerifySnapshot(ctx, stream, func(chunks iter.Seq2[[]byte, error]) error {
		for range chunks {
		}
		return nil
	})
	s.Check(err)
}
