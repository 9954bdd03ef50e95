package soak

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/powercut"
)

// mountDisks puts each data directory on an ext4 whose reserved blocks the node cannot use. Call it before the cluster
// is made, so that the nodes end before their disks do.
func (s *site) mountDisks(dir string) {
	logtest.Expect(s.t, "no space left on device", "storage.guard_bytes")
	s.disks = map[string]*powercut.Disk{}
	s.t.Cleanup(func() {
		for _, disk := range s.disks {
			if err := disk.Unmount(); err != nil {
				s.t.Error(err)
			}
		}
	})

	for _, id := range nodes {
		data := filepath.Join(dir, "data-"+id)
		disk, err := powercut.Mount(data+".ext4", data)
		if errors.Is(err, os.ErrNotExist) {
			disk, err = powercut.NewUserDisk(data+".ext4", data, 4<<30)
		}
		s.must(err)

		s.disks[id] = disk
		s.must(disk.SwapUsers())
	}
}

// cutPower kills nodes, and drops what their file systems have not written.
func (s *site) cutPower(ids ...string) {
	s.kill(ids...)

	for _, id := range ids {
		disk, err := s.disks[id].LosePower()
		s.must(err)

		s.disks[id] = disk
		s.must(disk.SwapUsers())
	}
}

// emptyDisk deletes the data of a stopped node.
func (s *site) emptyDisk(id string) {
	names, err := filepath.Glob(s.File("data-" + id + "/*"))
	s.must(err)
	for _, name := range names {
		s.must(os.RemoveAll(name))
	}
}

// fillDisk takes every block of a node's disk, and then whatever the node frees. The node must keep running and serve
// its metrics. With restart, it must also stop cleanly and start on the full disk.
func fillDisk(n *nemesis, id string, restart bool) {
	disk := n.disks[id]

	// The disk fills in two steps, as from a growing log. One step could fall between a check for space and the write,
	// which may end the node (docs/reference/guarantees.md).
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

	n.suffer(func() {
		n.await("the metrics of "+id, func(ctx context.Context) error {
			_, err := n.metrics(ctx, id)
			return err
		})
	})

	if restart {
		n.stop(id)
		n.spawn(id)
		tick.Pause(n.ctx, 5*time.Second)
	}

	stopFilling()
	n.must(errors.Join(fillErr, disk.Free()))
}
