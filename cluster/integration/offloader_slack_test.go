package integration

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/test/harness/archivetest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// retentionDelay covers the interval between two checks of the limits, and the round of the offloader that has one.
const retentionDelay = cluster.RetainEveryDefault + 2*time.Second

func TestTierExceedsMaxAgeByAtMostOnePercent(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		const age = 30 * time.Minute // 1% of it is longer than retentionDelay
		s := archivetest.TieredSite{Site: archivetest.StartSite(t, 0)}
		spec := archivetest.MoveSoon
		spec.MaxAge = age
		s.Create("a", spec)
		written := time.Now()
		s.Write("a", 1, 100)

		// A younger record makes the limit fall inside the tier, where the slack applies.
		time.Sleep(age / 2)
		s.Write("a", 1, 100)
		s.AwaitMoved("a")

		time.Sleep(age - time.Second - time.Since(written))
		s.WantRecords("a", 0, 2)
		time.Sleep(age + age/100 + retentionDelay - time.Since(written))
		s.WantRecords("a", 1, 2)
	})
}

func TestTierExceedsMaxBytesByAtMostOnePercentAndABatch(t *testing.T) {
	suite.Need(t, suite.Full)
	for name, c := range map[string]struct {
		limit                       uint64
		rounds, batches, batchBytes int
		slack                       uint64 // beyond 1%
	}{
		"small batches": {limit: 2_000_000, rounds: 16, batches: 10, batchBytes: 20_000, slack: 256 << 10},
		"large batches": {limit: 1_100_000, rounds: 4, batches: 1, batchBytes: 1_000_000, slack: 1_000_000},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := archivetest.TieredSite{Site: archivetest.StartSite(t, 0)}
				s.Create("a", client.TopicSpec{Tiered: true, LocalAge: time.Second, MaxBytes: c.limit})
				most := c.limit + c.limit/100 + c.slack

				for round := range c.rounds {
					s.Write("a", c.batches, c.batchBytes)
					s.AwaitMoved("a")
					time.Sleep(retentionDelay)
					if stored := s.StoredBytes("a"); stored > most {
						t.Fatalf("round %d: the bucket has %d bytes, want at most %d", round, stored, most)
					}
				}
			})
		})
	}
}
