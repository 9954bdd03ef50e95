package kafka_test

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// epochFollower takes the leader of partition 0 only from Metadata with a higher epoch, as librdkafka 2.4 does.
type epochFollower struct {
	*world
	topic         string
	leader, epoch int32
}

// refresh asks every running node.
func (f *epochFollower) refresh() {
	for _, n := range f.Nodes {
		k := kafkatest.Dial(f.t, n, "app")
		if p := (console{k: k, topic: f.topic}).partitions()[0]; p.LeaderEpoch > f.epoch {
			f.leader = p.Leader
			f.epoch = p.LeaderEpoch
		}
		k.Conn.Close()
	}
}

func (f *epochFollower) wantLeader(n *brokertest.Node) {
	f.t.Helper()
	f.refresh()
	if got := brokerNumber(n); f.leader != got {
		f.t.Fatalf("in epoch %d the client follows broker %d, but %d leads", f.epoch, f.leader, got)
	}
}

// elect moves the leadership as fast as it can, and checks that the client follows each time.
func (f *epochFollower) elect(times int) {
	f.t.Helper()
	for range times {
		old := f.AwaitLeader()
		old.Replica.TransferLeadership(f.t.Context())
		want(f.t, f.AwaitLeader() != old, true)
		f.wantLeader(f.AwaitLeader())
	}
}

func brokerNumber(n *brokertest.Node) int32 {
	for _, b := range n.Replica.View().KafkaBrokers() {
		if b.Node == n.ID {
			return b.Number
		}
	}
	return -1
}

func TestLeaderEpochRisesAtAnElection(t *testing.T) {
	suite.Need(t, suite.Check)
	inWorld(t, brokertest.Options{Nodes: 3}, func(t *testing.T, w *world) {
		tick.Pause(t.Context(), time.Second)
		client := &epochFollower{world: w, topic: "a"}
		client.wantLeader(w.AwaitLeader())
		first := client.epoch
		w.publish("a", "before")

		client.elect(5)
		w.Kill(w.AwaitLeader().ID)
		client.wantLeader(w.AwaitLeader())
		w.publish("a", "after")

		// No client reports a truncation or has its commit lowered, whichever of these epochs it knows.
		k := epochs{kafkatest.Dial(t, w.Followers()[0], "app")}
		for _, epoch := range []int32{1, first, client.epoch} {
			want(t, k.end(client.epoch, epoch), "0 1 2")
			want(t, k.latest(epoch), "0 1 2")
		}
		want(t, k.latest(client.epoch+100), "75 -1 -1")

		k = epochs{kafkatest.Dial(t, w.AwaitLeader(), "app")}
		want(t, k.commit("", -1, 1, 1), "0 1 1")
		want(t, k.commit("", -1, first, 2), "0 1 2")
	})
}

func TestLeaderEpochRisesForAssignedReplicas(t *testing.T) {
	suite.Need(t, suite.Check)
	inWorld(t, brokertest.Options{Nodes: 3}, func(t *testing.T, w *world) {
		tick.Pause(t.Context(), time.Minute)
		first, second := w.Followers()[0], w.Followers()[1]
		admin := console{k: kafkatest.Dial(t, w.Leader(), "ops"), topic: "assigned"}
		want(t, admin.createAssigned([]int32{brokerNumber(first), brokerNumber(second)}), 0)
		client := &epochFollower{world: w, topic: admin.topic}
		client.wantLeader(first)

		// The client asks all the time, so it would keep an answer that pairs the new epoch with the old leader.
		follow := func(n *brokertest.Node) {
			t.Helper()
			for range 100 {
				client.refresh()
				tick.Pause(t.Context(), 50*time.Millisecond)
			}
			client.wantLeader(n)
		}
		w.Kill(first.ID)
		follow(second)
		w.Start(first.ID)
		follow(w.Nodes[first.ID])

		move := kmsg.AlterPartitionAssignmentsRequestTopic{Topic: admin.topic,
			Partitions: []kmsg.AlterPartitionAssignmentsRequestTopicPartition{{Replicas: []int32{brokerNumber(second)}}}}
		want(t, kafkatest.Do[*kmsg.AlterPartitionAssignmentsResponse](admin.k, &kmsg.AlterPartitionAssignmentsRequest{
			Topics: []kmsg.AlterPartitionAssignmentsRequestTopic{move}}).Topics[0].Partitions[0].ErrorCode, 0)
		client.wantLeader(second)
	})
}

