package processtest

import (
	"fmt"
	"os"
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"
)

// bpfInstruction is the kernel's struct bpf_insn.
type bpfInstruction struct {
	code      uint8
	registers uint8 // source and destination, four bits each
	offset    int16
	constant  int32
}

// attachPacketFilter makes the kernel drop a cgroup's packets of more than bytesMax in one direction, until the
// returned file is closed. Unlike a firewall rule, the filter cannot outlive a test that is killed.
//
// As with a local firewall, the sender's TCP notices that an outgoing packet was dropped, and so may try again sooner
// than after a loss on the wire. The program sees no error.
func attachPacketFilter(cgroupDir string, direction uint32, bytesMax int32) (*os.File, error) {
	// Register 1 points to the packet's description, which begins with its length. The result 1 lets the packet pass.
	program, err := loadPacketFilter([]bpfInstruction{
		{code: unix.BPF_LDX | unix.BPF_MEM | unix.BPF_W, registers: 0x11},                   // r1 = *r1
		{code: unix.BPF_ALU64 | unix.BPF_MOV, constant: 1},                                  // r0 = 1
		{code: unix.BPF_JMP | unix.BPF_JLE, registers: 0x01, constant: bytesMax, offset: 1}, // if r1 <= bytesMax, skip 1
		{code: unix.BPF_ALU64 | unix.BPF_MOV, constant: 0},                                  // r0 = 0
		{code: unix.BPF_JMP | unix.BPF_EXIT},                                                // return r0
	})
	if err != nil {
		return nil, fmt.Errorf("load a packet filter: %w", err)
	}
	defer program.Close()

	cgroup, err := os.Open(cgroupDir)
	if err != nil {
		return nil, err
	}
	defer cgroup.Close()

	link := struct{ program, target, attachType uint32 }{uint32(program.Fd()), uint32(cgroup.Fd()), direction}
	return bpf(unix.BPF_LINK_CREATE, &link)
}

func loadPacketFilter(instructions []bpfInstruction) (*os.File, error) {
	license := new(byte) // The empty string is enough for a program that calls no function of the kernel.

	// The kernel gets the addresses as numbers, so Go must neither move nor free what they point to.
	var pinner runtime.Pinner
	defer pinner.Unpin()
	pinner.Pin(&instructions[0])
	pinner.Pin(license)

	return bpf(unix.BPF_PROG_LOAD, &struct {
		programType, count    uint32
		instructions, license uint64
	}{
		programType:  unix.BPF_PROG_TYPE_CGROUP_SKB,
		count:        uint32(len(instructions)),
		instructions: uint64(uintptr(unsafe.Pointer(&instructions[0]))),
		license:      uint64(uintptr(unsafe.Pointer(license))),
	})
}

// bpf runs a command of bpf(2) that returns a descriptor.
func bpf[T any](command uintptr, attributes *T) (*os.File, error) {
	for {
		fd, _, errno := unix.Syscall(unix.SYS_BPF, command, uintptr(unsafe.Pointer(attributes)), unsafe.Sizeof(*attributes))
		if errno == 0 {
			return os.NewFile(fd, "bpf"), nil
		}
		if errno != unix.EAGAIN { // EAGAIN means that a signal has interrupted the call.
			return nil, os.NewSyscallError("bpf", errno)
		}
	}
}
