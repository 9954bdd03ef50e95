package processtest

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// CPUTime returns the processor time that a running process has used. It is exact, whereas /proc counts in 10 ms.
func CPUTime(t testing.TB, pid int) time.Duration {
	t.Helper()

	// This is the clock that clock_getcpuclockid(3) returns.
	const schedulerClock = 2
	clock := int32(^pid<<3 | schedulerClock)

	var used unix.Timespec
	if err := unix.ClockGettime(clock, &used); err != nil {
		t.Fatalf("read the CPU time of process %d: %v", pid, err)
	}
	return time.Duration(used.Nano())
}

// LoopbackBytes returns the traffic of all processes on the loopback interface so far, with the headers of its packets.
func LoopbackBytes(t testing.TB) (bytes int64) {
	t.Helper()
	devices, err := os.ReadFile("/proc/net/dev")
	if err != nil {
		t.Fatal(err)
	}

	_, counters, _ := strings.Cut(string(devices), " lo:")
	if _, err := fmt.Sscan(counters, &bytes); err != nil {
		t.Fatalf("read the traffic of the loopback interface: %v", err)
	}
	return bytes
}
