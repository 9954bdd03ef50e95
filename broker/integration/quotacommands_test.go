package integration

import (
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestQuotaSlowsOnlyTheMetadataOfCommits(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		const rate, partitions = 10 << 10, 200
		n := brokertest.Start(t, brokertest.Options{Memory: true, AllPorts: true, Policy: noisyMay("publish: 10KiB/s")})
		_, err := dial(t, n, "admin").Topics().Create(t.Context(), "t", client.TopicSpec{Partitions: partitions})
		noError(t, err)

		k := kafkatest.Dial(t, n, "noisy")
		joined := kafkatest.Do[*kmsg.ConsumerGroupHeartbeatResponse](k, kafkatest.JoiningHeartbeat("g", "m", "", "t"))

		commit := func(metadataBytes int) time.Duration {
			t.Helper()
			offsets := kmsg.OffsetCommitRequestTopic{Topic: "t"}
			for p := range int32(partitions) {
				offsets.Partitions = append(offsets.Partitions,
					kmsg.OffsetCommitRequestTopicPartition{Partition: p, Metadata: new(strings.Repeat("x", metadataBytes))})
			}

			began := time.Now()
			a := kafkatest.Do[*kmsg.OffsetCommitResponse](k, &kmsg.OffsetCommitRequest{Version: 9, Group: "g", MemberID: "m",
				Generation: joined.MemberEpoch, Topics: []kmsg.OffsetCommitRequestTopic{offsets}})
			if code := a.Topics[0].Partitions[0].ErrorCode; code != 0 {
				t.Fatalf("the commit got the code %d", code)
			}
			return time.Since(began)
		}

		commit(4096)
		if took := commit(64); took > time.Second {
			t.Errorf("a commit with little metadata took %v", took)
		}

		// This wait is longer than the member's session.
		want := partitions * (4096 - 64) * time.Second / rate
		if took := commit(4096); (took - want).Abs() > time.Second {
			t.Errorf("a second large commit took %v, want %v", took, want)
		}
	})
}

// withMetadataDebt starts a node on which the identity "noisy" has used up half a minute of its quota for metadata.
func withMetadataDebt(t *testing.T, test func(t *testing.T, n *brokertest.Node)) {
	synctest.Test(t, func(t *testing.T) {
		n := brokertest.Start(t, brokertest.Options{Memory: true, AllPorts: true, Policy: noisyMay("publish: 1KiB/s")})
		fillTopic(t, dial(t, n, "admin"), "t", 3, 1)

		large := &kmsg.OffsetCommitRequest{Version: 5, Group: "other", Generation: -1,
			Topics: slices.Repeat(offsetWithMetadata(1, 4096), 8)}
		kafkatest.Do[*kmsg.OffsetCommitResponse](kafkatest.Dial(t, n, "noisy"), large)
		test(t, n)
	})
}

func offsetWithMetadata(offset int64, bytes int) []kmsg.OffsetCommitRequestTopic {
	p := kmsg.OffsetCommitRequestTopicPartition{Offset: offset, Metadata: new(strings.Repeat("x", bytes))}
	return []kmsg.OffsetCommitRequestTopic{{Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{p}}}
}

// commitAsNoisy commits an offset of the group "g" over a connection of its own.
func commitAsNoisy(t *testing.T, n *brokertest.Node, offset int64, metadataBytes int) {
	request := &kmsg.OffsetCommitRequest{Version: 5, Group: "g", Generation: -1,
		Topics: offsetWithMetadata(offset, metadataBytes)}

	a := kafkatest.Do[*kmsg.OffsetCommitResponse](kafkatest.Dial(t, n, "noisy"), request)
	if code := a.Topics[0].Partitions[0].ErrorCode; code != 0 {
		t.Errorf("the commit of offset %d got the code %d", offset, code)
	}
}

// A client that gives up on a slowed commit goes on over another connection.
func TestTheLaterOfTwoSlowedCommitsCounts(t *testing.T) {
	suite.Need(t, suite.Check)
	for name, laterBytes := range map[string]int{"it overtakes": 0, "it waits too": 4096} {
		t.Run(name, func(t *testing.T) {
			withMetadataDebt(t, func(t *testing.T, n *brokertest.Node) {
				var slowed sync.WaitGroup
				slowed.Go(func() { commitAsNoisy(t, n, 2, 4096) })

				time.Sleep(time.Second)
				commitAsNoisy(t, n, 3, laterBytes)
				slowed.Wait()

				g, _ := n.Replica.View().KafkaGroup("g")
				if offsets := slices.Collect(g.Offsets()); offsets[0].Offset != 3 {
					t.Errorf("the group is at offset %d, want 3", offsets[0].Offset)
				}
			})
		})
	}
}

// Its consumer would lose its partitions, because its heartbeats are stuck behind the commit.
func TestSmallCommitDoesNotWaitForTheDebtOfOthers(t *testing.T) {
	suite.Need(t, suite.Check)
	withMetadataDebt(t, func(t *testing.T, n *brokertest.Node) {
		began := time.Now()
		commitAsNoisy(t, n, 1, 100)
		if took := time.Since(began); took > time.Second {
			t.Errorf("the commit took %v", took)
		}
	})
}

