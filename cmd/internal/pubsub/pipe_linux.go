package pubsub

import (
	"context"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// pipePoll is how often a full pipe is polled.
const pipePoll = 100 * time.Microsecond

// pipeOf returns an output if it is a pipe, and otherwise nil.
func pipeOf(out io.Writer) *os.File {
	f, ok := cli.FileOf(out)
	if !ok {
		return nil
	}
	if info, err := f.Stat(); err != nil || info.Mode()&os.ModeNamedPipe == 0 {
		return nil
	}
	return f
}

// awaitReader waits until the program behind a pipe has read everything. If that program has ended, it returns
// cli.ErrOutputClosed. If f is nil, it returns at once.
func awaitReader(ctx context.Context, f *os.File) error {
	if f == nil {
		return nil
	}

	for range tick.NowAndEvery(ctx, pipePoll) {
		// Check for a closed pipe before counting the unread bytes. In the other order, a reader could read everything and
		// end in between, and its bytes would count as unread.
		poll := []unix.PollFd{{Fd: int32(f.Fd())}}
		_, pollErr := unix.Poll(poll, 0)
		unread, err := unix.IoctlGetInt(int(f.Fd()), unix.TIOCINQ) // FIONREAD, for a pipe
		if err != nil || unread == 0 {
			return nil
		}
		if pollErr == nil && poll[0].Revents&unix.POLLERR != 0 {
			return cli.ErrOutputClosed
		}
	}

	return context.Cause(ctx)
}
