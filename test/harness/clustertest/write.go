package clustertest

import (
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// CreateTopic makes a topic and returns its first partition.
func CreateTopic(t testing.TB, g *cluster.Replica, name topic.Name) topic.PartitionID {
	t.Helper()
	cmd := state.Encode(&state.CreateTopic{Name: name, Spec: protocol.TopicSpec{Partitions: 1}, By: "test"})
	r, _, err := g.ProposeAndWait(t.Context(), cmd)
	if err != nil || r.Status != apply.StatusOK {
		t.Fatalf("create topic: %+v, %v", r, err)
	}
	return r.Topic.Partitions[0]
}

// Publish encodes a publish command of records.
func Publish(p topic.PartitionID, producer byte, sequence uint64, bodies ...[]byte) []byte {
	var blob []byte
	for _, b := range bodies {
		blob = batch.AppendRecord(blob, &batch.Record{Body: b})
	}
	info, err := batch.Scan(blob, batch.DefaultLimits())
	if err != nil {
		panic(err)
	}
	return state.AppendPublish(nil, &producerstate.Publish{Producer: [16]byte{producer}, Principal: "spiffe://td/client/a",
		Batches: []producerstate.PublishBatch{{Partition: p, Sequence: sequence, Info: info, Records: blob}}})
}

// Slowest starts writes one after the other, evenly within a round trip, and returns the time of the slowest.
func Slowest(roundTrip time.Duration, count int, write func(i int)) time.Duration {
	took := make([]time.Duration, count)
	var work sync.WaitGroup
	for i := range took {
		work.Go(func() {
			start := time.Now()
			write(i)
			took[i] = time.Since(start)
		})
		time.Sleep(roundTrip / time.Duration(count))
	}

	work.Wait()
	return slices.Max(took)
}

// Pad appends the given number of entries without a command, in few writes.
func Pad(t testing.TB, r *raft.Raft, entries int) {
	t.Helper()
	var futures []raft.ApplyFuture
	for range entries {
		futures = append(futures, r.Apply(state.AppendEntryHeader(nil, 1), 0))
	}
	for _, f := range futures {
		if err := f.Error(); err != nil {
			t.Fatal(err)
		}
	}
}
