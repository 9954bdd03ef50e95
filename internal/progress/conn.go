package progress

import (
	"errors"
	"net"
	"os"
	"sync/atomic"
	"time"
)

// checks is how often a blocked call looks for progress within its timeout. Counting checks instead of time also keeps
// a pause of this process from using up the timeout.
const checks = 8

// Conn is a connection whose calls fail with os.ErrDeadlineExceeded after a time without progress. It belongs below
// TLS, which cannot continue a write after a deadline. Its methods may be called concurrently.
//
// Sent bytes count as progress for a read too, because a response cannot come before its request has arrived. A write
// returns while megabytes are still in the kernel, so on Linux the peer's TCP acknowledgements count as well.
type Conn struct {
	net.Conn
	readTimeout, writeTimeout atomic.Int64  // in nanoseconds
	events                    atomic.Uint64 // grows with each write and each Note
}

// SetReadTimeout sets the timeout of later reads, and overrides their deadline. Until then, deadlines apply as usual.
func (c *Conn) SetReadTimeout(d time.Duration) { c.readTimeout.Store(int64(d)) }

// SetWriteTimeout is SetReadTimeout for writes.
func (c *Conn) SetWriteTimeout(d time.Duration) { c.writeTimeout.Store(int64(d)) }

// Note reports progress that the connection cannot see, such as that of bytes behind a proxy.
func (c *Conn) Note() { c.events.Add(1) }

func (c *Conn) Read(b []byte) (n int, err error) {
	err = c.whileMoving(time.Duration(c.readTimeout.Load()), c.SetReadDeadline, func() error {
		n, err = c.Conn.Read(b)
		return err
	})
	return n, err
}

func (c *Conn) Write(b []byte) (written int, err error) {
	err = c.whileMoving(time.Duration(c.writeTimeout.Load()), c.SetWriteDeadline, func() error {
		n, err := c.Conn.Write(b[written:])
		written += n
		if n > 0 {
			c.Note()
		}
		return err
	})
	return written, err
}

// whileMoving continues a call until it ends by itself, or nothing has moved for timeout.
func (c *Conn) whileMoving(timeout time.Duration, setDeadline func(time.Time) error, call func() error) error {
	if timeout == 0 {
		return call()
	}

	var before uint64
	for check, idle := 0, 0; ; check++ {
		_ = setDeadline(time.Now().Add(timeout / checks)) // fails only on a closed connection, which call reports
		err := call()
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}

		// The first check only takes the baseline, so that a call which ends soon needs no extra system call.
		moved := c.events.Load() + acknowledgedBytes(c.Conn)
		idle++
		if check > 0 && moved != before {
			idle = 0
		}
		if idle == checks {
			return err
		}
		before = moved
	}
}
