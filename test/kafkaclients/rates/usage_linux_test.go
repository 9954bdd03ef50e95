package rates

import (
	"fmt"
	"os"
	"strconv"
	"strings"
)

// field returns the number at a position after a marker in a file of proc(5).
func field(pid int, file, marker string, position int) float64 {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, file))
	_, rest, _ := strings.Cut(string(text), marker)
	n, _ := strconv.ParseFloat(strings.Fields(rest)[position], 64)
	return n
}

// cpuSeconds is the processor time that processes have used together.
func cpuSeconds(pids ...int) (sum float64) {
	const user, system, ticksPerSecond = 11, 12, 100
	for _, pid := range pids {
		sum += (field(pid, "stat", ") ", user) + field(pid, "stat", ") ", system)) / ticksPerSecond
	}
	return sum
}

// memoryMiB is the anonymous memory of the largest process.
func memoryMiB(pids ...int) (most float64) {
	for _, pid := range pids {
		most = max(most, field(pid, "status", "RssAnon:", 0)/1024)
	}
	return most
}
