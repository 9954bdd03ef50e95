package integration

import (
	"context"
	"net"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// The broker names no record of an oversized batch, so a client that miscounts would fail valid records.

func TestBatchesRespectTheRecordLimit(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		publishAsBacklog(t, nil, make([]client.Record, batch.DefaultLimits().Records+1))
	})
}

func TestBatchesRespectTheByteLimit(t *testing.T) {
	const recordCount = 17
	body := make([]byte, 200)

	// Records with different keys wait separately, and are then merged into batches by their exact size.
	records := make([]client.Record, recordCount)
	for i := range records {
		records[i] = client.Record{Key: []byte{byte(i)}, Body: body}
	}
	totalBytes := recordCount * len(batch.AppendRecord(nil, &batch.Record{Key: []byte{0}, Body: body}))

	for name, limit := range map[string]int{"exactly at the limit": totalBytes, "one byte over": totalBytes - 1} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				setLimit := func(o *node.Options) {
					o.Limits.BatchBytes = limit
					o.Limits.RecordBytes = limit
				}
				publishAsBacklog(t, setLimit, records)
			})
		})
	}
}

// publishAsBacklog queues all records before the client can send any, so that its batches are as large as it allows.
// Every record must then be stored, in order.
func publishAsBacklog(t *testing.T, configure func(*node.Options), records []client.Record) {
	cluster := brokertest.StartCluster(t, brokertest.Options{Memory: true, Change: configure})

	var gate sync.RWMutex
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := cluster.DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return gatedReads{Conn: conn, gate: &gate}, nil
	}

	cert := cluster.PKI.Client("publisher")
	c, err := client.Dial(t.Context(), client.Options{Servers: []string{cluster.AwaitLeader().Addr}, Dialer: dial,
		ServerName: "localhost", CertPEM: cert.CertPEM, KeyPEM: cert.KeyPEM, CAPEM: cluster.PKI.RootsPEM(),
		BatchBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close(t.Context())

	// The client sends no record until it has read the topic's metadata.
	futures := make([]*client.Future, len(records))
	gate.Lock()
	for i, record := range records {
		futures[i] = c.PublishAsync(t.Context(), "backlog", record)
	}
	gate.Unlock()

	for i, future := range futures {
		ack, err := future.Wait(t.Context())
		if err != nil || ack.Offset != int64(i) {
			t.Fatalf("record %d: got offset %d and %v, want it stored in order", i, ack.Offset, err)
		}
	}
}

// gatedReads withholds received data while gate is locked.
type gatedReads struct {
	net.Conn
	gate *sync.RWMutex
}

func (c gatedReads) Read(buffer []byte) (int, error) {
	n, err := c.Conn.Read(buffer)

	c.gate.RLock()
	defer c.gate.RUnlock()
	return n, err
}
