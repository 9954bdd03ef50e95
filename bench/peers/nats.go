package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"math"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/synadia-io/orbit.go/jetstreamext"

	"github.com/waxwing-mq/waxwing/bench"
	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

const (
	streamName = "peers" // the one stream of a run: its servers are fresh
	subject    = streamName
	readMax    = 4096 // records that a subscriber asks for at once

	readBytesMax = 8 << 20 // limits these records, because a server slows down near its max_pending of 64 MiB
)

// natsServers is one or three nats-server processes. Each is a copy of this program, which embeds the server.
type natsServers struct {
	*servers
	fast   bool        // publish in fast batches
	pull   int         // records that a subscriber asks for at once
	leader launch.Node // of the stream
	admin  *natsConn   // ends with the servers
}

func natsKind(syncAlways, fast bool) func(context.Context, *settings, *servers) (system, error) {
	return func(ctx context.Context, with *settings, s *servers) (system, error) {
		n := &natsServers{servers: s, fast: fast, pull: min(readMax, readBytesMax/max(with.size, 1)+1)}
		for _, node := range s.nodes {
			if err := n.start(node, syncAlways); err != nil {
				return system{}, err
			}
		}

		if err := n.await(ctx); err != nil {
			return system{}, err
		}

		err := n.createStream(ctx)
		return system{other: n, version: "NATS " + server.VERSION, leader: n.leader.Client}, err
	}
}

func (n *natsServers) start(node launch.Node, syncAlways bool) error {
	if err := n.site.IssueNode(node); err != nil {
		return err
	}
	text, err := json.Marshal(natsConfig{Node: node, All: n.nodes, Dir: n.site.File(node.ID),
		Files: n.site.FilesOf(node.ID), Always: syncAlways})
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
		nats.DontRandomize(), nats.IgnoreDiscoveredServers(), nats.TLSHandshakeFirst(), nats.NoReconnect())
}

// createStream creates the stream, and finds the server that leads it.
func (n *natsServers) createStream(ctx context.Context) error {
	n.leader = n.nodes[0]
	return retry(ctx, func() (err error) { // a cluster needs its meta leader first
		if n.admin, err = n.dial(); err != nil {
			return err
		}

		ctx, cancel := context.WithTimeout(ctx, 5*time.Second) // without a meta leader, no answer may come
		defer cancel()

		stream, err := n.admin.js.CreateOrUpdateStream(ctx, jetstream.StreamConfig{Name: streamName,
			Subjects: []string{subject}, Storage: jetstream.FileStorage, Replicas: len(n.nodes), AllowBatchPublish: n.fast})
		if err == nil {
			at := stream.CachedInfo().Cluster
			for _, node := range n.nodes {
				if len(n.nodes) == 1 || at != nil && at.Leader == node.ID {
					n.leader = node
					return nil
				}
			}
			err = errors.New("the stream has no leader yet")
		}

		n.admin.c.Close()
		return err
	})
}

func (n *natsServers) Dial(context.Context) (bench.Conn, error) { return n.dial() }

func (n *natsServers) dial() (*natsConn, error) {
	c, err := n.connect(n.leader)
	if err != nil {
		return nil, err
	}

	// The bench itself limits the records in flight, and adds a marker. The library's limit must be above that.
	js, err := jetstream.New(c, jetstream.WithPublishAsyncMaxPending(2*inFlight),
		jetstream.WithPublishAsyncTimeout(startWait))
	if err != nil {
		c.Close()
		return nil, err
	}

	conn := &natsConn{c: c, js: js, pull: n.pull}
	if n.fast {
		conn.fast.send = conn.sendFast
	}
	return conn, nil
}

// CreateGroup makes a durable pull consumer, the NATS equivalent of a consumer group, with as many copies of its state
// as the stream has.
func (n *natsServers) CreateGroup(ctx context.Context, name string) error {
	_, err := n.admin.js.CreateConsumer(ctx, streamName, jetstream.ConsumerConfig{Durable: durable(name),
		DeliverPolicy: jetstream.DeliverAllPolicy, AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: -1})
	return err
}

// durable returns the name of a group's consumer, which cannot have dots.
func durable(group string) string { return strings.ReplaceAll(group, ".", "-") }

func (n *natsServers) Pause(ctx context.Context, group string, _ bool) (uint64, error) {
	return n.admin.unsettled(ctx, group)
}

type natsConn struct {
	c    *nats.Conn
	js   jetstream.JetStream
	pull int
	fast pipeline // used only if its send function is set
}

func (c *natsConn) unsettled(ctx context.Context, group string) (uint64, error) {
	consumer, err := c.js.Consumer(ctx, streamName, durable(group))
	if err != nil {
		return 0, err
	}
	info := consumer.CachedInfo()
	return info.NumPending + uint64(info.NumAckPending), nil
}

