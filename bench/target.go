package bench

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/client"
)

// Target is what a bench measures.
type Target struct {
	Name        string         // as requested: dev3, or the name of a context
	Client      client.Options // how to connect
	Nodes       []Node         // brokers whose processes can be measured; may be empty
	Own         bool           // the brokers were started for this run
	SameMachine bool           // the brokers are known to run on this machine
	OneProcess  bool           // the broker runs in this process
	Delay       string         // the round trip that is added to any connections, for reports; "" = none
	Notes       []string       // how the brokers differ from the defaults
	ClientDelay time.Duration  // the round trip that Client.Dialer adds to connections; 0 = none

	// Other, if it is set, is measured instead of Waxwing. It has one empty topic with one partition, whatever name a run
	// gives it, and serves one run of Pub, Sub, E2E, Latency, Fanout, Group or Jobs.
	Other Broker

	// StartBaseline starts tlsbench.ServeBaseline with a broker's certificate, in its own process. It is nil if no such
	// certificate is available.
	StartBaseline func(context.Context) (addr string, usage func(context.Context) (Usage, error), stop func() error,
		err error)

	// StartProbe runs Pub at a fixed rate in its own process, so that this process's load does not delay it. stop ends
	// it and returns its result. It is set if a Node can be killed.
	StartProbe func(ctx context.Context, every time.Duration) (stop func(context.Context) (*Result, error), err error)
}

// Node is one broker.
type Node struct {
	ID   string
	Addr string // HOST:PORT for clients
	// Usage returns what its process has used.
	Usage func(context.Context) (Usage, error)
	// TrimMemory makes its process return unused memory to the system, and returns the bytes of live objects and
	// stacks; may be nil.
	TrimMemory func(context.Context) (inUse uint64, err error)
	// Handshakes returns the handshakes since the broker started; may be nil.
	Handshakes func(context.Context) (full, resumed uint64, err error)

	// Kill kills the broker's process like kill -9. It is nil unless the bench has started the broker.
	Kill func()
	// Restart starts a killed broker again on its data and returns when it serves; may be nil.
	Restart func(context.Context) error
}

// Usage is what a process has used since it started.
type Usage struct {
	CPU      time.Duration
	Resident uint64 // current bytes of memory, including mapped files
	Peak     uint64 // highest value of Resident; 0 = not known
	Private  uint64 // current bytes without pages of files, which the kernel can drop; 0 = not known
}

// ProcessUsage reads the usage of a process on this machine from /proc.
func ProcessUsage(pid int) (u Usage, err error) {
	if u.CPU, err = launch.CPUTime(pid); err != nil {
		return u, err
	}

	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return u, err
	}

	for line := range strings.Lines(string(status)) {
		key, value, _ := strings.Cut(line, ":")
		kib, _ := strconv.ParseUint(strings.TrimSuffix(strings.TrimSpace(value), " kB"), 10, 64)
		switch key {
		case "VmHWM":
			u.Peak = kib << 10
		case "VmRSS":
			u.Resident = kib << 10
		case "RssAnon":
			u.Private = kib << 10
		}
	}

	return u, nil
}
