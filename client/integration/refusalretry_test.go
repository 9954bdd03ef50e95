package integration

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
)

const (
	interruptedRecords = 50
	oversizedPosition  = 20
)

// publishAcrossKill publishes records to a topic with a size limit, and kills the broker before any response arrives.
// One record has 2,000 bytes. beforeKill runs once the broker has handled the first attempt.
func publishAcrossKill(t *testing.T, limit uint64, beforeKill func(*farCluster)) (*client.Client, []*client.Future) {
	cluster := startFarCluster(t, brokertest.Options{Nodes: 1})
	check(t, errOf(cluster.admin.Topics().Create(t.Context(), "small", client.TopicSpec{MaxMessageBytes: limit})))

	var first net.Conn
	var dialed sync.Once
	options := cluster.far
	options.Dialer = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := cluster.far.Dialer(ctx, network, address)
		dialed.Do(func() { first = conn })
		return conn, err
	}
	options.BatchBytes = 4096 // Further batches are in flight behind the one with the large record.
	c, err := client.Dial(t.Context(), options)
	check(t, err)
	check(t, errOf(c.Publish(t.Context(), "small", client.Record{})))

	cluster.Clients.Hold("n1.client", "far")
	futures := make([]*client.Future, interruptedRecords)
	for i := range futures {
		record := client.Record{Key: body(i), Body: make([]byte, 100)}
		if i == oversizedPosition {
			record.Body = make([]byte, 2000)
		}
		futures[i] = c.PublishAsync(t.Context(), "small", record)
	}
	time.Sleep(farTrip)

	beforeKill(cluster)
	cluster.Kill("n1")
	check(t, first.Close()) // Otherwise the held responses would still arrive.
	synctest.Wait()
	cluster.Clients.Release("n1.client", "far")
	cluster.Start("n1")
	return c, futures
}

// storedKeys returns the keys that publishAcrossKill has stored.
func storedKeys(t *testing.T, c *client.Client) (keys []string) {
	options := client.SubscribeOptions{Topics: []string{"small"}, From: client.AtOffset(1), StopAtEnd: true}
	check(t, c.SubscribeFunc(t.Context(), options, func(m *client.Message) error {
		keys = append(keys, string(m.Key))
		return nil
	}))
	return keys
}

func TestGoodRecordsOfAnInterruptedBatchAreStoredOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, futures := publishAcrossKill(t, 1000, func(*farCluster) {})
		defer c.Close(t.Context())

		var want []string
		for i, future := range futures {
			ack, err := future.Wait(t.Context())
			if i == oversizedPosition {
				if !errors.Is(err, client.ErrTooLarge) {
					t.Errorf("the oversized record: got %v, want too_large", err)
				}
				continue
			}

			want = append(want, string(body(i)))
			if err != nil || ack.Offset != int64(len(want)) {
				t.Fatalf("record %d: got offset %d and %v, want offset %d", i, ack.Offset, err, len(want))
			}
		}

		if got := storedKeys(t, c); !slices.Equal(got, want) {
			t.Errorf("got the keys %q, want %q", got, want)
		}
	})
}

func TestStoredBatchIsNotStoredAgainAfterItsLimitWasLowered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, futures := publishAcrossKill(t, 3000, func(cluster *farCluster) {
			check(t, errOf(cluster.admin.Topics().Alter(t.Context(), "small", client.TopicSpec{MaxMessageBytes: 1000})))
		})
		defer c.Close(t.Context())

		var want []string
		for i, future := range futures {
			want = append(want, string(body(i)))
			_, err := future.Wait(t.Context())
			if _, unknown := errors.AsType[*client.UnknownOutcomeError](err); err != nil && !unknown {
				t.Errorf("record %d is stored, but got %v", i, err)
			}
			if errors.Is(err, client.ErrTooLarge) != (i == oversizedPosition) {
				t.Errorf("record %d: got %v, want too_large only for the oversized record", i, err)
			}
		}

		if got := storedKeys(t, c); !slices.Equal(got, want) {
			t.Errorf("got the keys %q, want %q", got, want)
		}
	})
}
