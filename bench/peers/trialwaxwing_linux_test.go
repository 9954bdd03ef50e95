package main

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"slices"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/client"
)

var errNoLeader = errors.New("the node knows no leader")

// waxwingTrial is the trialCluster of Waxwing.
type waxwingTrial struct{ *servers }

func startWaxwingTrial(ctx context.Context, with *settings, s *servers) (trialCluster, error) {
	started, err := startWaxwing(ctx, with, s)
	if err != nil {
		return nil, err
	}

	w := waxwingTrial{s}
	c, err := w.dial(ctx, started.leader)
	if err != nil {
		return nil, err
	}
	defer c.Close(ctx)

	_, err = c.Topics().Create(ctx, trialTopic, client.TopicSpec{})
	return w, err
}

// dial connects a client until ctx ends.
func (w waxwingTrial) dial(ctx context.Context, addresses ...string) (*client.Client, error) {
	c, err := client.Dial(ctx, client.Options{Servers: addresses, CertFile: w.client.Cert, KeyFile: w.client.Key,
		CAFile: w.client.CA, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return nil, err
	}

	context.AfterFunc(ctx, func() { c.Close(ctx) })
	return c, nil
}

// dialFirst is dial, but insists on the first address. On a busy machine, the second one may answer sooner.
func (w waxwingTrial) dialFirst(ctx context.Context, addresses []string) (c *client.Client, err error) {
	first := w.nodes[w.indexOf(addresses[0])]
	err = retry(ctx, func() error {
		c, err = w.dial(ctx, addresses...)
		if err == nil && c.Welcome().Node != first.ID {
			c.Close(ctx)
			return errors.New("another node has answered first")
		}
		return err
	})

	return c, err
}

func (w waxwingTrial) indexOf(address string) int {
	return slices.IndexFunc(w.nodes, func(n launch.Node) bool { return n.Client == address })
}

// leader makes a new connection, because a request for the status would wait for the faulty node.
func (w waxwingTrial) leader(ctx context.Context, ask launch.Node) (int, error) {
	c, err := w.dial(ctx, ask.Client)
	if err != nil {
		return 0, err
	}
	defer c.Close(ctx)

	index := w.indexOf(c.Welcome().Leader)
	if index < 0 {
		return 0, errNoLeader
	}
	return index, nil
}

func (w waxwingTrial) startPublisher(ctx context.Context, addresses []string) (publishFunc, error) {
	c, err := w.dialFirst(ctx, addresses)
	if err != nil {
		return nil, err
	}

	return func(body []byte) error {
		_, err := c.Publish(ctx, trialTopic, client.Record{Body: body})
		return err
	}, nil
}

func (w waxwingTrial) startWorker(ctx context.Context, addresses []string, group string, handle func([]byte)) error {
	c, err := w.dialFirst(ctx, addresses)
	if err != nil {
		return err
	}

	_, err = c.Groups().Create(ctx, group, client.GroupSpec{Topics: []string{trialTopic}}, client.Earliest())
	if err != nil {
		return err
	}

	go func() { // It ends with ctx.
		err := c.Consume(ctx, group, client.ConsumeOptions{}, func(_ context.Context, d *client.Delivery) error {
			handle(d.Body)
			return nil
		})
		if ctx.Err() == nil {
			slog.Error("a worker has ended early, which shows as a pause", "error", err)
		}
	}()

	return nil
}

func (w waxwingTrial) readAll(ctx context.Context, visit func([]byte)) error {
	c, err := w.dial(ctx, w.addressesFrom(0)...)
	if err != nil {
		return err
	}

	all := client.SubscribeOptions{Topics: []string{trialTopic}, From: client.Earliest(), StopAtEnd: true}
	subscription, err := c.Subscribe(ctx, all)
	if err != nil {
		return err
	}

	for {
		m, err := subscription.Next(ctx)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		visit(m.Body)
	}
}
