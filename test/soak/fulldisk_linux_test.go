package soak

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
)

// fillDisk takes every block of a node's disk, and then whatever the node frees. The node must serve its metrics. With
// restart, it must also stop and start on the full disk.
func fillDisk(n *nemesis, id string, restart bool) {
	disk := n.disks[id]
	node := &supervised{nemesis: n, id: id}
	node.watch()

	// The disk fills in two steps, as from a growing log.
	n.must(disk.Leave(24 << 20))
	tick.Pause(n.ctx, 3*time.Second)
	n.must(disk.Fill())

	var fillErr error
	stopFilling := tick.Start(n.ctx, func(ctx context.Context) {
		for range tick.Every(ctx, 200*time.Millisecond) {
			fillErr = errors.Join(fillErr, disk.Fill())
		}
	})
	defer stopFilling()

	n.suffer(node.awaitMetrics)

	if restart && !node.hasCrashed { // After a crash, it has already started on the full disk, and may still be starting.
		ctx, cancel := context.WithTimeout(n.ctx, patience)
		defer cancel()

		node.restart(n.Process(id).Stop(ctx))
		tick.Pause(n.ctx, 5*time.Second)
	}

	stopFilling()
	n.must(errors.Join(fillErr, disk.Free()))

	node.awaitMetrics()
	n.stopping.Delete(n.Process(id))
}

// supervised is a node that may exit with SIGBUS, because another process can take the last block just before Badger
// writes to a memory map (docs/reference/guarantees.md). That fails the test. The node is started again, so that the
// audit still shows whether it has lost records.
type supervised struct {
	*nemesis
	id         string
	hasCrashed bool
	logBytes   int // before the current process could have ended
}

func (s *supervised) log() []byte {
	text, err := os.ReadFile(s.File("logs/" + s.id))
	s.must(err)
	return text
}

func (s *supervised) watch() {
	s.stopping.Store(s.Process(s.id), true)
	s.logBytes = len(s.log())
}

// restart starts the node again. ended is nil after a clean stop.
func (s *supervised) restart(ended error) {
	if ended != nil {
		if !bytes.Contains(s.log()[s.logBytes:], []byte("[signal SIGBUS")) {
			s.must(fmt.Errorf("%s has ended on a full disk: %w", s.id, ended))
		}

		s.t.Errorf("%s has ended with SIGBUS on a full disk", s.id)
		s.hasCrashed = true
	}

	s.spawn(s.id)
	s.watch()
}

func (s *supervised) awaitMetrics() {
	s.await("the metrics of "+s.id, func(ctx context.Context) error {
		select {
		case <-s.Process(s.id).Done():
			s.restart(s.Process(s.id).WhyEnded())
		default:
		}

		_, err := s.metrics(ctx, s.id)
		return err
	})
}
