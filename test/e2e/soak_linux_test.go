package e2e

import (
	"flag"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

var soakTime = flag.Duration("soak.time", 3*time.Minute, "how long S-02 lasts")

// soakRound is the interval after which records are verified and deleted, so that disk and memory do not limit the
// length of the test.
const soakRound = 20 * time.Second

// TestLongLoadLosesNothing: high load on three nodes from clients of each, without faults. Every record is acknowledged
// and read back from its offset, once, in order and unchanged. -soak.time sets another duration.
//
// Catalogue: S-02.
func TestLongLoadLosesNothing(t *testing.T) {
	suite.Need(t, suite.Nightly, "S-02")
	s := newThreeNodes(t)
	s.Start(threeNames...)
	total, start := int64(0), time.Now()
	for round := 0; time.Since(start) < *soakTime; round++ {
		var journals []*journal
		var published [3]int64
		var work sync.WaitGroup
		for i, name := range threeNames {
			j := &journal{t: t, c: s.dialFrom("orders", i), topic: fmt.Sprintf("soak.%d.%s", round, name),
				acked: make(chan int64, 1024), stop: make(chan struct{})}
			journals = append(journals, j)
			work.Go(func() { published[i] = j.publish() })
			work.Go(func() {
				for range j.acked {
				}
			})
		}

		select {
		case <-time.After(soakRound):
		case <-t.Context().Done():
		}

		for _, j := range journals {
			close(j.stop)
		}

		work.Wait()
		for i, j := range journals {
			j.verify(s.brokerProcess, published[i])
			if err := j.c.Topics().Delete(t.Context(), j.topic); err != nil {
				t.Fatal(err)
			}
			j.c.Close(t.Context())
			total += published[i]
		}

		if t.Failed() {
			t.FailNow()
		}
	}

	t.Logf("%d records of 1 KiB in %v, read back", total, time.Since(start).Round(time.Second))
}
