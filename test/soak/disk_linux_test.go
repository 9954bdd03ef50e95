package soak

import (
	"errors"
	"os"
	"path/filepath"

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