// restore replaces the cluster with one from a backup, and lets it grow to three nodes.
func (w *world) restore(backup []byte, least timeline.Epoch) timeline.Epoch {
	t := w.t
	for id := range w.Nodes {
		w.Kill(id)
		want(t, os.RemoveAll(w.NodeOptions(id).DataDir), nil)
	}

	tick.Pause(t.Context(), 2*time.Second) // as the operator types
	r, err := recovery.Restore(t.Context(), recovery.RestoreOptions{File: bytes.NewReader(backup),
		Dir: w.NodeOptions("n1").DataDir, NodeID: "n1", MinEpoch: least})
	want(t, err, nil)
	w.Start("n1")

	n1 := w.Nodes["n1"]
	var joining sync.WaitGroup
	joining.Go(func() {
		for _, id := range w.IDs[1:] {
			tick.Pause(t.Context(), 2*time.Second)
			_, err := n1.Replica.ChangeMembers(t.Context(), n1.Broker.Authority().Version(),
				&protocol.MemberChange{Action: protocol.ActionJoin, Node: id, Address: id + ":7421"})
			if err != nil {
				t.Error(err)
			}
		}
	})
	w.Start(w.IDs[1:]...)
	joining.Wait()

	for len(n1.Replica.Voters()) < len(w.IDs) {
		tick.Pause(t.Context(), time.Second)
	}
	return r.Descendant.Epoch
}

func TestRestoreExceedsEveryLeaderEpochOfTheLostTail(t *testing.T) {
	suite.Need(t, suite.Full)
	for name, test := range map[string]struct {
		newBackup bool
		minEpoch  func(printed timeline.Epoch) timeline.Epoch
	}{
		"one backup":  {false, func(timeline.Epoch) timeline.Epoch { return 0 }},
		"two backups": {true, func(timeline.Epoch) timeline.Epoch { return 0 }},
		"--min-epoch above the printed epoch": {false, func(printed timeline.Epoch) timeline.Epoch {
			return max(1_899_999_999, printed) + 1
		}},
		"--min-epoch only the first time": {true, func(printed timeline.Epoch) timeline.Epoch {
			if printed == 0 {
				return 1_900_000_000
			}
			return 0
		}},
	} {
		t.Run(name, func(t *testing.T) {
			restored := false
			o := brokertest.Options{Nodes: 3, Change: func(o *node.Options) {
				dial := o.Peers.Dial // A join needs a port, which addresses in memory lack.
				o.Peers.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
					return dial(ctx, network, strings.TrimSuffix(address, ":7421"))
				}
				if restored {
					o.Peers.BootstrapExpect = 0
				}
			}}

			inWorldAt(t, time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC), o, func(t *testing.T, w *world) {
				restored = true
				client := &epochFollower{world: w, topic: "a"}
				var backup []byte
				var printed timeline.Epoch
				for round := range 2 {
					w.native = w.Native("ops")
					if round == 0 || test.newBackup {
						backup = w.seal()
					}
					client.elect(20)
					w.publish("a", "lost")
					want(t, w.native.Close(t.Context()), nil)

					lost := client.epoch
					printed = w.restore(backup, test.minEpoch(printed))
					if int32(printed) <= lost {
						t.Fatalf("round %d: the restore has epoch %d, and its lost tail had %d", round, printed, lost)
					}

					client.wantLeader(w.AwaitLeader())
					k := epochs{kafkatest.Dial(t, w.AwaitLeader(), "app")}
					want(t, k.latest(lost), "74 -1 -1")
					var code, epoch, end int64
					_, err := fmt.Sscan(k.end(client.epoch, lost), &code, &epoch, &end)
					want(t, err, nil)
					want(t, fmt.Sprint(code, end), "0 0")
				}
			})
		})
	}
}