func (c *natsConn) Publish(ctx context.Context, topic string, partition uint32, body []byte) bench.Future {
	if c.fast.send != nil {
		return c.fast.Publish(ctx, topic, partition, body)
	}
	f, err := c.js.PublishAsync(subject, bytes.Clone(body))
	return &natsFuture{f, err}
}

type natsFuture struct {
	future jetstream.PubAckFuture
	err    error // why the record could not be sent
}

func (f *natsFuture) Wait(ctx context.Context) error {
	if f.err != nil {
		return f.err
	}
	select {
	case <-f.future.Ok():
		return nil
	case err := <-f.future.Err():
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// sendFast sends several records as one fast batch.
func (c *natsConn) sendFast(ctx context.Context, bodies [][]byte) error {
	last := len(bodies) - 1
	if last == 0 {
		_, err := c.js.Publish(ctx, subject, bodies[0])
		return err
	}

	// The default would keep only 200 records in flight.
	flow := jetstreamext.FastPublishFlowControl{Flow: 1000, MaxOutstandingAcks: 8, AckTimeout: startWait}
	batch, err := jetstreamext.NewFastPublisher(c.js, flow)
	if err != nil {
		return err
	}

	for _, body := range bodies[:last] {
		if _, err := batch.Add(subject, body); err != nil {
			return err
		}
	}

	_, err = batch.Commit(ctx, subject, bodies[last])
	return err
}

// Subscribe takes an ordered consumer: nothing is acknowledged.
func (c *natsConn) Subscribe(ctx context.Context, toEnd bool) (bench.Subscription, error) {
	consumer, err := c.js.OrderedConsumer(ctx, streamName,
		jetstream.OrderedConsumerConfig{DeliverPolicy: jetstream.DeliverAllPolicy})
	if err != nil {
		return nil, err
	}

	r := &natsReader{left: math.MaxUint64}
	if toEnd {
		// The stream's leader counts the records. The consumer may be on a follower that lacks the last ones so far.
		stream, err := c.js.Stream(ctx, streamName)
		if err != nil {
			return nil, err
		}
		r.left = stream.CachedInfo().State.Msgs
	}

	r.pull(consumer, c.pull)
	return r, nil
}

// natsReader pulls the records of a consumer, from the first call of next on.
type natsReader struct {
	messages func() (jetstream.MessagesContext, error)
	left     uint64
}

func (r *natsReader) pull(consumer jetstream.Consumer, most int) {
	r.messages = sync.OnceValues(func() (jetstream.MessagesContext, error) {
		return consumer.Messages(jetstream.PullMaxMessages(most))
	})
}

func (r *natsReader) next() (jetstream.Msg, error) {
	messages, err := r.messages()
	if err != nil {
		return nil, err
	}
	m, err := messages.Next()
	if errors.Is(err, jetstream.ErrMsgIteratorClosed) {
		return nil, io.EOF
	}
	return m, err
}

func (r *natsReader) Next(context.Context) ([]byte, error) {
	if r.left == 0 {
		return nil, io.EOF
	}
	r.left--
	m, err := r.next()
	if err != nil {
		return nil, err
	}
	return m.Data(), nil
}

func (r *natsReader) Close() error {
	messages, err := r.messages()
	if err == nil {
		messages.Stop()
	}
	return err
}

func (c *natsConn) Join(ctx context.Context, group string, hold int) (bench.Member, error) {
	consumer, err := c.js.Consumer(ctx, streamName, durable(group))
	if err != nil {
		return nil, err
	}
	m := &natsMember{conn: c, group: group}
	m.pull(consumer, hold)
	return m, nil
}

type natsMember struct {
	natsReader
	conn    *natsConn
	group   string
	fetched jetstream.Msg
}

func (m *natsMember) Fetch(_ context.Context, list []bench.Delivery) (_ []bench.Delivery, err error) {
	if m.fetched, err = m.next(); err != nil {
		return nil, err
	}
	meta, err := m.fetched.Metadata()
	if err != nil {
		return nil, err
	}
	return append(list, bench.Delivery{Body: m.fetched.Data(), Again: meta.NumDelivered > 1}), nil
}

func (m *natsMember) Ack(context.Context) error { return m.fetched.Ack() }

// Flush polls until no record is unsettled, because NATS does not answer these acknowledgements.
func (m *natsMember) Flush(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startWait)
	defer cancel()
	for {
		if left, err := m.conn.unsettled(ctx, m.group); err != nil || left == 0 {
			return err
		}
	}
}

func (c *natsConn) Close(context.Context) error {
	c.c.Close()
	c.fast.sending.Wait()
	return nil
}
