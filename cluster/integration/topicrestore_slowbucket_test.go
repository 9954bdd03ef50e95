package integration

import (
	"context"
	"crypto/rand"
	"slices"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/cmd/topicrestore"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/archivetest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestRestoreDoesNotOutrunTheArchive(t *testing.T) {
	suite.Need(t, suite.Full)
	onSite(t, func(t *testing.T, s *site) {
		body := make([]byte, 512<<10)
		rand.Read(body)
		for range 6 {
			s.publish(slices.Repeat([]string{string(body)}, 24)...)
			s.AwaitComplete()
		}
		s.remove()
		s.AwaitComplete()

		// So close to its guard, a node keeps no entries for the archive.
		free := s.AwaitLeader().Replica.Space().Free
		s.Change = func(o *node.Options) {
			o.Replica.Archive.Keep = 24 * time.Hour
			o.Storage.SegmentBytes = 16 << 20
			o.Storage.GuardBytes = free * 3 / 4
		}
		s.Restart()

		s.Bucket.SetFault(func(ctx context.Context, r archivetest.Request) error {
			if r.Is("put", "log") {
				tick.Pause(ctx, 2*time.Second)
			}
			return r.Do()
		})

		_, err := s.restore(topicrestore.Options{})
		s.Check(err)

		status := s.AwaitComplete()
		if !status.GapFrom.IsZero() {
			t.Errorf("the archive has got a gap: %+v", status)
		}
	})
}
