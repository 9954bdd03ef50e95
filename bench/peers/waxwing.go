package main

import (
	"context"
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/launch"
)

// startWait bounds the start of servers.
const startWait = 2 * time.Minute

// waxwing is one broker process, or three.
type waxwing struct{ *servers }

func startWaxwing(ctx context.Context, with *settings, s *servers) (system, error) {
	if err := s.site.Configure(s.nodes, nil); err != nil {
		return nil, err
	}
	for _, n := range s.nodes {
		if err := s.spawn(launch.Options{Binary: with.binary, Args: s.site.ServeArgs(n.ID)}); err != nil {
			return nil, err
		}
	}
	for _, p := range s.processes {
		if err := p.AwaitReady(ctx); err != nil {
			return nil, err
		}
	}
	return &waxwing{s}, nil
}

// options connect to a node first.
func (w *waxwing) options(first int) client.Options {
	o := client.Options{CertFile: w.client.Cert, KeyFile: w.client.Key, CAFile: w.client.CA, RequestTimeout: startWait,
		DisableCompression: true} // the other systems do not compress
	for i := range w.nodes {
		o.Servers = append(o.Servers, w.nodes[(first+i)%len(w.nodes)].Client)
	}
	return o
}

func (w *waxwing) topic(ctx context.Context, name string) error {
	c, err := client.Dial(ctx, w.options(0))
	if err != nil {
		return err
	}
	defer c.Close(ctx)
	_, err = c.Topics().Create(ctx, name, client.TopicSpec{})
	return err
}

// dial connects to the node that the brokers name as their leader.
func (w *waxwing) dial(ctx context.Context, topic string) (conn, error) {
	for first := 0; ctx.Err() == nil; first = (first + 1) % len(w.nodes) {
		c, err := client.Dial(ctx, w.options(first))
		if err != nil {
			return nil, err
		}
		if leader := c.Welcome().Leader; leader == w.nodes[first].Client || len(w.nodes) == 1 {
			return &waxwingConn{c, topic}, nil
		}
		c.Close(ctx)
	}
	return nil, context.Cause(ctx)
}

type waxwingConn struct {
	c     *client.Client
	topic string
}

func (c *waxwingConn) publish(ctx context.Context, body []byte) error {
	_, err := c.c.Publish(ctx, c.topic, client.Record{Body: body})
	return err
}

func (c *waxwingConn) send(ctx context.Context, body []byte) error {
	c.c.PublishAsync(ctx, c.topic, client.Record{Body: body})
	return nil
}

func (c *waxwingConn) flush(ctx context.Context) error { return c.c.Flush(ctx) }

func (c *waxwingConn) read(ctx context.Context, n int, ready chan<- struct{}, each func([]byte)) error {
	sub, err := c.c.Subscribe(ctx, client.SubscribeOptions{Topics: []string{c.topic}, From: client.Earliest()})
	if err != nil {
		return err
	}
	defer sub.Close()
	if ready != nil {
		close(ready)
	}
	for m, err := range sub.Messages(ctx) {
		if err != nil {
			return err
		}
		each(m.Body)
		if n--; n == 0 {
			return nil
		}
	}
	return fmt.Errorf("the subscription ended with %d records to come", n)
}

func (c *waxwingConn) group(ctx context.Context) error {
	_, _, err := c.c.Groups().Create(ctx, groupName, client.GroupSpec{Topics: []string{c.topic}}, client.Earliest())
	return err
}

func (c *waxwingConn) share(ctx context.Context, each func([]byte)) error {
	member, err := c.c.OpenConsumer(ctx, groupName, client.ConsumeOptions{Window: sharedWindow})
	if err != nil {
		return unlessOver(ctx, err)
	}
	for d, err := range member.Deliveries(ctx) {
		if err != nil && ctx.Err() != nil {
			break
		}
		if err != nil {
			return err
		}
		each(d.Body)
		d.Ack()
	}
	return member.Close() // every acknowledgement has its answer then
}

func (c *waxwingConn) unsettled(ctx context.Context) (int, error) {
	g, err := c.c.Groups().Get(ctx, groupName)
	if err != nil || len(g.Positions) != 1 {
		return 0, fmt.Errorf("%d positions of the group: %w", len(g.Positions), err)
	}
	return int(g.Positions[0].Pending), nil
}

func (c *waxwingConn) close() { c.c.Close(context.Background()) }
