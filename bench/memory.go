package bench

import (
	"cmp"
	"context"
	"syscall"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
)

// Default number of connections: idleMax, or fewer if the limit on open files is lower. Both ends need a file each, and
// some are kept in reserve.
const (
	idleMax       = 2000
	idleMin       = 10
	filesReserved = 256
)

// idleDefault returns the default number of connections.
func idleDefault() int {
	var files syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files) != nil || files.Cur < filesReserved+2*idleMin {
		return idleMin
	}
	return int(min((files.Cur-filesReserved)/2, idleMax))
}

// memorySettleTime is how long to wait before reading the memory of brokers that cannot be told to collect garbage.
const memorySettleTime = 2 * time.Second

// memoryUse is the memory of all nodes together, in bytes.
type memoryUse struct {
	inUse   float64 // live objects and stacks; 0 = not known
	private float64 // of the processes, without mapped files if known
}

// measureMemory reads the memory of all nodes after a garbage collection.
func (c *idleClients) measureMemory(ctx, interrupted context.Context) (use memoryUse, err error) {
	settled := false
	for _, n := range c.target.Nodes {
		switch {
		case n.TrimMemory != nil:
			inUse, err := n.TrimMemory(ctx)
			if err != nil {
				return use, err
			}
			use.inUse += float64(inUse)
		case !settled:
			settled = true
			tick.Pause(interrupted, memorySettleTime)
		}

		u, err := n.Usage(ctx)
		if err != nil {
			return use, err
		}
		use.private += float64(cmp.Or(u.Private, u.Resident)) // mapped segments have nothing to do with connections
	}

	return use, nil
}

// memoryFigures returns the memory for each connection: the slope of memory over connections.
func memoryFigures(conns []float64, samples []memoryUse) (list []Figure) {
	var inUse, private []float64
	for _, use := range samples {
		inUse = append(inUse, use.inUse)
		private = append(private, use.private)
	}

	last := len(samples) - 1
	list = []Figure{
		{"server memory before", "MiB", private[0] / (1 << 20)},
		{"server memory after", "MiB", private[last] / (1 << 20)},
		{"server memory of a connection", "KiB", slope(conns, private) / 1024},
	}
	if inUse[last] > 0 {
		list = append(list, Figure{"server heap and stacks of a connection", "KiB", slope(conns, inUse) / 1024})
	}
	return list
}

// slope returns the slope of the least-squares line through the points; 0 if all have the same x.
func slope(x, y []float64) float64 {
	var meanX, meanY, covariance, variance float64
	for i := range x {
		meanX += x[i] / float64(len(x))
		meanY += y[i] / float64(len(y))
	}

	for i := range x {
		covariance += (x[i] - meanX) * (y[i] - meanY)
		variance += (x[i] - meanX) * (x[i] - meanX)
	}

	if variance == 0 {
		return 0
	}
	return covariance / variance
}
