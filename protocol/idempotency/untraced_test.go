package idempotency_test

import (
	"testing"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/idempotency"
)

func TestOnlyTheDocumentedDigestIsDerived(t *testing.T) {
	plain := batch.AppendRecord(nil, &batch.Record{})
	traced := batch.AppendRecord(nil, &batch.Record{Headers: batch.Headers{{Name: "BAGGAGE"}, {Name: "baggage"}}})

	for name, c := range map[string]struct{ digest, sent, want [16]byte }{
		"documented":       {digest: idempotency.Hash("t -1", traced), want: idempotency.Hash("t -1", plain)},
		"the client's own": {digest: [16]byte{1}},
		"both its own":     {digest: [16]byte{1}, sent: [16]byte{2}, want: [16]byte{2}},
	} {
		m := &protocol.PlainPublish{Topic: "t", Key: [16]byte{1}, Digest: c.digest, UntracedDigest: c.sent,
			Batches: []protocol.PlainBatch{{Count: 1, Records: traced}}}
		if got := idempotency.UntracedPublish(m, traced); got != c.want {
			t.Errorf("%s: got %x, want %x", name, got, c.want)
		}
	}
}
