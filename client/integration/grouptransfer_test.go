package integration

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestGroupSurvivesLeadershipTransfers transfers leadership repeatedly while members on every node work on what is
// published. Nobody fails and no lease expires, so every record is delivered once, and every acknowledgement counts,
// even those in flight when the coordinator moves.
//
// Catalogue: R-03.
func TestGroupSurvivesLeadershipTransfers(t *testing.T) {
	suite.Need(t, suite.Full)
	transfers := suite.Pick(2, 4, 100)
	withCluster(t, func(t *testing.T, s *testCluster) {
		admin := s.createClusterGroup(0, client.GroupSpec{AckWait: time.Minute})
		var mu sync.Mutex
		seen := map[int64]int{} // guarded by mu
		var work sync.WaitGroup
		var members []*client.Consumer

		for _, id := range s.IDs {
			k := s.member(s.Nodes[id], 7)
			members = append(members, k)
			work.Go(func() {
				for d, err := range k.Deliveries(context.Background()) { // until Close
					if err != nil {
						t.Errorf("%s: %v", id, err)
						return
					}

					mu.Lock()
					seen[d.Offset]++
					mu.Unlock()

					if d.Attempt != 1 {
						t.Errorf("record %d: delivery %d", d.Offset, d.Attempt)
					}

					time.Sleep(30 * time.Millisecond)
					if err := d.AckSync(t.Context()); err != nil {
						t.Errorf("record %d: %v", d.Offset, err)
					}
				}
			})
		}

		records, stop := 0, time.Now().Add(time.Duration(transfers)*3*time.Second)
		for transferAt := time.Now().Add(time.Second); time.Now().Before(stop); records++ {
			if _, err := admin.Publish(t.Context(), "orders", client.Record{Body: body(records)}); err != nil {
				t.Fatal(err)
			}
			if time.Now().After(transferAt) {
				transferAt = time.Now().Add(3 * time.Second)
				s.Leader().Replica.TransferLeadership(t.Context())
			}
			time.Sleep(20 * time.Millisecond)
		}

		for pending := uint64(1); pending > 0; time.Sleep(time.Second) {
			info, err := admin.Groups().Get(t.Context(), "billing")
			if err != nil {
				t.Fatal(err)
			}
			pending = info.Positions[0].Pending
		}

		for _, k := range members {
			k.Close()
		}

		work.Wait()
		for at := range int64(records) {
			if seen[at] != 1 {
				t.Errorf("record %d was delivered %d times", at, seen[at])
			}
		}
	})
}

// The pause is longest for a record whose member is gone, because the new leader waits for that member to claim it.
func TestLeaderChangePausesDeliveryForAbout5Seconds(t *testing.T) {
	suite.Need(t, suite.Full)
	for name, change := range map[string]func(*testCluster){
		"transfer": func(s *testCluster) { s.Leader().Replica.TransferLeadership(s.t.Context()) },
		"crash":    (*testCluster).killLeader,
	} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, func(t *testing.T, s *testCluster) {
				s.createClusterGroup(1, client.GroupSpec{AckWait: time.Hour})
				follower := s.follower()
				holder := follower.Dial(t, "holder")
				holder.Send(&protocol.Consume{Sub: 1, Group: "billing", Window: 1})
				time.Sleep(time.Second)
				waiting := s.member(follower, 1)

				holder.Close()
				began := time.Now()
				change(s)
				next(t, waiting)
				if took := time.Since(began); took < 4*time.Second || took > 6*time.Second {
					t.Errorf("the record was delivered after %v, want about 5 s", took)
				}
			})
		})
	}
}
