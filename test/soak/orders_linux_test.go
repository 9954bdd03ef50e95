package soak

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/history"
)

// The orders are jobs in two queues with limits and ranks. All their clients have default settings.
const (
	urgentOrders = "orders.urgent"
	normalOrders = "orders.normal"
	deadOrders   = "dead.orders"

	shippers   = "shippers"   // a native group that orders by key
	accounting = "accounting" // a Kafka group

	orderPartitions = 2
	orderLimit      = 150 // unfinished records in each partition
)

var orderQueues = []string{urgentOrders, normalOrders}

// orderLog is what has happened to the orders of one load. Any goroutine may use it.
type orderLog struct {
	mu      sync.Mutex
	list    []*Order          // Guarded by mu, as are the orders.
	byValue map[string]*Order // Guarded by mu.

	before OrderCounts // of the group when the load began
}

// add notes an order before it is published.
func (l *orderLog) add(o *Order) {
	l.mu.Lock()
	defer l.mu.Unlock()

	o.Places = map[history.Place]bool{}
	o.Letters = map[time.Time]bool{}
	l.list = append(l.list, o)
	l.byValue[o.Value] = o
}

// update changes an order. It ignores those that a recovery has brought back from an earlier load.
func (l *orderLog) update(value string, change func(*Order)) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if o := l.byValue[value]; o != nil {
		change(o)
	}
}

// stamp sets a time to now, unless it is set.
func stamp(t *time.Time) {
	if t.IsZero() {
		*t = time.Now()
	}
}

func (l *load) createOrders() {
	for _, name := range orderQueues {
		l.createTopic(name, client.TopicSpec{Queue: true, Partitions: orderPartitions})
	}
	l.createTopic(deadOrders, client.TopicSpec{})

	l.createGroup(shippers, client.GroupSpec{Topics: orderQueues, Ranks: []string{urgentOrders}, Order: client.OrderKey,
		MaxDeliver: 3, DeadLetter: deadOrders})
	l.await("attach "+accounting, l.attachAccounting)
}

// attachAccounting commits the first offsets, so that the queues keep all orders until the Kafka consumer has joined.
func (l *load) attachAccounting(ctx context.Context) error {
	request := &kmsg.OffsetCommitRequest{Group: accounting, Generation: -1}
	for _, name := range orderQueues {
		topic := kmsg.OffsetCommitRequestTopic{Topic: name}
		for partition := range int32(orderPartitions) {
			topic.Partitions = append(topic.Partitions,
				kmsg.OffsetCommitRequestTopicPartition{Partition: partition, LeaderEpoch: -1})
		}
		request.Topics = append(request.Topics, topic)
	}

	answer, err := request.RequestWith(ctx, l.kafka)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(answer.Topics[0].Partitions[0].ErrorCode)
}

// limitOrders must follow an upgrade, because a full queue deletes jobs before cluster version 4.
func (l *load) limitOrders() {
	for _, name := range orderQueues {
		l.await("limit "+name, func(ctx context.Context) error {
			_, err := l.admin.Topics().Alter(ctx, name, client.TopicSpec{MaxRecords: orderLimit})
			return err
		})
	}
}

// fillQueues pauses the workers until the writers have waited at a limit for a while.
func fillQueues(n *nemesis) {
	n.whilePaused(shippers, func() {
		n.await("a full queue", func(context.Context) error {
			if backlog := n.largestBacklog(); backlog < orderLimit*9/10 {
				return fmt.Errorf("the fullest partition has %d orders", backlog)
			}
			return nil
		})

		// Without a limit, the backlog would more than double in this time. Scheduled and expired orders may exceed it.
		tick.Pause(n.ctx, 20*time.Second)
		if backlog := n.largestBacklog(); backlog > 2*orderLimit {
			n.must(fmt.Errorf("a partition with a limit of %d has %d orders", orderLimit, backlog))
		}
	})
}

func (l *load) largestBacklog() (records uint64) {
	for _, p := range l.shipperPositions() {
		records = max(records, p.Pending)
	}
	return records
}

func (l *load) orderCounts() (counts OrderCounts) {
	for _, p := range l.shipperPositions() {
		counts.Expired += p.Expired
		counts.Removed += p.Removed
		counts.Lost += p.Lost
	}
	return counts
}

func (l *load) shipperPositions() []client.GroupPosition {
	var info client.GroupInfo
	l.await("the positions of "+shippers, func(ctx context.Context) (err error) {
		info, err = l.admin.Groups().Get(ctx, shippers)
		return err
	})
	return info.Positions
}

// finishOrders waits until the groups have no orders left, and audits them. The writers must have stopped.
func (l *load) finishOrders() {
	for _, group := range []string{shippers, accounting} {
		l.await(group+" to finish", func(ctx context.Context) error {
			info, err := l.admin.Groups().Get(ctx, group)
			if err == nil && info.Lag.Records+info.Lag.Dead+info.Scheduled.Count > 0 {
				err = fmt.Errorf("%+v, %+v", info.Lag, info.Scheduled)
			}
			return err
		})
	}

	counts := l.orderCounts()
	counts.Expired -= l.orders.before.Expired
	counts.Removed -= l.orders.before.Removed
	counts.Lost -= l.orders.before.Lost

	l.orders.mu.Lock()
	defer l.orders.mu.Unlock()

	fates := map[string]int{}
	for _, o := range l.orders.list {
		fates[string(o.Outcome)]++
		fates["dead"] += len(o.Letters)
		if !o.Due.IsZero() {
			fates["scheduled"]++
		}
	}

	l.logf("orders: %v, %+v", fates, counts)
	l.show(CheckOrders(l.orders.list, counts)) // The run goes on to its other audits.
}
