package bench

import (
	"context"
	"fmt"
	"syscall"
	"time"
)

// ownCPU returns the CPU time of this process.
func ownCPU() time.Duration {
	var u syscall.Rusage
	if syscall.Getrusage(syscall.RUSAGE_SELF, &u) != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// meter measures the CPU time and memory of a phase.
type meter struct {
	target *Target
	client time.Duration
	nodes  []Usage
}

// startMeter notes the CPU time used so far.
func startMeter(ctx context.Context, t *Target) (*meter, error) {
	m := &meter{target: t}
	for _, n := range t.Nodes {
		u, err := n.Usage(ctx)
		if err != nil {
			return nil, fmt.Errorf("read CPU and memory use of node %s: %w", n.ID, err)
		}
		m.nodes = append(m.nodes, u)
	}
	m.client = ownCPU()
	return m, nil
}

// phaseCost is the CPU time and memory of a phase.
type phaseCost struct {
	client time.Duration
	server time.Duration // of all nodes
	memory uint64        // of all nodes: peak, or current resident memory if the peak is not known
	peak   bool          // memory is the peak
	known  bool          // server and memory are known
}

// stop returns the usage since startMeter.
func (m *meter) stop(ctx context.Context) (phaseCost, error) {
	s := phaseCost{client: ownCPU() - m.client, known: len(m.nodes) > 0, peak: true}
	for i, n := range m.target.Nodes {
		u, err := n.Usage(ctx)
		if err != nil {
			return s, fmt.Errorf("read CPU and memory use of node %s: %w", n.ID, err)
		}
		s.server += u.CPU - m.nodes[i].CPU
		s.memory += max(u.Peak, u.Resident)
		s.peak = s.peak && u.Peak > 0
	}
	return s, nil
}

// figures returns the costs per record.
func (c phaseCost) figures(t *Target, records uint64) []Figure {
	if records == 0 {
		return nil
	}

	perMillion := func(d time.Duration) float64 { return d.Seconds() / float64(records) * 1e6 }
	if t.OneProcess {
		return []Figure{{"CPU of client and server", "s/million", perMillion(c.client)}}
	}

	figures := []Figure{{"client CPU", "s/million", perMillion(c.client)}}
	if c.known {
		memory := "server memory now"
		if c.peak {
			memory = "server memory peak"
		}
		figures = append(figures, Figure{"server CPU", "s/million", perMillion(c.server)},
			Figure{memory, "MiB", float64(c.memory) / (1 << 20)})
	}

	return figures
}
