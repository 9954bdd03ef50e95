package processtest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// Heal ends a fault. Call it once, before the process is stopped.
//
// The functions that return it work on any program, so that other brokers can get the same faults. If this machine
// cannot inject a fault, their error matches errors.ErrUnsupported.
type Heal func() error

func unsupported(need string, cause error) error {
	return fmt.Errorf("%w: this fault needs %s: %w", errors.ErrUnsupported, need, cause)
}

// Freeze stops processes with SIGSTOP. Their kernel still accepts connections and acknowledges packets.
func Freeze(pids ...int) (Heal, error) {
	heal := func() error { return signalAll(pids, syscall.SIGCONT) }
	if err := signalAll(pids, syscall.SIGSTOP); err != nil {
		return nil, errors.Join(err, heal())
	}

	return heal, nil
}

func signalAll(pids []int, signal syscall.Signal) error {
	var errs []error
	for _, pid := range pids {
		errs = append(errs, syscall.Kill(pid, signal))
	}

	return errors.Join(errs...)
}

// PauseRepeatedly freezes processes together for a length of time, once in each interval.
func PauseRepeatedly(length, interval time.Duration, pids ...int) Heal {
	var errs []error
	stop := tick.Start(context.Background(), func(ctx context.Context) {
		for range tick.NowAndEvery(ctx, interval) {
			errs = append(errs, signalAll(pids, syscall.SIGSTOP))
			tick.Pause(ctx, length)
			errs = append(errs, signalAll(pids, syscall.SIGCONT))
		}
	})

	return func() error {
		stop()
		return errors.Join(errs...)
	}
}

// DelayFsync delays each fsync and fdatasync of a process. Its other system calls get a little slower too, because
// strace has to look at all calls of a process that it has not started.
func DelayFsync(pid int, delay time.Duration) (Heal, error) {
	inject := fmt.Sprint("inject=fsync,fdatasync:delay_enter=", delay.Microseconds())
	args := []string{"-f", "-o", os.DevNull, "-e", "trace=fsync,fdatasync", "-e", inject, "-p", strconv.Itoa(pid)}
	strace, err := launch.Spawn(launch.Options{Binary: "strace", Args: args})
	if err != nil {
		return nil, unsupported("strace", err)
	}

	const attached = " attached"
	log := strace.AwaitLog(attached)
	if !strings.Contains(log, attached) {
		return nil, unsupported("the right to trace a process", errors.New(log))
	}

	return func() error {
		select {
		case <-strace.Done():
			return fmt.Errorf("strace has ended early: %w\n%s", strace.WhyEnded(), strace.Log())
		default:
			strace.Kill() // The kernel then lets the delayed calls continue.
			return nil
		}
	}, nil
}

// LogSink receives the standard error of one process, as launch.Options.Stderr, and can stop reading it.
type LogSink struct {
	Next io.Writer // gets the log

	block atomic.Pointer[logBlock] // is taken by the next Write
}

// logBlock has the channels that are closed when a Write begins to wait, and when it may continue.
type logBlock struct{ waiting, healed chan struct{} }

func (s *LogSink) Write(b []byte) (int, error) {
	block := s.block.Swap(nil)
	if block != nil {
		close(block.waiting)
		<-block.healed
	}

	return s.Next.Write(b)
}

// Block stops reading, and fills the pipe with blank lines, so that the process cannot write its next line.
func (s *LogSink) Block(pid int) (Heal, error) {
	// Opening the pipe anew keeps O_NONBLOCK away from the process. An os.File would wait when the pipe is full.
	pipe, err := syscall.Open(fmt.Sprintf("/proc/%d/fd/2", pid), syscall.O_WRONLY|syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	if err != nil {
		return nil, unsupported("access to the descriptors of a process", err)
	}
	defer syscall.Close(pipe)

	block := &logBlock{waiting: make(chan struct{}), healed: make(chan struct{})}
	s.block.Store(block)
	heal := func() error {
		close(block.healed)
		return nil
	}

	// The reader takes one more part before it waits, so the pipe must be filled twice.
	err = fillPipe(pipe)
	if err == nil {
		<-block.waiting
		err = fillPipe(pipe)
	}
	if err != nil {
		return nil, errors.Join(err, heal())
	}

	return heal, nil
}

// fillPipe writes whole pages, because a short line would still fit into the rest of a page.
func fillPipe(pipe int) error {
	page := append(bytes.Repeat([]byte(" "), os.Getpagesize()-1), '\n')
	for {
		_, err := syscall.Write(pipe, page)
		if errors.Is(err, syscall.EAGAIN) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("fill a pipe: %w", err)
		}
	}
}

// ProvokeLog makes a node log a failed handshake, by sending plain text to its TLS ports.
func ProvokeLog(node launch.Node) error {
	for _, address := range []string{node.Client, node.Peer} {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			return err
		}

		_, err = io.WriteString(conn, "this is not TLS\r\n")
		conn.Close()
		if err != nil {
			return err
		}
	}

	return nil
}
