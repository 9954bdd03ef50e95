package pubsub

import (
	"bufio"
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/internal/units"
)

// manualAcks settles records according to lines on standard input: see manualUsage.
type manualAcks struct {
	a       *cli.App
	settled chan struct{} // wakes wait when a record is removed from held; capacity 1
	failed  atomic.Bool   // a line could not be read or executed

	mu   sync.Mutex
	held map[string]*client.Delivery // Guarded by mu. The records that are not settled yet, by handle.
}

func newManualAcks(a *cli.App) *manualAcks {
	return &manualAcks{a: a, settled: make(chan struct{}, 1), held: map[string]*client.Delivery{}}
}

// handleOf returns the name of a record, which -o pretty prints first.
func handleOf(m *client.Message) string {
	return fmt.Sprintf("%s/%d@%d", m.Topic, m.Partition, m.Offset)
}

func (m *manualAcks) hold(d *client.Delivery) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.held[handleOf(&d.Message)] = d
}

// readLoop reads lines until the input ends.
func (m *manualAcks) readLoop(ctx context.Context) {
	lines := bufio.NewScanner(m.a.Stdin)
	for lines.Scan() {
		m.report(m.settle(ctx, lines.Text()))
	}

	if err := lines.Err(); err != nil {
		m.report(fmt.Errorf("read standard input: %w", err))
	}
}

// report prints the error of a line, if there is one. The command goes on, and fails at its end.
func (m *manualAcks) report(err error) {
	if err != nil {
		m.failed.Store(true)
		m.a.Warnf("%v", err)
	}
}

func (m *manualAcks) outcome() error {
	if m.failed.Load() {
		return errNotSettled
	}
	return nil
}

const manualUsage = "%q: use ack HANDLE, nack HANDLE [DELAY [REASON]] or term HANDLE REASON"

// settle executes one line of input. It returns an error if the line is invalid, and the record then stays open.
func (m *manualAcks) settle(ctx context.Context, line string) error {
	word, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
	handle, rest, _ := strings.Cut(strings.TrimSpace(rest), " ")
	rest = strings.TrimSpace(rest)

	m.mu.Lock()
	d := m.held[handle]
	m.mu.Unlock()

	if word == "" {
		return nil
	}
	if handle == "" {
		return fmt.Errorf(manualUsage, line)
	}
	if d == nil {
		return fmt.Errorf("%q: no open record has the handle %q; each record is printed with its handle", line, handle)
	}

	var err error
	switch {
	case word == "ack" && rest == "":
		d.Ack()
	case word == "nack" && rest == "":
		d.Nack()
	case word == "nack":
		var delay time.Duration
		rest, reason, _ := strings.Cut(rest, " ")
		if delay, err = units.ParseDuration(rest); err != nil || delay < 0 {
			return fmt.Errorf("%q: give a delay such as 30s", line)
		}
		d.NackWith(client.NackOptions{Reason: reason, Delay: new(delay)})
	case word == "term" && rest != "":
		err = d.Term(ctx, rest)
	default:
		return fmt.Errorf(manualUsage, line)
	}

	// Report the error here instead of returning it: the command may end as soon as its last record is forgotten, and
	// would miss the failure.
	m.report(err)
	m.forget(handle, d)
	return nil
}

// forget removes a record from held, unless it was delivered again in the meantime.
func (m *manualAcks) forget(handle string, d *client.Delivery) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.held[handle] == d {
		delete(m.held, handle)
	}
	tick.Wake(m.settled)
}

// wait waits until no record is held, or ctx ends.
func (m *manualAcks) wait(ctx context.Context) {
	for m.holdsAny() && ctx.Err() == nil {
		select {
		case <-m.settled:
		case <-ctx.Done():
		}
	}
}

// release returns the open records without counting their deliveries.
func (m *manualAcks) release() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, d := range m.held {
		d.Release()
	}
}

func (m *manualAcks) holdsAny() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.held) > 0
}
