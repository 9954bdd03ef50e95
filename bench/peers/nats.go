package main

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/synadia-io/orbit.go/jetstreamext"

	"github.com/waxwing-mq/waxwing/internal/launch"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// asyncPending is how many records a connection of NATS keeps in flight: as many of 256 bytes as Waxwing's client does
// with its 64 batches. 512 made NATS a third slower.
const asyncPending = 16384

// natsServers is one nats-server process, or three: this program again, which embeds it.
type natsServers struct {
	*servers
	fast bool
}

func natsKind(always, fast bool) func(context.Context, *settings, *servers) (system, error) {
	return func(ctx context.Context, _ *settings, s *servers) (system, error) {
		n := &natsServers{s, fast}
		for _, node := range s.nodes {
			if err := n.start(node, always); err != nil {
				return nil, err
			}
		}
		return n, n.await(ctx)
	}
}

func (n *natsServers) start(node launch.Node, always bool) error {
	if err := n.site.IssueNode(node); err != nil {
		return err
	}
	text, err := json.Marshal(natsConfig{Node: node, All: n.nodes, Dir: n.site.File(node.ID),
		Files: n.site.FilesOf(node.ID), Always: always})
	if err != nil {
		return err
	}
	return n.spawn(launch.Options{Env: []string{serverEnv + "=" + string(text)}, Stderr: os.Stderr})
}

