package powercut

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"
)

// ErrNoStart says that the broker does not start after a cut. Like a *LossError, it is a fault of the broker.
var ErrNoStart = errors.New("the broker does not start on what is left")

// recoverMax is the time limit for the recovered broker to start, answer and end.
const recoverMax = 3 * time.Minute

// recover starts a broker on the copy and compares it with the journal, including acknowledgements that were in transit
// when the process stopped. Every second copy that passes replaces the disk, so that disks are cut repeatedly.
func (h *Harness) recover(ctx context.Context, c *Cut, image string) (err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, recoverMax, fmt.Errorf("the recovered broker took longer than %v",
		recoverMax))
	defer cancel()

	e := h.machine.journal.expect()
	c.Acked = sum(e.acked)
	disk, err := Mount(image, strings.TrimSuffix(image, filepath.Ext(image)))
	if err != nil {
		return err
	}
	defer func() {
		if c.Adopted {
			return
		}
		discardErr := disk.Discard()
		if err == nil {
			err = discardErr
		}
	}()

	n, err := serve(ctx, h.site, disk)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrNoStart, err)
	}

	adopt := h.machine.client != nil && h.options.Under == nil && h.random.IntN(2) == 0
	err = h.compare(ctx, n, e, !adopt)
	c.Found = sum(e.next)
	if err == nil && adopt {
		c.Adopted = true
		return h.machine.adopt(disk, n)
	}
	defer n.kill()

	if err != nil {
		return n.explain(err)
	}
	return n.shutdown(ctx)
}

// compare reads everything. With write, it then publishes new records and reads them back.
func (h *Harness) compare(ctx context.Context, n *node, e *expectation, write bool) error {
	client, err := h.site.connect(ctx, successorName, []string{n.p.Ready.Client}, nil)
	if err != nil {
		return fmt.Errorf("dial the recovered broker: %w", err)
	}
	defer client.Close(ctx)
	if err := verify(ctx, client, e); err != nil || !write {
		return err
	}
	return publishAfterCut(ctx, client, e)
}
