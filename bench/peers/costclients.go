package main

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/client"
)

// costClients are the publisher and the workers of a costSetup. All have the default options of their library.
type costClients struct {
	body    []byte
	publish func(context.Context) error // returns once the job is stored
	started chan time.Time              // gets the time at which a handler has started; capacity 1
	closers []func()
	workers sync.WaitGroup
}

// handle is the work of a job. It never blocks, because only a job that is delivered twice finds the channel full.
func (c *costClients) handle() {
	select {
	case c.started <- time.Now():
	default:
	}
}

func (c *costClients) close() {
	for _, closeOne := range c.closers {
		closeOne()
	}
	c.workers.Wait()
}

func (c *costClients) dialWaxwing(ctx context.Context, o client.Options) (*client.Client, error) {
	conn, err := client.Dial(ctx, o)
	if err != nil {
		return nil, err
	}

	c.closers = append(c.closers, func() { _ = conn.Close(ctx) }) // The figures are complete by then.
	return conn, nil
}

func connectWaxwingWorkers(ctx context.Context, c *contender, setup costSetup, clients *costClients) error {
	publisher, err := clients.dialWaxwing(ctx, c.system.client)
	if err != nil {
		return err
	}
	clients.publish = func(ctx context.Context) error {
		_, err := publisher.Publish(ctx, subject, client.Record{Body: clients.body})
		return err
	}

	if _, err := publisher.Topics().Create(ctx, subject, client.TopicSpec{Partitions: 1}); err != nil {
		return err
	}
	spec := client.GroupSpec{Topics: []string{subject}}
	if _, err := publisher.Groups().Create(ctx, costGroup, spec, client.Earliest()); err != nil {
		return err
	}

	o := c.system.client
	if setup.onFollower {
		o.Servers = []string{c.running.nodeOtherThan(c.system.leader).Client}
	}

	conns := make([]*client.Client, min(setup.workers, costConnsMax))
	for i := range conns {
		if conns[i], err = clients.dialWaxwing(ctx, o); err != nil {
			return err
		}
	}

	for i := range setup.workers {
		consumer, err := conns[i%len(conns)].OpenConsumer(ctx, costGroup, client.ConsumeOptions{})
		if err != nil {
			return err
		}
		clients.workers.Go(func() { clients.work(ctx, consumer) })
	}
	return nil
}

// work acknowledges jobs until the consumer ends.
func (c *costClients) work(ctx context.Context, consumer *client.Consumer) {
	for d, err := range consumer.Deliveries(ctx) {
		if err != nil {
			return
		}
		c.handle()
		d.Ack()
	}
}

// connectNATSWorkers connects one worker. A consumer of NATS has a leader of its own, which is the one that counts for
// the worker.
func connectNATSWorkers(ctx context.Context, c *contender, setup costSetup, clients *costClients) error {
	n := c.system.other.(*natsServers)
	clients.closers = append(clients.closers, n.admin.c.Close)
	clients.publish = func(ctx context.Context) error {
		_, err := n.admin.js.Publish(ctx, subject, clients.body)
		return err
	}

	if err := n.CreateGroup(ctx, costGroup); err != nil {
		return err
	}
	node, err := n.consumerLeader(ctx, costGroup)
	if err != nil {
		return err
	}
	if setup.onFollower {
		node = n.nodeOtherThan(node.Client)
	}

	conn, err := n.connect(node)
	if err != nil {
		return err
	}
	clients.closers = append(clients.closers, conn.Close)

	js, err := jetstream.New(conn)
	if err != nil {
		return err
	}
	consumer, err := js.Consumer(ctx, streamName, durable(costGroup))
	if err != nil {
		return err
	}

	_, err = consumer.Consume(func(m jetstream.Msg) {
		clients.handle()
		_ = m.Ack() // It fails only without a connection, and then the next job does not arrive.
	})
	return err
}

// consumerLeader returns the node that leads the consumer of a group.
func (n *natsServers) consumerLeader(ctx context.Context, group string) (leader launch.Node, _ error) {
	err := retry(ctx, func() error {
		consumer, err := n.admin.js.Consumer(ctx, streamName, durable(group))
		if err != nil {
			return err
		}

		at := consumer.CachedInfo().Cluster
		i := slices.IndexFunc(n.nodes, func(node launch.Node) bool { return at != nil && at.Leader == node.ID })
		if i < 0 {
			return errors.New("the consumer has no leader yet")
		}

		leader = n.nodes[i]
		return nil
	})
	return leader, err
}

// nodeOtherThan returns the first node that does not have this address for clients.
func (s *servers) nodeOtherThan(address string) launch.Node {
	return s.nodes[slices.IndexFunc(s.nodes, func(node launch.Node) bool { return node.Client != address })]
}
