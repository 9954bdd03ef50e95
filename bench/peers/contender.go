package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/waxwing-mq/waxwing/bench"
	"github.com/waxwing-mq/waxwing/bench/launch"
)

// contender is a system in a comparison. Each job gets fresh servers, so that no system pays for another's data or
// background work. Systems with Kafka's protocol are the exception, because a JVM needs minutes to reach its speed.
// Their servers keep running, and each job gets a fresh topic.
type contender struct {
	kind
	settings *settings
	*deployment
}

// deployment is the servers of one or more contenders.
type deployment struct {
	dir       string
	running   *servers // nil = stopped
	system    system
	stopDelay func() // ends the added delay between the nodes; may be nil
}

// contenders returns a stopped contender for each system. Those of Apache Kafka differ only in their topics, so they
// share their servers, and with them their warm-up.
func (s *settings) contenders(dir string, chosen []kind) (all []*contender) {
	kafka := &deployment{dir: filepath.Join(dir, "kafka")}
	for i, k := range chosen {
		c := &contender{kind: k, settings: s, deployment: kafka}
		if !k.jvm {
			c.deployment = &deployment{dir: filepath.Join(dir, fmt.Sprint(i))}
		}
		all = append(all, c)
	}
	return all
}

// warmUp repeats some work for the time of -warmup, if the system runs on a JVM.
func (c *contender) warmUp(log io.Writer, work func() error) error {
	until := time.Now().Add(c.settings.warmup)
	for c.jvm && time.Now().Before(until) {
		fmt.Fprintf(log, "warming up %s\n", c.name)
		if err := work(); err != nil {
			return err
		}
	}
	return nil
}

// doAll runs each job once, and drops the results.
func (c *contender) doAll(ctx context.Context, jobs []job) error {
	for _, j := range jobs {
		if _, err := c.do(ctx, j); err != nil {
			return err
		}
	}
	return nil
}

// do runs a job once.
func (c *contender) do(ctx context.Context, j job) (r *bench.Result, err error) {
	starting, cancel := context.WithTimeout(ctx, startWait)
	defer cancel()

	if c.running == nil {
		err = c.launch(starting)
	}
	if err == nil && c.kafka {
		err = c.system.renew(starting, c.kind, &j)
	}
	if err == nil {
		r, err = c.measure(ctx, j)
	}

	// Servers with Kafka's protocol stay up for the next job, unless this one has failed.
	if err == nil && c.kafka {
		err = c.system.renew(ctx, c.kind, nil)
	} else {
		err = errors.Join(err, c.stop())
	}

	if err != nil {
		return nil, fmt.Errorf("%s on %s: %w", j.name, c.name, err)
	}
	return r, nil
}

func (c *contender) launch(ctx context.Context) (err error) {
	c.running = new(servers)
	if err := c.running.prepare(c.dir, c.nodes); err != nil {
		return err
	}

	if delay := c.settings.delay; delay > 0 {
		if c.nodes == 1 || c.kafka {
			return errors.New("-delay is for three nodes of Waxwing with its own client, or of NATS")
		}
		if c.stopDelay, err = launch.Delay(delay).Separate(c.running.nodes); err != nil {
			return err
		}
	}

	c.system, err = c.start(ctx, c.settings, c.running)
	return err
}

// stop ends the servers, and removes their data.
func (c *contender) stop() error {
	if c.stopDelay != nil {
		c.stopDelay()
	}
	if c.running != nil {
		c.running.stop()
	}
	c.running, c.stopDelay = nil, nil
	return os.RemoveAll(c.dir)
}

// measure runs a job on the running servers, and adds the conditions that package bench cannot know.
func (c *contender) measure(ctx context.Context, j job) (*bench.Result, error) {
	target := &bench.Target{Name: c.name, Client: c.system.client, Other: c.system.other, Nodes: c.running.measured(),
		Own: true, SameMachine: true}
	if delay := c.settings.delay; delay > 0 {
		target.Notes = []string{fmt.Sprintf("the nodes have an added round trip of %v", delay)}
	}

	r, err := bench.Run(ctx, target, j.options(c.settings, c.kind))
	if err = cmp.Or(err, context.Cause(ctx)); err != nil {
		return nil, err
	}

	r.Conditions.Durability = c.durability
	if j.scenario != bench.Jobs { // Jobs names its rows after their mixes
		r.Runs[0].Rows[0].Name = j.name
	}

	if c.system.other != nil {
		state, err := c.running.handshake(ctx, c.system.address)
		if err != nil {
			return nil, err
		}
		r.Conditions.Broker = c.system.version
		r.Conditions.SetTLS(state)
	}

	return r, nil
}
