package integration

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
)

// TestDeliverSharesPublishers: a DELIVER for many partitions names each publisher once, if the client reads short
// batches. They restore to what other clients get.
func TestDeliverSharesPublishers(t *testing.T) {
	const topics = 20
	n := brokertest.Start(t, brokertest.Options{})
	plain, short := n.Dial(t, "plain"), n.Connect(t, n.PKI.Client("short"))
	short.Hello(protocol.FeatureShortBatches)
	if !slices.Contains(short.Welcome.Features, protocol.FeatureShortBatches) {
		t.Errorf("features %q", short.Welcome.Features)
	}

	publish := &protocol.Publish{}
	for i := range topics {
		publish.Batches = append(publish.Batches, protocol.PublishBatch{Topic: fmt.Sprint("t.", i), Count: 1,
			Records: batch.AppendRecord(nil, &batch.Record{Body: []byte{byte(i)}})})
	}

	for _, r := range []*brokertest.Raw{plain, short} {
		if m := r.Request(publish); m.Kind() != protocol.KindPublished {
			t.Fatalf("%#v", m)
		}
	}

	read := func(r *brokertest.Raw) *protocol.Deliver {
		r.Request(&protocol.Subscribe{Sub: 1, Patterns: []string{"t.*"}, Start: protocol.StartEarliest,
			CreditBytes: 1 << 30, CreditRecords: 1 << 30})
		return r.Receive().(*protocol.Deliver)
	}

	want, got := read(plain), read(short)
	if len(want.Publishers) != 0 || len(got.Publishers) != 2 || len(got.Parts) != topics {
		t.Fatalf("%d and %d publishers, %d parts", len(want.Publishers), len(got.Publishers), len(got.Parts))
	}

	for _, p := range got.Parts {
		other := want.Parts[slices.IndexFunc(want.Parts, func(o protocol.DeliverPart) bool { return o.Topic == p.Topic })]
		full, err := batch.Publishers(got.Publishers).Restore(nil, p.Batches, math.MaxInt)
		if err != nil || !bytes.Equal(full, other.Batches) || 2*len(p.Batches) > len(full) {
			t.Errorf("%s: %x restores to %x, want %x: %v", p.Topic, p.Batches, full, other.Batches, err)
		}
	}
}
