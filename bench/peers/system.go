package main

import (
	"context"
	"fmt"
	"os/exec"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/waxwing-mq/waxwing/bench"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/apachekafka"
)

// system is a running broker or cluster.
type system struct {
	other   bench.Broker   // nil = Waxwing
	client  client.Options // of Waxwing
	version string         // of another broker
	address string         // the other broker's address; if empty, the first node's client address
	leader  string         // the client address of the node that leads, for Waxwing and NATS

	// renew gives the next job an empty topic. With a nil job it only removes the last topic. It is set only for systems
	// with Kafka's protocol.
	renew func(context.Context, kind, *job) error
}

// kind is a system that can be started.
type kind struct {
	name       string
	durability string
	nodes      int
	kafka      bool // its client is franz-go
	jvm        bool // it needs a warm-up
	flush      bool // Kafka fsyncs each batch of its topics
	prefetch   int  // records that a worker fetches ahead in "real jobs"; 0 keeps the default
	start      func(context.Context, *settings, *servers) (system, error)
	need       func() error // says what this machine lacks; nil = no requirements
}

var kinds = []kind{
	{name: "waxwing-3", durability: "fsynced by a majority of 3", nodes: 3, start: startWaxwing},
	{name: "waxwing-1", durability: "fsynced on 1 node", nodes: 1, start: startWaxwing},
	{name: "waxwing-3-kafka", durability: "fsynced by a majority of 3", nodes: 3, kafka: true,
		start: startWaxwingForKafka},
	{name: "kafka-3", durability: "fsynced by all 3 (flush.messages=1)", nodes: 3, kafka: true, start: startKafka,
		flush: true, jvm: true, need: apachekafka.Need},
	{name: "kafka-3-default", durability: "page cache of all 3", nodes: 3, kafka: true, start: startKafka,
		jvm: true, need: apachekafka.Need},
	{name: "nats-3", durability: "raft log fsynced by a majority of 3 (sync_interval: always)",
		nodes: 3, prefetch: jetstream.DefaultMaxMessages, start: natsKind(true, false)},
	{name: "nats-3-prefetch-1", durability: "as nats-3", nodes: 3, prefetch: 1, start: natsKind(true, false)},
	{name: "nats-3-prefetch-10", durability: "as nats-3", nodes: 3, prefetch: 10, start: natsKind(true, false)},
	{name: "nats-3-fast", durability: "the same, fast batch publish", nodes: 3, start: natsKind(true, true)},
	{name: "nats-3-default", durability: "page cache of a majority of 3, fsynced every 2 min",
		nodes: 3, start: natsKind(false, false)},
	{name: "nats-1", durability: "fsynced on 1 node (sync_interval: always)", nodes: 1, start: natsKind(true, false)},
	{name: "redis-1", durability: "AOF fsynced on 1 node (appendfsync always)", nodes: 1, start: startRedis,
		need: needRedis},
	{name: "nats-1-default", durability: "page cache of 1 node, fsynced every 2 min", nodes: 1,
		start: natsKind(false, false)},
}

func (k kind) String() string { return k.name }

// present leaves out the systems that this machine cannot run, and says which and why.
func present(chosen []kind) (here []kind, missing []string) {
	for _, k := range chosen {
		if k.need != nil {
			if err := k.need(); err != nil {
				missing = append(missing, fmt.Sprintf("%s is LEFT OUT: %v", k.name, err))
				continue
			}
		}
		here = append(here, k)
	}
	return here, missing
}

// build makes the waxwing binary of this checkout.
func build(ctx context.Context, out string) error {
	c := exec.CommandContext(ctx, "go", "build", "-trimpath", "-o", out, "./cmd/waxwing")
	c.Dir = "../.."
	if text, err := c.CombinedOutput(); err != nil {
		return fmt.Errorf("build waxwing (run this in bench/peers of a checkout, or name a binary with -waxwing): %w\n%s",
			err, text)
	}
	return nil
}
