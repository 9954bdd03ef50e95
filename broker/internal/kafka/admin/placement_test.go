package admin

import (
	"fmt"
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/protocol"
)

func TestPlacementAtParsesOnlyItsPartition(t *testing.T) {
	spec := protocol.TopicSpec{KafkaConfigs: "segment.ms=5 assignment=1"}
	for i := range 200 {
		spec.KafkaConfigs += fmt.Sprintf("/%d,2", i)
	}
	spec.KafkaConfigs += " flush.ms=1"

	whole := placementOf(spec)
	for partition := range 500 {
		own, period := placementAt(spec, partition)
		if got := own.replicas(partition, nil); period != 201 || !slices.Equal(got, whole.replicas(partition, nil)) {
			t.Fatalf("partition %d has the replicas %v and the period %d", partition, got, period)
		}
	}

	if count := testing.AllocsPerRun(10, func() { placementAt(spec, 199) }); count > 10 {
		t.Errorf("one partition takes %v allocations", count)
	}
}