// await waits until every server answers.
func (n *natsServers) await(ctx context.Context) error {
	for _, node := range n.nodes {
		err := retry(ctx, func() error {
			c, err := n.connect(node)
			if err == nil {
				c.Close()
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// retry tries a step until it works or ctx ends.
func retry(ctx context.Context, step func() error) (err error) {
	for range tick.NowAndEvery(ctx, 50*time.Millisecond) {
		if err = step(); err == nil {
			return nil
		}
	}
	return errors.Join(context.Cause(ctx), err)
}

func (n *natsServers) connect(node launch.Node) (*nats.Conn, error) {
	return nats.Connect("tls://"+node.Client, nats.ClientCert(n.client.Cert, n.client.Key), nats.RootCAs(n.client.CA),
		nats.DontRandomize(), nats.IgnoreDiscoveredServers(), nats.TLSHandshakeFirst())
}

// topic makes a stream of one subject.
func (n *natsServers) topic(ctx context.Context, name string) error {
	return retry(ctx, func() error { // a cluster needs its meta leader first
		c, err := n.dialAt(n.nodes[0], name)
		if err != nil {
			return err
		}
		defer c.close()
		_, err = c.js.CreateStream(ctx, jetstream.StreamConfig{Name: name, Subjects: []string{name},
			Storage: jetstream.FileStorage, Replicas: len(n.nodes), AllowBatchPublish: n.fast})
		return err
	})
}

// dial connects to the server that leads the stream.
func (n *natsServers) dial(ctx context.Context, topic string) (c conn, err error) {
	err = retry(ctx, func() error {
		leader, err := n.leader(ctx, topic)
		if err != nil {
			return err
		}
		c, err = n.dialAt(leader, topic)
		return err
	})
	return c, err
}

func (n *natsServers) leader(ctx context.Context, topic string) (none launch.Node, _ error) {
	if len(n.nodes) == 1 {
		return n.nodes[0], nil
	}
	c, err := n.dialAt(n.nodes[0], topic)
	if err != nil {
		return none, err
	}
	defer c.close()
	stream, err := c.js.Stream(ctx, topic)
	if err != nil {
		return none, err
	}
	for _, node := range n.nodes {
		if at := stream.CachedInfo().Cluster; at != nil && at.Leader == node.ID {
			return node, nil
		}
	}
	return none, errors.New("the stream has no leader yet")
}

func (n *natsServers) dialAt(node launch.Node, topic string) (*natsConn, error) {
	c, err := n.connect(node)
	if err != nil {
		return nil, err
	}
	js, err := jetstream.New(c, jetstream.WithPublishAsyncMaxPending(asyncPending),
		jetstream.WithPublishAsyncTimeout(startWait))
	if err != nil {
		c.Close()
		return nil, err
	}
	return &natsConn{c: c, js: js, topic: topic, fast: n.fast}, nil
}

type natsConn struct {
	c     *nats.Conn
	js    jetstream.JetStream
	topic string
	fast  bool

	batch   jetstreamext.FastPublisher // under way
	last    []byte                     // of batch, kept back for its commit
	pending []jetstream.PubAckFuture
}

func (c *natsConn) publish(ctx context.Context, body []byte) error {
	_, err := c.js.Publish(ctx, c.topic, body)
	return err
}

func (c *natsConn) send(ctx context.Context, body []byte) error {
	if c.fast {
		return c.sendFast(body)
	}
	// by default it gives up when the window stays full for 0.2 s
	f, err := c.js.PublishAsync(c.topic, body, jetstream.WithStallWait(time.Minute))
	if err != nil {
		return err
	}
	if c.pending = append(c.pending, f); len(c.pending) >= 4*asyncPending {
		return c.settle(ctx, len(c.pending)/2)
	}
	return nil
}

// settle checks the oldest n acknowledgements.
func (c *natsConn) settle(ctx context.Context, n int) error {
	for _, f := range c.pending[:n] {
		select {
		case <-f.Ok():
		case err := <-f.Err():
			return err
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	c.pending = append(c.pending[:0], c.pending[n:]...)
	return nil
}

func (c *natsConn) sendFast(body []byte) (err error) {
	if c.batch == nil {
		if c.batch, err = jetstreamext.NewFastPublisher(c.js,
			jetstreamext.FastPublishFlowControl{AckTimeout: startWait}); err != nil {
			return err
		}
	}
	if c.last != nil {
		if _, err := c.batch.Add(c.topic, c.last); err != nil {
			return err
		}
	}
	c.last = body
	return nil
}

func (c *natsConn) flush(ctx context.Context) error {
	if c.batch != nil {
		_, err := c.batch.Commit(ctx, c.topic, c.last)
		c.batch, c.last = nil, nil
		return err
	}
	return c.settle(ctx, len(c.pending))
}

// read takes an ordered consumer: nothing is acknowledged.
func (c *natsConn) read(ctx context.Context, n int, ready chan<- struct{}, each func([]byte)) error {
	consumer, err := c.js.OrderedConsumer(ctx, c.topic,
		jetstream.OrderedConsumerConfig{DeliverPolicy: jetstream.DeliverAllPolicy})
	if err != nil {
		return err
	}
	messages, err := consumer.Messages(jetstream.PullMaxMessages(4096))
	if err != nil {
		return err
	}
	defer messages.Stop()
	stop := context.AfterFunc(ctx, messages.Stop)
	defer stop()
	if ready != nil {
		close(ready)
	}
	for ; n > 0; n-- {
		m, err := messages.Next()
		if err != nil {
			return err
		}
		each(m.Data())
	}
	return nil
}

// group makes a durable pull consumer, the NATS equivalent of a consumer group, with as many copies of its state as the
// stream has.
func (c *natsConn) group(ctx context.Context) error {
	_, err := c.js.CreateConsumer(ctx, c.topic,
		jetstream.ConsumerConfig{Durable: groupName, DeliverPolicy: jetstream.DeliverAllPolicy,
			AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: -1})
	return err
}

// share sends acknowledgements without waiting: they have no answer.
func (c *natsConn) share(ctx context.Context, each func([]byte)) error {
	group, err := c.js.Consumer(ctx, c.topic, groupName)
	if err != nil {
		return unlessOver(ctx, err)
	}
	messages, err := group.Messages(jetstream.PullMaxMessages(sharedWindow))
	if err != nil {
		return unlessOver(ctx, err)
	}
	defer messages.Stop()
	stop := context.AfterFunc(ctx, messages.Stop)
	defer stop()
	for {
		m, err := messages.Next()
		if errors.Is(err, jetstream.ErrMsgIteratorClosed) {
			return c.c.Flush()
		}
		if err != nil {
			return err
		}
		each(m.Data())
		if err := m.Ack(); err != nil {
			return err
		}
	}
}

func (c *natsConn) unsettled(ctx context.Context) (int, error) {
	group, err := c.js.Consumer(ctx, c.topic, groupName)
	if err != nil {
		return 0, err
	}
	info := group.CachedInfo()
	return int(info.NumPending) + info.NumAckPending, nil
}

func (c *natsConn) close() { c.c.Close() }
