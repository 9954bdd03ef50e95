package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/group"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// createJobs publishes records as one batch to the topic "jobs", and creates the group "workers" for them. It returns
// the ID of the partition.
func createJobs(t *testing.T, n *brokertest.Node, spec protocol.GroupSpec, records []batch.Record) uint64 {
	t.Helper()
	var encoded []byte
	for i := range records {
		encoded = batch.AppendRecord(encoded, &records[i])
	}

	admin := n.Dial(t, "admin")
	mustSucceed(t, admin, &protocol.Publish{Producer: [16]byte{1},
		Batches: []protocol.PublishBatch{{Topic: "jobs", Count: uint32(len(records)), Records: encoded}}})

	spec.Topics = []string{"jobs"}
	spec.MaxInFlight = 100_000
	mustSucceed(t, admin, &protocol.GroupCreate{Name: "workers", Spec: spec, Start: protocol.StartEarliest})
	return admin.Request(&protocol.TopicGet{Name: "jobs"}).(*protocol.Topic).Info.Offsets[0].ID
}

// firstDeliveries lists the first delivery of count records from an offset on.
func firstDeliveries(partition uint64, from, count int) []protocol.HeldRecord {
	held := make([]protocol.HeldRecord, count)
	for i := range held {
		held[i] = protocol.HeldRecord{ID: partition, Offset: int64(from + i), Attempt: 1}
	}
	return held
}

func receiveLeases(t *testing.T, member *brokertest.Raw, count int) {
	t.Helper()
	for count > 0 {
		for _, run := range leaseRuns(t, member) {
			count -= int(run.Count)
		}
	}
}

func workersInfo(t *testing.T, n *brokertest.Node) protocol.GroupInfo {
	t.Helper()
	return n.Dial(t, "admin").Request(&protocol.GroupGet{Name: "workers"}).(*protocol.ConsumerGroup).Info
}

// wantIntactLinks checks that no link between the nodes has broken, and that none has refused a message.
func wantIntactLinks(t *testing.T, s *brokertest.Cluster) {
	t.Helper()
	for id, n := range s.Nodes {
		families, err := n.Registry.Gather()
		noError(t, err)
		for _, family := range families {
			for _, m := range family.GetMetric() {
				if strings.HasPrefix(family.GetName(), "waxwing_peer_link_") && m.GetCounter().GetValue() > 0 {
					t.Errorf("%s has %s %v, want 0", id, family.GetName(), m)
				}
			}
		}
	}
}

func TestExpiredRecordsDoNotHoldUpAMemberOnAFollower(t *testing.T) {
	suite.Need(t, suite.Check)
	expired, live := batch.Record{TTL: time.Second}, batch.Record{}
	for _, c := range []struct {
		name    string
		records []batch.Record
		live    int
	}{
		{"20,000 in a row", append(slices.Repeat([]batch.Record{expired}, 20_000), live), 1},
		{"999 gaps", slices.Repeat([]batch.Record{expired, live}, 999), 999},
		{"1,000 gaps", slices.Repeat([]batch.Record{expired, live}, 1000), 1000},
		{"1,001 gaps", slices.Repeat([]batch.Record{expired, live}, 1001), 1001},
	} {
		t.Run(c.name, func(t *testing.T) {
			withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
				createJobs(t, s.AwaitLeader(), protocol.GroupSpec{}, c.records)
				time.Sleep(2 * time.Second)

				member := s.Followers()[0].Dial(t, "user")
				member.Send(&protocol.Consume{Sub: 1, Group: "workers", Window: group.WindowMax})
				receiveLeases(t, member, c.live)
				time.Sleep(time.Second)

				if got := workersInfo(t, s.Leader()).Positions[0].Pending; int(got) != c.live {
					t.Errorf("%d records are not settled, want the %d live ones", got, c.live)
				}
				wantIntactLinks(t, s)
			})
		})
	}
}

