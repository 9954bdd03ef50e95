package integration

import (
	"testing"
	"testing/synctest"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestBatchesRespectTheRecordLimit publishes more small records than one batch may hold. The broker names no record of
// an oversized batch, so a miscount would fail all of them. test/clients covers the byte limit.
func TestBatchesRespectTheRecordLimit(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		cluster := brokertest.StartCluster(t, brokertest.Options{Memory: true})
		cert := cluster.PKI.Client("publisher")
		c, err := client.Dial(t.Context(), client.Options{Servers: []string{cluster.AwaitLeader().Addr},
			Dialer: cluster.DialContext, ServerName: "localhost", CertPEM: cert.CertPEM, KeyPEM: cert.KeyPEM,
			CAPEM: cluster.PKI.RootsPEM(), BatchBytes: 1 << 20})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close(t.Context())

		// The topic does not exist yet, so the records gather in full batches while the broker creates it.
		futures := make([]*client.Future, 3*batch.DefaultLimits().Records)
		for i := range futures {
			futures[i] = c.PublishAsync(t.Context(), "small", client.Record{})
		}

		for i, future := range futures {
			ack, err := future.Wait(t.Context())
			if err != nil || ack.Offset != int64(i) {
				t.Fatalf("record %d: got offset %d and %v, want it stored in order", i, ack.Offset, err)
			}
		}
	})
}
