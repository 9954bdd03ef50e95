package powercut

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// clusterNodes is how many nodes a Cluster has.
const clusterNodes = 3

// outage is how long a power cut takes from the first node to the last.
const outage = 50 * time.Millisecond

// Cluster is three brokers, each on a disk of its own, and a client that publishes to them. All three lose power at
// nearly the same time, and continue with what is left on their disks. One goroutine uses it.
type Cluster struct {
	*load   // its gate is closed during a power cut and the check after it
	options Options
	site    *site
	random  *rand.Rand
	servers []string
	disks   [clusterNodes]*Disk
	nodes   [clusterNodes]*node // nil = not running
	ended   chan int            // the nodes that have ended
	cuts    int
}

// OpenCluster starts three brokers and begins to publish. CutsMax of the options is not used, and Under runs the
// brokers until the first cut. The nodes listen on random addresses in 127.0.0.0/8, since each must know those of the
// others before it starts.
func OpenCluster(ctx context.Context, o Options) (c *Cluster, err error) {
	members := clusterMembers()
	if o.Delay > 0 {
		stop, err := launch.Delay(o.Delay).Separate(members)
		context.AfterFunc(ctx, stop)
		if err != nil {
			return nil, err
		}
	}

	s, err := o.open(members...)
	if err != nil {
		return nil, err
	}

	c = &Cluster{load: newLoad(ctx), options: o, site: s, random: rand.New(rand.NewPCG(o.Seed, 0))}
	for _, m := range members {
		c.servers = append(c.servers, m.Client)
	}

	if err := c.begin(ctx); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// clusterMembers chooses the addresses of the nodes.
func clusterMembers() (members []launch.Node) {
	network := fmt.Sprintf("127.%d.%d.", 1+rand.IntN(250), rand.IntN(256))
	for i := range clusterNodes {
		ip := fmt.Sprint(network, i+1)
		members = append(members, launch.Node{ID: nodeID(i), Client: ip + ":17420", Peer: ip + ":17421"})
	}
	return members
}

func nodeID(i int) string { return fmt.Sprintf("n%d", i+1) }

// begin makes the disks, starts the nodes and the publishers.
func (c *Cluster) begin(ctx context.Context) (err error) {
	for i := range c.disks {
		name := c.site.File(nodeID(i) + "-disk")
		if c.disks[i], err = NewDisk(name+".img", name, c.options.ImageBytes); err != nil {
			return err
		}
	}

	if err := c.start(ctx); err != nil {
		return err
	}

	c.gate.open(anyAddress)
	if err := c.connect(ctx, c.site, c.servers...); err != nil {
		return err
	}

	c.startPublishers(c.options.BodyMax)
	return nil
}

// start starts all nodes on their disks and waits until all serve.
func (c *Cluster) start(ctx context.Context) (err error) {
	under := c.options.Under
	if c.cuts > 0 {
		under = nil
	}

	ended := make(chan int, clusterNodes)
	c.ended = ended
	for i, d := range c.disks {
		if c.nodes[i], err = spawnNode(c.ctx, c.site, nodeID(i), d, under); err != nil {
			return err
		}
		p := c.nodes[i].p
		go func() {
			<-p.Done()
			ended <- i
		}()
	}

	for _, n := range c.nodes { // no node serves without a majority
		if err := n.awaitServing(ctx); err != nil {
			return err
		}
	}
	return nil
}

// Cut cuts the power of all nodes within 50 ms at a random moment, restarts them and checks their records. A *LossError
// means that these differ from the acknowledged ones. After an error the cluster cannot be used.
func (c *Cluster) Cut(ctx context.Context) (*Cut, error) {
	begin := time.Now()
	cut := &Cut{Adopted: true}
	err := c.cut(ctx, cut)
	cut.Took = time.Since(begin)
	if err != nil {
		return cut, fmt.Errorf("power cut of %d nodes: %w", clusterNodes, err)
	}
	return cut, nil
}

func (c *Cluster) cut(ctx context.Context, cut *Cut) error {
	select {
	case <-c.journal.more(c.random.Int64N(acksMax)):
	case err := <-c.failed:
		return err
	case i := <-c.ended:
		return c.nodes[i].explain(fmt.Errorf("node %s ended: %w", nodeID(i), c.nodes[i].p.WhyEnded()))
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	for _, i := range c.random.Perm(clusterNodes) {
		// somewhere between two acknowledgements
		if !tick.Pause(ctx, time.Duration(c.random.Int64N(int64(outage)/clusterNodes))) {
			return context.Cause(ctx)
		}
		if err := c.nodes[i].stop(); err != nil {
			return err
		}
	}

	begin := time.Now()
	c.cuts++
	var images []string
	for i, d := range c.disks {
		images = append(images, c.site.File(fmt.Sprintf("%s-cut%d.img", nodeID(i), c.cuts)))
		if err := d.Cut(images[i]); err != nil {
			return err
		}
	}

	cut.Copy = time.Since(begin)
	kept, err := c.keep(images)
	if err != nil {
		return err
	}

	c.gate.open("")
	if err := c.discard(); err != nil {
		return err
	}

	for i, image := range images {
		if c.disks[i], err = Mount(image, strings.TrimSuffix(image, ".img")); err != nil {
			return err
		}
	}

	if err := kept(c.recover(ctx, cut)); err != nil {
		return err
	}

	c.gate.open(anyAddress)
	return nil
}

// recover starts the nodes and checks their records. The acknowledgements that were in transit when the nodes stopped
// count.
func (c *Cluster) recover(ctx context.Context, cut *Cut) error {
	e := c.journal.expect()
	cut.Acked = sum(e.acked)
	ctx, cancel := context.WithTimeoutCause(ctx, recoverMax, fmt.Errorf("the recovered nodes took longer than %v",
		recoverMax))
	defer cancel()

	if err := c.start(ctx); err != nil {
		return fmt.Errorf("%w: %w", ErrNoStart, err)
	}

	for i, server := range c.servers {
		own := *e // each node begins from the first record
		if err := c.compare(ctx, server, &own); err != nil {
			return fmt.Errorf("node %s: %w", nodeID(i), c.nodes[i].explain(err))
		}
		if cut.Found == 0 || sum(own.next) < cut.Found {
			cut.Found = sum(own.next)
		}
	}

	return nil
}

// errSeenAll ends a subscription.
var errSeenAll = errors.New("all was seen")

// compare reads from one node until it has given everything that was acknowledged. A node that lags behind may take its
// time.
func (c *Cluster) compare(ctx context.Context, server string, e *expectation) error {
	reader, err := c.site.connect(ctx, successorName, []string{server}, nil)
	if err != nil {
		return fmt.Errorf("dial: %w", err)
	}
	defer reader.Close(ctx)

	if e.done() == nil {
		return nil
	}

	err = reader.SubscribeFunc(ctx, client.SubscribeOptions{Topics: []string{topicName}, From: client.Earliest()},
		func(m *client.Message) error {
			if err := e.see(m.Partition, m.Offset, m.Body, m.Publisher, publisherID); err != nil {
				return err
			}
			if e.done() == nil {
				return errSeenAll
			}
			return nil
		})

	switch {
	case errors.Is(err, errSeenAll):
		return nil
	case ctx.Err() != nil && e.done() != nil:
		return errors.Join(e.done(), err)
	}
	return fmt.Errorf("read what is left: %w", err)
}

// keep copies the images after a cut, before they change. Call the returned function if the recovery fails.
func (c *Cluster) keep(images []string) (failed func(error) error, err error) {
	if c.options.Keep == "" {
		return func(err error) error { return err }, nil
	}

	var copies []string
	for i, image := range images {
		name := fmt.Sprintf("%s/%s-cut%d.img", c.options.Keep, nodeID(i), c.cuts)
		if err := copySparse(image, name); err != nil {
			return nil, fmt.Errorf("keep the images: %w", err)
		}
		copies = append(copies, name)
	}

	return func(err error) error {
		if err != nil {
			return fmt.Errorf("%w; the images are in %s", err, c.options.Keep)
		}
		var errs []error
		for _, name := range copies {
			errs = append(errs, os.Remove(name))
		}
		return errors.Join(errs...)
	}, nil
}

// discard ends the nodes and removes their disks.
func (c *Cluster) discard() error {
	var errs []error
	for i, d := range c.disks {
		c.nodes[i].kill()
		c.nodes[i] = nil
		errs = append(errs, d.Discard())
		c.disks[i] = nil
	}
	return errors.Join(errs...)
}

// Close ends the nodes and removes what was made.
func (c *Cluster) Close() error {
	c.stopPublishers()
	if err := c.discard(); err != nil {
		return err // the folder may still be mounted, so its contents must not be removed
	}
	return os.RemoveAll(c.site.Dir)
}
