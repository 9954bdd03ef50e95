package soak

import (
	"context"
	"crypto/rand"
	"errors"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity/ca"
)

const (
	burster          = "burster" // a topic, and an identity whose quota allows a burst
	burstRecordBytes = 1_000_000
	burstRecords     = 12

	narrowBytesPerSecond  = 625_000   // 5 Mbit/s: a burst needs longer than any timeout between nodes
	replaceBytesPerSecond = 8_000_000 // 64 Mbit/s
)

// burstOverNarrowLink publishes a burst while a node is behind a narrow link. All nodes must catch up before the link
// is healed.
func burstOverNarrowLink(n *nemesis) {
	id := n.victim(nodes)
	count := burstRecords
	if id == n.status().Leader {
		count /= len(nodes) - 1 // the leader sends each record to all other nodes
	}

	n.whileShaped(id, narrowBytesPerSecond, func() {
		n.createTopic(burster, client.TopicSpec{MaxBytes: burstRecordBytes})
		n.must(n.Issue(ca.Request{Name: burster}))
		publisher := n.dial(burster, voters)
		defer closeClient(publisher)

		records := make([]client.Record, count)
		for i := range records {
			records[i].Body = make([]byte, burstRecordBytes)
			_, _ = rand.Read(records[i].Body)
		}

		began := time.Now()
		n.await("publish a burst", func(context.Context) error {
			// A repeat after attemptTimeout would be more load than the link can carry.
			ctx, cancel := context.WithTimeout(n.ctx, patience)
			defer cancel()

			var publishes []*client.Future
			for _, r := range records {
				publishes = append(publishes, publisher.PublishAsync(ctx, burster, r))
			}

			var errs []error
			for _, p := range publishes {
				_, err := p.Wait(ctx)
				errs = append(errs, err)
			}
			return errors.Join(errs...)
		})
		n.awaitCaughtUp(nodes)
		n.logf("  all nodes have the burst after %v", time.Since(began).Round(time.Second))
	})
}

// replaceOverNarrowLink makes a node copy all segments over a narrow link, while the load goes on.
func replaceOverNarrowLink(n *nemesis) {
	id := n.victim(nodes[1:])
	n.whileShaped(id, replaceBytesPerSecond, func() {
		replaceDiskOf(n, id)
		n.awaitCaughtUp(nodes)
	})
}

func (n *nemesis) whileShaped(id string, bytesPerSecond int, work func()) {
	heal := n.limitLink(id, bytesPerSecond, 100*time.Millisecond)
	defer heal()

	work()
}
