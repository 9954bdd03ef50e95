package powercut

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// Options say what is cut and where. Zero values mean the defaults.
type Options struct {
	Dir        string         // scratch folder for images, mounts and certificates
	Start      launch.Options // how to start the broker; "serve" and its flags are added to Args
	Seed       uint64         // of the random moments
	ImageBytes int64          // size of the disk; default 2 GiB, sparse
	CutsMax    int            // cuts of one disk before a new one is made; default 10
	BodyMax    int            // bytes of most bodies on every second disk; default 1 KiB
	// Under is a command that wraps the broker, except at its first start on a disk, such as strace with fault
	// injection. The recovered broker runs without it.
	Under []string
	// Keep is a folder for the image of a cut that went wrong; "" = it is removed.
	Keep string
	// Delay is the round trip between the nodes of a Cluster.
	Delay time.Duration
}

// Harness cuts the power again and again. One goroutine uses it.
type Harness struct {
	options Options
	site    *site
	random  *rand.Rand
	machine *machine
	made    int // disks
	copies  int // of disks
}

// open sets defaults and makes the folder of a harness, with the files of its nodes.
func (o *Options) open(nodes ...launch.Node) (*site, error) {
	o.ImageBytes = cmp.Or(o.ImageBytes, imageBytesDefault)
	o.CutsMax = cmp.Or(o.CutsMax, 10)
	o.BodyMax = cmp.Or(o.BodyMax, bodyMaxDefault)
	dir, err := os.MkdirTemp(o.Dir, "powercut-")
	if err != nil {
		return nil, fmt.Errorf("open harness: %w", err)
	}

	s, err := launch.NewSite(dir, trustDomain)
	if err != nil {
		return nil, fmt.Errorf("open harness: %w", err)
	}
	return &site{s, o.Start}, s.Configure(nodes, settings)
}

// Open prepares for cuts; Missing says whether this machine can do them.
func Open(o Options) (*Harness, error) {
	s, err := o.open(launch.Node{ID: nodeName, Client: "127.0.0.1:0"})
	if err != nil {
		return nil, err
	}
	return &Harness{options: o, site: s, random: rand.New(rand.NewPCG(o.Seed, 0))}, nil
}

// Close ends the broker and removes what was made.
func (h *Harness) Close() error {
	err := h.machine.discard()
	h.machine = nil
	if err != nil {
		return err // the folder may still be mounted, so its contents must not be removed
	}
	return os.RemoveAll(h.site.Dir)
}

const (
	imageBytesDefault = 2 << 30
	bodyMaxDefault    = 1 << 10

	acksMax   = 1500    // acknowledgements before a random moment
	pointAcks = 200_000 // acknowledgements after which a point counts as not reached
	jitterMax = 5 * time.Millisecond
)

// Cut cuts the power at a moment and checks the broker's records after a restart. A *LossError means that they differ
// from the acknowledged ones. After an error the disk is discarded, and Cut may be called again.
func (h *Harness) Cut(ctx context.Context, moment Moment) (*Cut, error) {
	begin := time.Now()
	c := &Cut{Moment: moment}
	err := h.cut(ctx, c)
	c.Took = time.Since(begin)
	if err != nil {
		// The error of the cut is more useful than an error of the cleanup.
		_ = h.machine.discard()
		h.machine = nil
		return c, fmt.Errorf("power cut at %v: %w", moment, err)
	}
	return c, nil
}

// keep copies the disk of the stopped broker.
func (h *Harness) keep() error {
	if h.options.Keep == "" {
		return nil
	}
	name := filepath.Join(h.options.Keep, fmt.Sprintf("cut-%d.img", time.Now().UnixNano()))
	if err := h.machine.disk.Cut(name); err != nil {
		return fmt.Errorf("keep the image: %w", err)
	}
	return fmt.Errorf("the image is in %s", name)
}

func (h *Harness) cut(ctx context.Context, c *Cut) error {
	if err := h.prepare(ctx, c.Moment); err != nil {
		return err
	}
	if err := h.await(ctx, c); err != nil {
		return err
	}

	h.copies++
	image := h.site.File(fmt.Sprintf("cut%d.img", h.copies))
	begin := time.Now()
	if err := h.machine.disk.Cut(image); err != nil {
		return err
	}

	c.Copy = time.Since(begin)
	if err := h.recover(ctx, c, image); err != nil {
		return errors.Join(err, h.keep())
	}

	h.machine.cuts++
	if c.Adopted {
		return nil
	}
	return h.resumeOrKill(ctx)
}

// prepare provides a machine that publishes or, for a first start, one that never ran.
func (h *Harness) prepare(ctx context.Context, moment Moment) error {
	if h.machine != nil && !moment.FirstStart && moment.Entries == 0 && h.machine.cuts < h.options.CutsMax {
		return nil
	}
	if err := h.machine.discard(); err != nil {
		return err
	}

	h.made++
	var err error
	if h.machine, err = newMachine(ctx, h.site, fmt.Sprintf("disk%d", h.made), h.options.ImageBytes); err != nil ||
		moment.FirstStart {
		return err
	}
	if _, err := h.machine.start(ctx, nil, ""); err != nil {
		return err
	}
	if err := h.publish(ctx, moment); err != nil {
		return err
	}

	if h.options.Under != nil {
		h.machine.kill()
	}
	return nil
}

// publish begins to publish, with small bodies on every second disk.
func (h *Harness) publish(ctx context.Context, moment Moment) error {
	bodyMax := bodyMaxDefault
	if h.made%2 == 0 {
		bodyMax = h.options.BodyMax
	}
	return h.machine.publish(ctx, bodyMax, moment.Entries)
}

// await starts the broker if it must be armed or does not run, and waits for the moment. The broker
// then is stopped.
func (h *Harness) await(ctx context.Context, c *Cut) error {
	m := h.machine
	acks := int64(pointAcks)
	if c.Moment.Point == "" {
		acks = h.random.Int64N(acksMax)
	}

	stopped := false
	var err error
	if m.node == nil || c.Moment.Point != "" {
		stopped, err = m.start(ctx, h.options.Under, c.Moment.arm())
	}
	if err == nil && !stopped {
		err = h.publish(ctx, c.Moment)
	}
	if err == nil && !stopped {
		stopped, err = m.awaitAcks(ctx, acks)
	}

	if err != nil {
		return err
	}

	c.Reached = stopped
	if stopped {
		return nil
	}
	if !tick.Pause(ctx, time.Duration(h.random.Int64N(int64(jitterMax)))) { // somewhere between two acknowledgements
		return context.Cause(ctx)
	}
	return m.node.stop()
}

// resumeOrKill resumes the stopped broker, or kills it.
func (h *Harness) resumeOrKill(ctx context.Context) error {
	m := h.machine
	if h.random.IntN(2) == 0 {
		m.kill()
		return nil
	}
	if err := m.node.resume(); err != nil {
		return err
	}

	stopped, err := m.awaitReady(ctx)
	if stopped && err == nil {
		err = errors.New("the broker is stopped again")
	}
	return err
}
