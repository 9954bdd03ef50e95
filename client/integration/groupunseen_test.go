package integration

import (
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestGroupUnseen: when a member closes, records that its program never got do not count as delivered. Those that it
// got do.
func TestGroupUnseen(t *testing.T) {
	_, c := groupFixture(t, 20, client.GroupSpec{MaxDeliver: 2})
	for round := range int64(5) {
		k := openConsumer(t, c, 10)
		if d := next(t, k); d.Offset != round || d.Attempt != 1 {
			t.Fatalf("record %d, delivery %d, want %d, 1", d.Offset, d.Attempt, round)
		} else {
			d.Ack()
		}
		if err := k.Close(); err != nil {
			t.Fatal(err)
		}
	}

	k := openConsumer(t, c, 10)
	next(t, k)
	if err := k.Close(); err != nil {
		t.Fatal(err)
	}

	k = openConsumer(t, c, 10)
	for range 15 {
		d, want := next(t, k), uint64(1)
		if d.Offset == 5 {
			want = 2
		}
		if d.Attempt != want {
			t.Errorf("record %d: delivery %d, want %d", d.Offset, d.Attempt, want)
		}
		d.Ack()
	}

	if info, err := c.Groups().Get(t.Context(), "billing"); err != nil || info.Positions[0].Retries != 1 ||
		info.Positions[0].Parked != 0 {
		t.Errorf("%+v, %v", info.Positions, err)
	}
}

// TestGroupSlowProgram: no delivery fails while the program works on another record. A stuck member loses its record.
func TestGroupSlowProgram(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *testCluster) {
		c := s.dial(s.Leader())
		if _, err := c.Topics().Create(t.Context(), "orders", client.TopicSpec{}); err != nil {
			t.Fatal(err)
		}

		publishMany(t, c, 20)
		spec := client.GroupSpec{Topics: []string{"orders"}, AckWait: time.Second}
		if _, err := c.Groups().Create(t.Context(), "billing", spec, client.Earliest()); err != nil {
			t.Fatal(err)
		}

		k := openConsumer(t, s.dial(s.follower()), 15)
		for i := range int64(6) {
			d := next(t, k)
			if d.Offset != i || d.Attempt != 1 {
				t.Fatalf("record %d, delivery %d, want %d, 1", d.Offset, d.Attempt, i)
			}
			time.Sleep(800 * time.Millisecond)
			if err := d.AckSync(t.Context()); err != nil {
				t.Fatalf("record %d: %v", i, err)
			}
		}

		next(t, k) // and nothing more: the program is stuck
		time.Sleep(5 * time.Second)
		if d := next(t, openConsumer(t, c, 15)); d.Offset != 6 || d.Attempt != 2 {
			t.Errorf("record %d, delivery %d of a member that is stuck", d.Offset, d.Attempt)
		}
	})
}