// A node remembers more records of a member than its window if they were never settled. The leader must still learn
// that the member leaves.
func TestMemberOnAFollowerLeavesWithMoreThanItsWindow(t *testing.T) {
	suite.Need(t, suite.Check)
	for _, remembered := range []int{group.WindowMax - 1, group.WindowMax, group.WindowMax + 1} {
		t.Run(fmt.Sprint(remembered), func(t *testing.T) {
			withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
				partition := createJobs(t, s.AwaitLeader(), protocol.GroupSpec{}, make([]batch.Record, 1))
				member := s.Followers()[0].Dial(t, "user")
				member.Send(&protocol.Consume{Sub: 1, Group: "workers", Window: group.WindowMax,
					Held: firstDeliveries(partition, 1, remembered-1)})
				receiveLeases(t, member, 1)

				member.Send(&protocol.Unsubscribe{Sub: 1})
				time.Sleep(time.Second)

				if got := workersInfo(t, s.Leader()).Members.Count; got != 0 {
					t.Errorf("the group has %d members, want none", got)
				}
				wantIntactLinks(t, s)
			})
		})
	}
}

// Each request of a group passes a follower up to its limit. Beyond the limit only its client notices.
func TestRequestsOfGroupsAtTheirLimits(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		partition := createJobs(t, s.AwaitLeader(), protocol.GroupSpec{}, make([]batch.Record, 20_000))
		nack := protocol.Settlement{Op: protocol.SettleNack, ID: partition, Count: 1, Attempt: 99,
			Reason: strings.Repeat("x", 512)}

		for _, c := range []struct {
			name    string
			limit   int
			request func(n int) protocol.Message
		}{
			{"records of a take", 1000, func(n int) protocol.Message {
				return &protocol.Take{Sub: 2, Group: "workers", Max: uint32(n)}
			}},
			{"wait of a take", 60_000, func(n int) protocol.Message {
				return &protocol.Take{Sub: 2, Group: "workers", Max: 1, WaitMs: uint64(n)}
			}},
			{"settlements of taken records", 1000, func(n int) protocol.Message {
				items := slices.Repeat([]protocol.TakeSettlement{{Settlement: nack}}, n)
				return &protocol.TakeSettle{Group: "workers", Items: items}
			}},
			{"settlements", 1000, func(n int) protocol.Message {
				return &protocol.Settle{Sub: 1, Items: slices.Repeat([]protocol.Settlement{nack}, n)}
			}},
			{"settled records", 10_000, func(n int) protocol.Message {
				item := nack
				item.Count = uint32(n)
				return &protocol.Settle{Sub: 1, Items: []protocol.Settlement{item}}
			}},
			{"held records", 10_000, func(n int) protocol.Message {
				return &protocol.Consume{Sub: 2, Group: "workers", Window: 1, Held: firstDeliveries(partition, 0, n)}
			}},
			{"window", 10_000, func(n int) protocol.Message {
				return &protocol.Consume{Sub: 2, Group: "workers", Window: uint32(n)}
			}},
			{"filters", 16, func(n int) protocol.Message {
				spec := protocol.GroupSpec{Topics: []string{"jobs"}}
				for i := range n {
					spec.Filters = append(spec.Filters, protocol.HeaderFilter{Name: fmt.Sprint("h", i)})
				}
				return &protocol.GroupCreate{Name: fmt.Sprint("g", n), Spec: spec, Start: protocol.StartEarliest}
			}},
		} {
			for n := c.limit - 1; n <= c.limit+1; n++ {
				member := s.Followers()[0].Dial(t, "admin")
				mustSucceed(t, member, &protocol.Consume{Sub: 1, Group: "workers", Member: [16]byte{1}, Window: 1})

				code := brokertest.Code(member.Request(c.request(n)))
				if refused := code != 0; refused != (n > c.limit) {
					t.Errorf("%s: %d gets code %v, and the limit is %d", c.name, n, code, c.limit)
				}
				time.Sleep(200 * time.Millisecond)
				member.Close()
			}
		}
		wantIntactLinks(t, s)
	})
}
