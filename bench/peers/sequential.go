package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"text/tabwriter"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/waxwing-mq/waxwing/bench"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity"
)

// With -sequential, each client waits for one operation before it begins the next. Every measurement lasts -steady.

const (
	handshakeClients = 8
	bulkFactor       = 4 // bulk writes last this many times -steady
)

// sequentialJob is a rate that is measured on fresh servers of Waxwing and of NATS.
type sequentialJob struct {
	name    string
	nodes   int
	measure func(context.Context, *contender) (perSecond float64, _ error)
}

var sequentialJobs = []sequentialJob{
	{"full handshakes, one node", 1, measureHandshakes},
	{"single records", 3, func(ctx context.Context, c *contender) (float64, error) {
		return measureSingleRecords(ctx, c, 0)
	}},
	{"single records after bulk writes", 3, func(ctx context.Context, c *contender) (float64, error) {
		return measureSingleRecords(ctx, c, bulkFactor*c.settings.steady)
	}},
}

// compareSequential lets Waxwing and NATS take turns at each job, and prints a table.
func (s *settings) compareSequential(ctx context.Context, dir string, stdout, log io.Writer) error {
	table := tabwriter.NewWriter(stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "PER SECOND\tWAXWING\tNATS\tRATIO")

	for _, j := range sequentialJobs {
		systems := []kind{{name: "Waxwing", start: startWaxwing}, {name: "NATS", start: natsKind(true, true)}}
		rates := map[string][]float64{}
		var ratios []float64

		for round := range s.rounds {
			for _, k := range systems {
				fmt.Fprintf(log, "round %d of %d: %s on %s\n", round+1, s.rounds, j.name, k.name)
				k.nodes = j.nodes
				rate, err := j.do(ctx, &contender{kind: k, settings: s, deployment: &deployment{dir: filepath.Join(dir, "nodes")}})
				if err != nil {
					return fmt.Errorf("%s on %s: %w", j.name, k.name, err)
				}
				rates[k.name] = append(rates[k.name], rate)
			}

			ratios = append(ratios, rates["Waxwing"][round]/rates["NATS"][round])
			slices.Reverse(systems) // A system may inherit work of the disk from the one before it.
		}

		fmt.Fprintf(table, "%s\t%s\t%s\t%s\n", j.name, spread(rates["Waxwing"], 0), spread(rates["NATS"], 0),
			spread(ratios, 2))
	}

	return table.Flush()
}

func (j sequentialJob) do(ctx context.Context, c *contender) (_ float64, err error) {
	defer func() { err = errors.Join(err, c.stop()) }()

	settle(ctx, c.settings.steady)
	if err := c.launch(ctx); err != nil {
		return 0, err
	}
	return j.measure(ctx, c)
}

// repeatFor has several clients repeat an operation for some time, and returns their total rate.
func repeatFor(duration time.Duration, clients int, operation func() error) (perSecond float64, _ error) {
	var count atomic.Int64
	var running sync.WaitGroup
	failures := make([]error, clients)
	began := time.Now()

	for i := range clients {
		running.Go(func() {
			for more := true; more; more = failures[i] == nil && time.Since(began) < duration {
				failures[i] = operation()
				count.Add(1)
			}
		})
	}

	running.Wait()
	return float64(count.Load()) / time.Since(began).Seconds(), errors.Join(failures...)
}

// measureHandshakes connects without a TLS session until the server has accepted the client, and disconnects. Both
// sides of both systems present a leaf and an intermediate, and the clients read their files only once.
func measureHandshakes(ctx context.Context, c *contender) (float64, error) {
	connector := waxwingConnector
	if c.system.other != nil {
		connector = natsConnector
	}

	connect, err := connector(ctx, c)
	if err != nil {
		return 0, err
	}
	return repeatFor(c.settings.steady, handshakeClients, connect)
}

func waxwingConnector(ctx context.Context, c *contender) (func() error, error) {
	files := c.running.client
	cert, certErr := os.ReadFile(files.Cert)
	key, keyErr := os.ReadFile(files.Key)
	roots, rootsErr := os.ReadFile(files.CA)

	options := client.Options{Servers: []string{c.system.leader}, CertPEM: cert, KeyPEM: key, CAPEM: roots}
	ctx = identity.WithHandshakeMode(ctx, identity.HandshakeMode{Full: true})
	return func() error {
		conn, err := client.Dial(ctx, options)
		if err != nil {
			return err
		}
		return conn.Close(ctx)
	}, errors.Join(certErr, keyErr, rootsErr)
}

func natsConnector(_ context.Context, c *contender) (func() error, error) {
	config, err := c.running.client.PlainTLS()
	return func() error {
		conn, err := nats.Connect("tls://"+c.system.leader, nats.Secure(config), nats.TLSHandshakeFirst(),
			nats.NoReconnect())
		if err != nil {
			return err
		}
		conn.Close()
		return nil
	}, err
}

// measureSingleRecords publishes at full speed for the time bulk, and directly afterwards one record at a time.
func measureSingleRecords(ctx context.Context, c *contender, bulk time.Duration) (float64, error) {
	body := make([]byte, c.settings.size)
	var publish func() bench.Future

	if c.system.other != nil {
		conn, err := c.system.other.Dial(ctx)
		if err != nil {
			return 0, err
		}
		defer func() { _ = conn.Close(ctx) }() // Every record has its outcome by then.
		publish = func() bench.Future { return conn.Publish(ctx, subject, 0, body) }
	} else {
		options := c.system.client
		options.DisableCompression = true // NATS does not compress.
		conn, err := client.Dial(ctx, options)
		if err != nil {
			return 0, err
		}
		defer func() { _ = conn.Close(ctx) }() // Every record has its outcome by then.

		if _, err := conn.Topics().Create(ctx, subject, client.TopicSpec{Partitions: 1}); err != nil {
			return 0, err
		}
		publish = func() bench.Future { return waxwingFuture{conn.PublishAsync(ctx, subject, client.Record{Body: body})} }
	}

	if bulk > 0 {
		if _, err := repeatFor(bulk, 1, func() error { return publishWindow(ctx, publish) }); err != nil {
			return 0, err
		}
	}
	return repeatFor(c.settings.steady, 1, func() error { return publish().Wait(ctx) })
}

// publishWindow publishes as many records as a connection keeps in flight, and waits for them.
func publishWindow(ctx context.Context, publish func() bench.Future) error {
	futures := make([]bench.Future, inFlight)
	for i := range futures {
		futures[i] = publish()
	}

	for _, f := range futures {
		if err := f.Wait(ctx); err != nil {
			return err
		}
	}
	return nil
}

type waxwingFuture struct{ future *client.Future }

func (f waxwingFuture) Wait(ctx context.Context) error {
	_, err := f.future.Wait(ctx)
	return err
}