// The producer gives up on a slowed commit, aborts, and begins its next transaction with the same epoch.
func TestSlowedOffsetsStayOutOfTheNextTransaction(t *testing.T) {
	suite.Need(t, suite.Check)
	withMetadataDebt(t, func(t *testing.T, n *brokertest.Node) {
		k := kafkatest.Dial(t, n, "noisy")
		p := kafkatest.Do[*kmsg.InitProducerIDResponse](k, &kmsg.InitProducerIDRequest{Version: 1,
			TransactionalID: new("id"), TransactionTimeoutMillis: 60_000})

		begin := func() {
			a := kafkatest.Do[*kmsg.AddOffsetsToTxnResponse](k, &kmsg.AddOffsetsToTxnRequest{Version: 1,
				TransactionalID: "id", ProducerID: p.ProducerID, ProducerEpoch: p.ProducerEpoch, Group: "g"})
			if a.ErrorCode != 0 {
				t.Fatalf("adding the group got the code %d", a.ErrorCode)
			}
		}
		end := func(commit bool) {
			kafkatest.Do[*kmsg.EndTxnResponse](k, &kmsg.EndTxnRequest{Version: 1, TransactionalID: "id",
				ProducerID: p.ProducerID, ProducerEpoch: p.ProducerEpoch, Commit: commit})
		}

		begin()
		var slowed sync.WaitGroup
		slowed.Go(func() {
			offset := kmsg.TxnOffsetCommitRequestTopicPartition{Offset: 2, Metadata: new(strings.Repeat("x", 4096))}
			kafkatest.Do[*kmsg.TxnOffsetCommitResponse](kafkatest.Dial(t, n, "noisy"), &kmsg.TxnOffsetCommitRequest{
				Version: 3, TransactionalID: "id", ProducerID: p.ProducerID, ProducerEpoch: p.ProducerEpoch, Group: "g",
				Generation: -1, Topics: []kmsg.TxnOffsetCommitRequestTopic{
					{Topic: "t", Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{offset}}}})
		})

		time.Sleep(time.Second)
		end(false)
		begin()
		slowed.Wait()
		end(true)

		if g, exists := n.Replica.View().KafkaGroup("g"); exists && len(slices.Collect(g.Offsets())) > 0 {
			t.Error("the offset of the aborted transaction was committed")
		}
	})
}

func TestQuotaSlowsEndlessFailures(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		const jobs, rounds, reasonBytes = 500, 12, 200
		ctx := t.Context()
		n := brokertest.Start(t, brokertest.Options{Memory: true, Policy: noisyMay("publish: 10KiB/s")})
		admin := dial(t, n, "admin")
		fillTopic(t, admin, "t", jobs, 1)

		spec := client.GroupSpec{Topics: []string{"t"}, Backoff: []time.Duration{0}}
		_, err := admin.Groups().Create(ctx, "g", spec, client.Earliest())
		noError(t, err)

		member, err := dial(t, n, "noisy").OpenConsumer(ctx, "g", client.ConsumeOptions{Window: jobs})
		noError(t, err)
		defer member.Close()

		began := time.Now()
		for range jobs * rounds {
			job, err := member.Next(ctx)
			noError(t, err)
			job.NackWith(client.NackOptions{Reason: strings.Repeat("x", reasonBytes)})
		}
		noError(t, member.Flush(ctx))

		// That is 1.2 MiB, of which the first quarter of a MiB and the last round pass at once.
		if took := time.Since(began); took < 800*time.Millisecond || took > 2*time.Second {
			t.Errorf("the failures took %v, want about a second", took)
		}
	})
}

// The member settles nothing, so the leader writes each expiry to the log, and delivers the job again at once.
func TestQuotaSlowsEndlessExpiries(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		const jobs, rounds = 1000, 100
		ctx := t.Context()
		n := brokertest.Start(t, brokertest.Options{Memory: true, Policy: noisyMay("publish: 10KiB/s")})
		admin := dial(t, n, "admin")
		fillTopic(t, admin, "t", jobs, 1)

		spec := client.GroupSpec{Topics: []string{"t"}, AckWait: time.Millisecond}
		_, err := admin.Groups().Create(ctx, "g", spec, client.Earliest())
		noError(t, err)

		conn := n.Dial(t, "noisy")
		conn.Send(&protocol.Consume{Sub: 1, Group: "g", Member: [16]byte{1}, Window: jobs})

		began := time.Now()
		for delivered := uint32(0); delivered < jobs*rounds; {
			if leased, ok := conn.Receive().(*protocol.Leased); ok {
				for _, run := range leased.Runs {
					delivered += run.Count
				}
			}
		}

		// That is 1.5 MiB, of which the first quarter of a MiB passes at once.
		if took := time.Since(began); took < time.Second || took > 3*time.Second {
			t.Errorf("the expiries took %v, want a little more than a second", took)
		}
	})
}
