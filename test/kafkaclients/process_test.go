package clients

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

// format translates the lines that a process reads and writes. A line that is no event gives one without a kind.
type format interface {
	encode(driver.Record) []byte
	stdout(line string) driver.Event
	stderr(line string) driver.Event
}

// jsonFormat talks to a driver.
type jsonFormat struct{}

func (jsonFormat) encode(r driver.Record) []byte {
	line, _ := json.Marshal(r)
	return line
}

func (jsonFormat) stdout(line string) (e driver.Event) {
	_ = json.Unmarshal([]byte(line), &e)
	return e
}

func (jsonFormat) stderr(string) driver.Event { return driver.Event{} }

// process is a running client.
type process struct {
	name   string // in its certificate
	job    driver.Job
	format format
	cmd    *exec.Cmd
	input  *os.File
	sent   []driver.Record
	done   chan struct{} // closed when the process has ended and all its output is read

	onEvent func(driver.Event) // gets each event at once; may be nil

	// Guarded by mu.
	mu     sync.Mutex
	events map[string][]driver.Event // by kind
	log    []string                  // errors, and lines that are no events
}

// start starts the cell's client with a certificate of its own. The records to produce are like the sample.
func (c *cell) start(role string, job driver.Job, sample driver.Record) *process {
	p := &process{name: c.topic + "-" + role}
	files := c.cluster.ClientFiles(p.name)
	job.Brokers = c.cluster.KafkaAddresses()
	job.CA = files.CA
	job.Cert = files.Cert
	job.Key = files.Key
	job.Topic, job.Compression = cmp.Or(job.Topic, c.topic), cmp.Or(job.Compression, "none")
	job.ConsumerProtocol = c.library.consumerProtocol
	job.SessionTimeoutMs = cmp.Or(job.SessionTimeoutMs, driver.SessionTimeout.Milliseconds())
	job.Librdkafka = librdkafka(job)
	argument, err := json.Marshal(job)
	c.must(err)
	args := append(slices.Clone(c.library.command), string(argument))
	p.job, p.format = job, jsonFormat{}
	if c.library.name == kcat {
		args, p.format = kcatCommand(job, sample), &kcatFormat{}
	}

	p.cmd = exec.CommandContext(c.ctx, args[0], args[1:]...)
	c.launch(p)
	return p
}

// launch starts the command of a process, and kills it when the test ends.
func (c *cell) launch(p *process) {
	p.done = make(chan struct{})
	p.events = map[string][]driver.Event{}
	p.onEvent = c.onEvent

	c.must(p.run(c.changed))
	c.Cleanup(func() {
		p.kill()
		if c.Failed() {
			c.Logf("%s sent %d records, got %d answers, read %d records and last said:\n%s", p.name, len(p.sent),
				p.count(driver.Answer), p.count(driver.Read), strings.Join(p.log[max(0, len(p.log)-6):], "\n"))
		}
	})
}

// run starts the process. changed gets a signal after each line of output, and at the end.
func (p *process) run(changed chan struct{}) error {
	stdin, input, err := os.Pipe()
	if err != nil {
		return err
	}
	defer stdin.Close()

	p.cmd.Stdin = stdin
	p.input = input

	stdout, err := p.cmd.StdoutPipe()
	if err != nil {
		return err
	}

	stderr, err := p.cmd.StderrPipe()
	if err != nil {
		return err
	}
	if err := p.cmd.Start(); err != nil {
		return err
	}

	go func() {
		var readers sync.WaitGroup
		readers.Go(func() { p.readLoop(stdout, p.format.stdout, changed) })
		readers.Go(func() { p.readLoop(stderr, p.format.stderr, changed) })
		readers.Wait()
		_ = p.cmd.Wait()
		p.input.Close()
		close(p.done)
		tick.Wake(changed)
	}()

	return nil
}

func (p *process) readLoop(r io.Reader, decode func(string) driver.Event, changed chan struct{}) {
	for lines := bufio.NewScanner(r); lines.Scan(); tick.Wake(changed) {
		e := decode(lines.Text())
		if p.onEvent != nil {
			p.onEvent(e)
		}

		p.mu.Lock()
		p.events[e.Kind] = append(p.events[e.Kind], e)
		if e.Kind == "" || e.Error != "" {
			p.log = append(p.log, cmp.Or(e.Error, lines.Text()))
		}
		p.mu.Unlock()
	}
}

// send hands a record to a producer. If the producer has ended, the record gets no answer.
func (p *process) send(r driver.Record) {
	p.sent = append(p.sent, r)
	_, _ = io.WriteString(p.input, string(p.format.encode(r))+"\n")
}

// offer is send for a producer that may have stopped reading. If its pipe stays full for a moment, the record is left
// out. The record must be small, because a pipe takes only up to 4 KiB whole or not at all.
func (p *process) offer(r driver.Record) {
	_ = p.input.SetWriteDeadline(time.Now().Add(pace))
	defer p.input.SetWriteDeadline(time.Time{})

	_, err := io.WriteString(p.input, string(p.format.encode(r))+"\n")
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		p.sent = append(p.sent, r)
	}
}

// finish waits until a producer has all its answers, or a member has left its group.
func (p *process) finish() {
	p.input.Close()
	<-p.done
}

func (p *process) kill() {
	_ = p.cmd.Process.Kill()
	<-p.done
}

func (p *process) ended() bool { return closed(p.done) }

// all returns the events of a kind so far.
func (p *process) all(kind string) []driver.Event {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.events[kind]
}

func (p *process) count(kind string) int { return len(p.all(kind)) }

// hasRead reports whether a consumer has read a record.
func (p *process) hasRead(partition int32, offset int64) bool {
	return slices.ContainsFunc(p.all(driver.Read), func(e driver.Event) bool {
		return e.Partition == partition && e.Offset == offset
	})
}

func closed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
