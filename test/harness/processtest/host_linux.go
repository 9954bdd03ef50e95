package processtest

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// smallPacketBytesMax lets heartbeats and acknowledgements pass, but no full Ethernet frame.
	smallPacketBytesMax = 1400

	// cpuPeriod is the time to which the kernel applies a quota by default.
	cpuPeriod = 100 * time.Millisecond
)

// Host stands for the machine of one node, whose network or processor can fail. It is a cgroup of version 2. Its faults
// hit all connections of the node, with peers and with clients, and no other traffic on the loopback interface.
type Host struct {
	dir      string
	err      error   // why there is no cgroup
	memoryV1 *Cgroup // nil unless the memory controller has version 1, and a limit
}

// NewHost makes the cgroup. If it cannot, the node still runs, and each fault returns the reason. Make it before the
// cluster, so that it is removed after the processes have ended.
func NewHost(t testing.TB) *Host {
	parent := filepath.Join(cgroupRoot, "unified") // A machine with both versions has version 2 here.
	if _, err := os.Stat(filepath.Join(cgroupRoot, "cgroup.controllers")); err == nil {
		parent = cgroupRoot
	}

	dir, err := os.MkdirTemp(parent, "waxwing-")
	if err != nil {
		return &Host{err: unsupported("root and cgroups of version 2", err)}
	}
	t.Cleanup(func() {
		if err := os.Remove(dir); err != nil {
			t.Error(err)
		}
	})

	return &Host{dir: dir}
}

// Under returns the launch.Options.Under that starts a process on the host. The process cannot move there later,
// because a socket stays in the cgroup in which it was opened.
func (h *Host) Under() []string {
	if h.err != nil {
		return nil
	}

	if h.memoryV1 != nil {
		return append(underCgroup(h.dir), h.memoryV1.Options().Under...)
	}
	return underCgroup(h.dir)
}

// LimitMemory gives the processes that start on the host from now on so much memory, and no swap.
func (h *Host) LimitMemory(t testing.TB, bytes int) {
	must(t, h.err)
	if _, ok := ownCgroupV1("memory"); ok {
		h.memoryV1 = NewCgroup(t, bytes)
		return
	}

	must(t, writeCgroup(h.dir, "memory.max", strconv.Itoa(bytes)))
	_ = writeCgroup(h.dir, "memory.swap.max", "0") // The file is missing if the kernel has no swap.
}

// DropLargePackets drops large packets in both directions, as a network with a wrong MTU does.
func (h *Host) DropLargePackets() (Heal, error) {
	healIncoming, err := h.drop(unix.BPF_CGROUP_INET_INGRESS, smallPacketBytesMax)
	if err != nil {
		return nil, err
	}

	healOutgoing, err := h.drop(unix.BPF_CGROUP_INET_EGRESS, smallPacketBytesMax)
	if err != nil {
		return nil, errors.Join(err, healIncoming())
	}

	return func() error { return errors.Join(healIncoming(), healOutgoing()) }, nil
}

// DropIncoming is a one-way partition in which the node receives nothing.
func (h *Host) DropIncoming() (Heal, error) { return h.drop(unix.BPF_CGROUP_INET_INGRESS, 0) }

// DropOutgoing is a one-way partition in which nothing arrives from the node.
func (h *Host) DropOutgoing() (Heal, error) { return h.drop(unix.BPF_CGROUP_INET_EGRESS, 0) }

func (h *Host) drop(direction uint32, bytesMax int32) (Heal, error) {
	if h.err != nil {
		return nil, h.err
	}

	filter, err := attachPacketFilter(h.dir, direction, bytesMax)
	if err != nil {
		return nil, unsupported("root and Linux 5.7 with CONFIG_CGROUP_BPF", err)
	}

	return filter.Close, nil
}

// LimitCPU leaves the host's process a part of one core.
func (h *Host) LimitCPU(pid int, cores float64) (Heal, error) {
	quota := strconv.Itoa(int(cores * float64(cpuPeriod.Microseconds())))
	if own, ok := ownCgroupV1("cpu"); ok {
		return limitCPUV1(own, pid, quota)
	}
	if h.err != nil {
		return nil, h.err
	}

	if err := writeCgroup(h.dir, "cpu.max", quota); err != nil {
		return nil, unsupported("the cpu controller of cgroups", err)
	}

	return func() error { return writeCgroup(h.dir, "cpu.max", "max") }, nil
}

// limitCPUV1 moves a process into a new cgroup, because in version 1 each controller has cgroups of its own.
func limitCPUV1(parent string, pid int, quota string) (Heal, error) {
	dir, err := os.MkdirTemp(parent, "waxwing-")
	if err != nil {
		return nil, unsupported("root", err)
	}

	heal := func() error {
		err := writeCgroup(parent, "cgroup.procs", strconv.Itoa(pid))
		return errors.Join(err, os.Remove(dir))
	}

	if err := writeCgroup(dir, "cpu.cfs_quota_us", quota); err != nil {
		return nil, errors.Join(unsupported("CONFIG_CFS_BANDWIDTH", err), heal())
	}
	if err := writeCgroup(dir, "cgroup.procs", strconv.Itoa(pid)); err != nil {
		return nil, errors.Join(fmt.Errorf("limit process %d: %w", pid, err), heal())
	}

	return heal, nil
}
