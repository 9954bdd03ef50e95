package integration

import (
	"crypto/rand"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// scheduleBytes schedules an incompressible record for tomorrow.
func scheduleBytes(t *testing.T, c *client.Client, name string, size int) (id uint64, _ error) {
	body := make([]byte, size)
	rand.Read(body)
	s, err := c.Schedule(t.Context(), name, client.Record{Body: body}, client.Delay(24*time.Hour))
	return s.ID, err
}

func TestScheduledRecordsCountAgainstTheStorageQuota(t *testing.T) {
	document := withQuota(`{topics: team, storage: 100KiB}`)
	withAllPorts(t, brokertest.Options{Policy: document}, func(t *testing.T, n *brokertest.Node) {
		c := clientAt(t, n, "other")
		var ids []uint64
		for range 10 {
			id, err := scheduleBytes(t, c, "team", 10<<10)
			noError(t, err)
			ids = append(ids, id)
		}

		time.Sleep(2 * time.Minute)
		if _, err := scheduleBytes(t, c, "team", 1); !errors.Is(err, client.ErrLimit) {
			t.Fatalf("got %v, want a full quota", err)
		}
		webtest.Dial(t, n, "other").Do("POST", "/v1/topics/team/records", "x").Want(429, "quotas[0]")
		fillTopic(t, c, "neighbor", 1, 1)

		for _, id := range ids {
			noError(t, c.CancelScheduled(t.Context(), id))
		}
		time.Sleep(time.Second)
		fillTopic(t, c, "team", 1, 1)
	})
}

func TestRepeatsOfAScheduleUseNoStorageQuota(t *testing.T) {
	document := withQuota(`{topics: team, storage: 100KiB}`)
	withAllPorts(t, brokertest.Options{Policy: document}, func(t *testing.T, n *brokertest.Node) {
		h := webtest.Dial(t, n, "other")
		const path = "/v1/topics/team/scheduled?due=1h"
		record := func(letter string) string { return `{"body":"` + strings.Repeat(letter, 30<<10) + `"}` }

		for range 6 {
			h.Do("POST", path, record("x"), "Idempotency-Key", "a").Want(200)
			h.Do("POST", path, record("y"), "Idempotency-Key", "a").Want(409)
		}
		h.Do("POST", "/v1/topics/team/records", "x").Want(200)
	})
}

func TestCanceledRecordsCannotFillTheDisk(t *testing.T) {
	suite.Need(t, suite.Check)
	const quotaBytes = 1 << 20

	document := withQuota(`{topics: team, storage: 1MiB}`)
	withAllPorts(t, brokertest.Options{Policy: document}, func(t *testing.T, n *brokertest.Node) {
		c := clientAt(t, n, "other")
		_, err := scheduleBytes(t, c, "team", 1)
		noError(t, err)

		// No time passes in a round, so the leader cannot keep up.
		for round := range 3 {
			accepted := 0
			for range 30 {
				id, err := scheduleBytes(t, c, "team", 100<<10)
				if errors.Is(err, client.ErrLimit) {
					break
				}
				noError(t, err)
				noError(t, c.CancelScheduled(t.Context(), id))
				accepted += 100 << 10
			}
			if accepted < quotaBytes*3/4 || accepted > quotaBytes*5/4 {
				t.Errorf("round %d: %d bytes were accepted, want about %d", round, accepted, quotaBytes)
			}

			time.Sleep(time.Second)
			view := n.Replica.View()
			if kept, _ := view.Partition(view.SchedulePartition()); kept.Next-kept.Low != 1 {
				t.Fatalf("round %d: the offsets %d to %d are kept, want one record", round, kept.Low, kept.Next)
			}
		}
	})
}

func TestSmallCanceledRecordsDoNotRewriteLargeOnes(t *testing.T) {
	suite.Need(t, suite.Full)
	withAllPorts(t, brokertest.Options{}, func(t *testing.T, n *brokertest.Node) {
		c := clientAt(t, n, "other")
		large, err := scheduleBytes(t, c, "neighbor", 900<<10)
		noError(t, err)

		for range 1_100 {
			id, err := scheduleBytes(t, c, "team", 1)
			noError(t, err)
			noError(t, c.CancelScheduled(t.Context(), id))
		}

		time.Sleep(time.Second)
		if s, _ := n.Replica.View().ScheduledRecord(topic.Offset(large)); s.At != 0 {
			t.Errorf("the large record was copied to offset %d", s.At)
		}
	})
}

func TestScheduledRecordCountsTwiceAgainstThePublishQuota(t *testing.T) {
	withAllPorts(t, brokertest.Options{Policy: noisyMay("publish: 1KiB/s")}, func(t *testing.T, n *brokertest.Node) {
		c := clientAt(t, n, "noisy")
		_, err := scheduleBytes(t, c, "t", 10<<10)
		noError(t, err)

		began := time.Now()
		fillTopic(t, c, "t", 1, 1)
		if waited := time.Since(began); waited < 19*time.Second || waited > 21*time.Second {
			t.Errorf("the next publish waited %v, want 20s", waited)
		}
	})
}
