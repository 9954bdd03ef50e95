package kafka_test

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestPlannedStopAcknowledgesWhatItStores stops a node while batches are in flight. A producer without idempotence
// would store each unacknowledged batch a second time.
func TestPlannedStopAcknowledgesWhatItStores(t *testing.T) {
	suite.Need(t, suite.Check)
	victims := map[string]func(*brokertest.Cluster) *brokertest.Node{
		"leader":   (*brokertest.Cluster).Leader,
		"follower": func(c *brokertest.Cluster) *brokertest.Node { return c.Followers()[0] },
	}

	for name, choose := range victims {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := brokertest.StartCluster(t, brokertest.Options{AllPorts: true, Nodes: 3, Memory: true,
					Distance: 20 * time.Millisecond})
				c.AwaitLeader()
				victim := choose(c)
				k := kafkatest.Dial(t, victim, "a")

				var acknowledged int64
				var producer sync.WaitGroup
				producer.Go(func() { acknowledged = produceUntilClosed(k) })
				time.Sleep(time.Second)
				c.Stop(victim.ID)
				producer.Wait()

				time.Sleep(time.Second) // for batches that are still on their way
				stored := listOffset(kafkatest.Dial(t, c.AwaitLeader(), "a"), "t", -1).Offset
				if acknowledged == 0 || stored != acknowledged {
					t.Errorf("%d records are stored, and %d acknowledged; want the same, and not 0", stored, acknowledged)
				}
			})
		})
	}
}

// produceUntilClosed sends a record every 3 ms without waiting for responses, and counts the acknowledgements.
func produceUntilClosed(k *kafkatest.Client) (acknowledged int64) {
	request := produceRequest("t", plain(kmsg.Record{Value: []byte("v")}))

	var sender sync.WaitGroup
	defer sender.Wait()
	sender.Go(func() {
		for k.Send(request) == nil {
			time.Sleep(3 * time.Millisecond)
		}
	})

	for {
		response, err := k.Receive(request)
		if err != nil {
			return acknowledged
		}
		if response.(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode == 0 {
			acknowledged++
		}
	}
}
