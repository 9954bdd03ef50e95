package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/waxwing-mq/waxwing/bench/launch"
)

// natsTrial is the trialCluster of NATS. Its leader is that of the stream.
type natsTrial struct {
	*servers
	firstLeader string
}

func startNATSTrial(ctx context.Context, with *settings, s *servers) (trialCluster, error) {
	const syncAlways, fast = true, false
	started, err := natsKind(syncAlways, fast)(ctx, with, s)
	if err != nil {
		return nil, err
	}

	return natsTrial{s, started.other.(*natsServers).leader.ID}, nil
}

// dial connects a client to the first address that answers, until ctx ends.
func (n natsTrial) dial(ctx context.Context, addresses ...string) (jetstream.JetStream, error) {
	c, err := nats.Connect("tls://"+strings.Join(addresses, ",tls://"), nats.ClientCert(n.client.Cert, n.client.Key),
		nats.RootCAs(n.client.CA), nats.TLSHandshakeFirst(), nats.DontRandomize())
	if err != nil {
		return nil, err
	}

	context.AfterFunc(ctx, c.Close)
	return jetstream.New(c)
}

// stream looks the stream up through a new connection.
func (n natsTrial) stream(ctx context.Context, addresses ...string) (jetstream.Stream, error) {
	js, err := n.dial(ctx, addresses...)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, time.Second) // Without a leader, no answer may come.
	defer cancel()
	return js.Stream(ctx, streamName)
}

func (n natsTrial) leader(ctx context.Context, ask launch.Node) (int, error) {
	stream, err := n.stream(ctx, ask.Client)
	if err != nil {
		return 0, err
	}

	cluster := stream.CachedInfo().Cluster
	index := slices.IndexFunc(n.nodes, func(node launch.Node) bool { return cluster != nil && node.ID == cluster.Leader })
	if index < 0 {
		return 0, errNoLeader
	}
	return index, nil
}

func (n natsTrial) startPublisher(ctx context.Context, addresses []string) (publishFunc, error) {
	js, err := n.dial(ctx, addresses...)
	if err != nil {
		return nil, err
	}

	// The deadline of ctx replaces the library's 5 s, so that a late acknowledgement counts, as it does for Waxwing.
	return func(body []byte) error {
		_, err := js.Publish(ctx, trialTopic, body)
		return err
	}, nil
}

func (n natsTrial) startWorker(ctx context.Context, addresses []string, group string, handle func([]byte)) error {
	js, err := n.dial(ctx, addresses...)
	if err != nil {
		return err
	}

	var consumer jetstream.Consumer
	err = retry(ctx, func() error {
		consumer, err = n.placeConsumer(ctx, js, group)
		return err
	})
	if err != nil {
		return err
	}

	consuming, err := consumer.Consume(func(m jetstream.Msg) {
		handle(m.Data())
		_ = m.Ack() // If it fails, the record is delivered again.
	})
	if err != nil {
		return err
	}

	context.AfterFunc(ctx, consuming.Stop)
	return nil
}

// placeConsumer creates a consumer, and fails until the stream's leader leads it too. A consumer elects its own leader,
// so chance would otherwise decide which faults hit it.
func (n natsTrial) placeConsumer(ctx context.Context, js jetstream.JetStream, name string) (jetstream.Consumer, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()

	consumer, err := js.CreateConsumer(ctx, streamName, jetstream.ConsumerConfig{Durable: name})
	if err != nil {
		return nil, err
	}
	if cluster := consumer.CachedInfo().Cluster; cluster != nil && cluster.Leader == n.firstLeader {
		return consumer, nil
	}

	request := fmt.Appendf(nil, `{"placement": {"preferred": %q}}`, n.firstLeader)
	_, err = js.Conn().RequestWithContext(ctx, fmt.Sprintf(server.JSApiConsumerLeaderStepDownT, streamName, name), request)
	return nil, errors.Join(errors.New("another node leads the consumer"), err)
}

// readAll asks the leader for each record, because a consumer might read from a replica that is behind.
func (n natsTrial) readAll(ctx context.Context, visit func([]byte)) error {
	stream, err := n.stream(ctx, n.addressesFrom(0)...)
	if err != nil {
		return err
	}

	for i := range stream.CachedInfo().State.LastSeq {
		m, err := stream.GetMsg(ctx, i+1)
		if err != nil {
			return err
		}
		visit(m.Data)
	}

	return nil
}
