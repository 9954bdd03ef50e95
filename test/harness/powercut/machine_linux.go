package powercut

import (
	"context"
	"errors"
	"fmt"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
)

// machine is one disk with the broker that runs on it, and the client that publishes to it as long
// as the disk lives, whatever happens to the broker's process.
type machine struct {
	*load
	site *site
	disk *Disk
	node *node // nil = not running
	cuts int
}

// newMachine makes a machine that was never started.
func newMachine(ctx context.Context, s *site, name string, bytes int64) (*machine, error) {
	disk, err := NewDisk(s.File(name+".img"), s.File(name), bytes)
	if err != nil {
		return nil, err
	}
	return &machine{load: newLoad(ctx), site: s, disk: disk}, nil
}

// start starts the broker with a failpoint armed ("" = none), and waits until it serves or, if
// that comes first, is stopped.
func (m *machine) start(ctx context.Context, under []string, arm string) (stopped bool, err error) {
	m.kill()
	if m.node, err = spawnNode(m.ctx, m.site, nodeName, m.disk, under, failpoint.EnvVar+"="+arm); err != nil {
		return false, err
	}
	return m.awaitReady(ctx)
}

// awaitReady waits as node does, and lets the client know where the broker is.
func (m *machine) awaitReady(ctx context.Context) (stopped bool, err error) {
	stopped, err = m.node.awaitReady(ctx)
	if err == nil && !stopped {
		m.gate.open(m.node.p.Ready.Client)
	}
	return stopped, err
}

// publish starts the publisher, unless it is running. The broker must be ready.
func (m *machine) publish(ctx context.Context, bodyMax, entries int) error {
	if m.client != nil {
		return nil
	}
	if err := m.connect(ctx, m.site, "localhost"); err != nil {
		return err
	}
	if _, err := m.client.Topics().Create(ctx, churnName, client.TopicSpec{MaxBytes: churnKeeps}); err != nil {
		return fmt.Errorf("create topic: %w", err)
	}

	for range entries {
		if _, err := m.client.Publish(ctx, churnName, client.Record{}); err != nil {
			return fmt.Errorf("fill the raft log: %w", err)
		}
	}

	m.publishers.Go(func() { churn(m.ctx, m.client, bodyMax) })
	m.startPublishers(bodyMax)
	return nil
}

// adopt replaces the disk and the broker by the recovered ones. The client reconnects, repeats unacknowledged records
// and continues.
func (m *machine) adopt(disk *Disk, n *node) error {
	m.kill()
	err := m.disk.Discard()
	m.disk, m.node = disk, n
	m.gate.open(n.p.Ready.Client)
	return err
}

// awaitAcks waits for n more acknowledgements, or until the broker is stopped before.
func (m *machine) awaitAcks(ctx context.Context, n int64) (stopped bool, err error) {
	select {
	case <-m.journal.more(n):
		return false, nil
	case err := <-m.node.stopped:
		return true, m.node.explain(err)
	case err := <-m.failed:
		return false, err
	case <-ctx.Done():
		return false, context.Cause(ctx)
	}
}

// kill ends the broker with SIGKILL.
func (m *machine) kill() {
	m.gate.open("")
	m.node.kill()
	m.node = nil
}

// discard ends everything.
func (m *machine) discard() error {
	if m == nil {
		return nil
	}
	m.stopPublishers()
	m.kill()
	var err error
	select {
	case err = <-m.failed:
	default:
	}
	return errors.Join(err, m.disk.Discard())
}
