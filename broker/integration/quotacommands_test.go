package integration

import (
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/client"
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

func TestSlowedCommitDoesNotUndoALaterOne(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		n := brokertest.Start(t, brokertest.Options{Memory: true, AllPorts: true, Policy: noisyMay("publish: 1KiB/s")})
		fillTopic(t, dial(t, n, "admin"), "t", 3, 1)

		commit := func(offset int64, metadataBytes int) {
			p := kmsg.OffsetCommitRequestTopicPartition{Offset: offset, Metadata: new(strings.Repeat("x", metadataBytes))}
			request := &kmsg.OffsetCommitRequest{Version: 5, Group: "g", Generation: -1,
				Topics: []kmsg.OffsetCommitRequestTopic{{Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{p}}}}

			a := kafkatest.Do[*kmsg.OffsetCommitResponse](kafkatest.Dial(t, n, "noisy"), request)
			if code := a.Topics[0].Partitions[0].ErrorCode; code != 0 {
				t.Errorf("the commit of offset %d got the code %d", offset, code)
			}
		}

		commit(1, 4096)
		var slowed sync.WaitGroup
		slowed.Go(func() { commit(2, 4096) })

		time.Sleep(time.Second)
		commit(3, 0)
		slowed.Wait()

		g, _ := n.Replica.View().KafkaGroup("g")
		for o := range g.Offsets() {
			if o.Offset != 3 {
				t.Errorf("the group is at offset %d, want 3", o.Offset)
			}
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
