package clients

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
	programs "github.com/waxwing-mq/waxwing/test/clients"
	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

// servicePace is the time between two records of a service.
const servicePace = 500 * time.Millisecond

// column is a client in the matrix of outages.
type column struct {
	name     string
	library  library // only of a Kafka client
	isNative bool

	// start starts the reader, and returns the function that writes one record. Both report to the journal.
	start func(tr *trial, s *service) (write func(ctx context.Context))
}

// service is a writer and a member of a group, with a topic of their own. Each record has its number as key and value.
type service struct {
	column
	journal
	topic       string // also the name of the group and of the identity
	stopWriting func()
}

func (tr *trial) startService(c column) *service {
	s := &service{column: c, topic: strings.ReplaceAll(c.name, ".", "") + tr.topic}
	tr.brokers.createTopic(tr, s)

	write := c.start(tr, s)
	s.stopWriting = tick.Start(tr.ctx, func(ctx context.Context) {
		for range tick.Every(ctx, servicePace) {
			write(ctx)
		}
	})
	tr.Cleanup(s.stopWriting)

	return s
}

func textOf(number int) []byte { return []byte(strconv.Itoa(number)) }

// numberOf returns -1 for a value that no service has written.
func numberOf(value []byte) int {
	number, err := strconv.Atoi(string(value))
	if err != nil {
		return -1
	}
	return number
}

// kafkaColumns returns the clients that also work with Apache Kafka.
func kafkaColumns(t *testing.T) []column {
	all := libraries(t)
	named := func(name string) library {
		return all[slices.IndexFunc(all, func(l library) bool { return l.name == name })]
	}

	return []column{
		kafkaColumn("java", java(t), driver.Job{}),
		kafkaColumn("java-3.1", javaRelease(t, "3.1.2"), driver.Job{}),
		kafkaColumn("librdkafka", named("confluent-kafka-go"), driver.Job{}),
		kafkaColumn("librdkafka-2.6", confluentPythonRelease(t, "2.6.1"), driver.Job{}), // needs a rising epoch
		kafkaColumn("franz-go", named("franz-go"), driver.Job{}),
		kafkaColumn("franz-go-transactions", named("franz-go"), driver.Job{EachInTransaction: true, ReadCommitted: true}),
		kafkaColumn("sarama", named("sarama"), driver.Job{}),
		kafkaColumn("kafkajs", kafkajs(t), driver.Job{}),
	}
}

func kafkaColumn(name string, l library, job driver.Job) column {
	job.Defaults = true
	start := func(tr *trial, s *service) func(context.Context) {
		c := tr.newCell(tr.T, l, "")
		c.topic = s.topic
		c.onEvent = func(e driver.Event) {
			s.note(e)
			if e.Kind == driver.Read {
				s.notePosition(e.Partition, e.Offset)
			}
		}

		job.Action = driver.Join
		c.start("reader", job, driver.Record{})
		job.Action = driver.Produce
		writer := c.start("writer", job, driver.Record{})

		// These drivers wait for each answer. A queue in front of them would count as a pause on a slow machine.
		oneAtATime := job.EachInTransaction || l.name == "kafkajs" || l.name == "platformatic"

		return func(context.Context) {
			if oneAtATime && writer.count(driver.Answer) < len(writer.sent) {
				return
			}

			// A record that the driver does not take is offered again, with the same number.
			number := len(writer.sent)
			s.noteSent(number)
			writer.offer(driver.Record{Key: textOf(number), Value: textOf(number), TimeMs: time.Now().UnixMilli()})
		}
	}

	return column{name: name, library: l, start: start}
}

// nativeColumns returns the three libraries, the command line and HTTPS.
func nativeColumns(t *testing.T, binary string) (columns []column) {
	for _, language := range append([]programs.Language{programs.Go(t)}, programs.Foreign(t)...) {
		columns = append(columns, libraryColumn(language))
	}
	return append(columns, commandLineColumn(binary), column{name: "https", isNative: true, start: startHTTPS})
}

// programOptions returns what a native client gets. It tries the victim first.
func (tr *trial) programOptions(s *service) programs.Options {
	o := programs.Options{Files: tr.cluster.ClientFiles(s.topic)}
	for _, id := range tr.fromVictim() {
		o.Servers = append(o.Servers, tr.cluster.Address(id).Client)
	}
	return o
}

func libraryColumn(language programs.Language) column {
	start := func(tr *trial, s *service) func(context.Context) {
		var calls sync.WaitGroup
		tr.Cleanup(calls.Wait)

		program, err := language.Start(tr.programOptions(s))
		tr.must(err)
		tr.Cleanup(program.Kill)
		tr.must(program.Begin(programs.Command{Op: programs.Connect}).Wait(tr.ctx).Err())

		program.Consume(s.topic, 1, func(r programs.Result) programs.Command {
			s.noteRead(numberOf(r.Body), int32(r.Partition))
			return programs.Command{Op: programs.Return}
		})

		return func(context.Context) {
			number := s.noteNext()
			call := program.Begin(programs.Command{Op: programs.Publish, Name: s.topic,
				Record: programs.Record{Key: textOf(number), Body: textOf(number)}})
			calls.Go(func() { s.noteAnswer(number, call.Wait(tr.ctx).Err()) })
		}
	}

	return column{name: language.Name, isNative: true, start: start}
}

// commandLineColumn reads with one `waxwing sub`, and starts a new `waxwing pub` for each record.
func commandLineColumn(binary string) column {
	const pause = time.Second // because a process costs more than a call

	start := func(tr *trial, s *service) func(context.Context) {
		options := tr.programOptions(s)
		command := func(ctx context.Context, args ...string) *exec.Cmd {
			cmd := exec.CommandContext(ctx, binary, args...)
			cmd.Env = options.Environment()
			return cmd
		}

		c := tr.newCell(tr.T, library{}, "")
		c.onEvent = s.note
		c.launch(&process{name: s.topic, format: subFormat{}, cmd: command(tr.ctx, "sub", "-g", s.topic, "-o", "jsonl")})

		return func(ctx context.Context) {
			number := s.noteNext()
			text := string(textOf(number))
			s.noteAnswer(number, command(ctx, "pub", s.topic, text, "--partition", partitionOf(number)).Run())
			tick.Pause(ctx, pause)
		}
	}

	return column{name: "command-line", isNative: true, start: start}
}

func partitionOf(number int) string { return strconv.Itoa(number % driver.Partitions) }

// jsonRecord is a record as `waxwing sub` and the HTTPS API show it.
type jsonRecord struct {
	Partition   int32
	Body, Lease string
}

// subFormat reads the output of `waxwing sub -o jsonl`.
type subFormat struct{ jsonFormat }

func (subFormat) stdout(line string) driver.Event {
	var r jsonRecord
	if json.Unmarshal([]byte(line), &r) != nil {
		return driver.Event{}
	}
	return driver.Event{Kind: driver.Read, Partition: r.Partition, Record: driver.Record{Value: []byte(r.Body)}}
}

func startHTTPS(tr *trial, s *service) func(context.Context) {
	reader := tr.newCaller(s.topic, tr.fromVictim()...)
	tr.Cleanup(tick.Start(tr.ctx, func(ctx context.Context) {
		for range tick.Every(ctx, pace) {
			takeAndSettle(ctx, reader, s)
		}
	}))

	writer := tr.newCaller(s.topic, tr.fromVictim()...)
	return func(ctx context.Context) {
		number := s.noteNext()
		s.noteAnswer(number, writer.call(ctx, http.MethodPost, "/v1/topics/"+s.topic+"/records", number, nil))
	}
}

// takeAndSettle ignores errors, because the group delivers a record again unless it was settled.
func takeAndSettle(ctx context.Context, c *caller, s *service) {
	group := "/v1/groups/" + s.topic
	var taken struct{ Records []jsonRecord }
	err := c.call(ctx, http.MethodPost, group+"/take?max=100&wait=5s", nil, &taken)
	if err != nil || len(taken.Records) == 0 {
		return
	}

	var leases []map[string]string
	for _, r := range taken.Records {
		s.noteRead(numberOf([]byte(r.Body)), r.Partition)
		leases = append(leases, map[string]string{"lease": r.Lease, "action": "ack"})
	}
	_ = c.call(ctx, http.MethodPost, group+"/settle", map[string]any{"leases": leases}, nil)
}

// caller calls the HTTPS API. HTTP clients have neither a default timeout nor a list of servers, so it has the timeout
// of the command line, and turns to the next node after an error.
type caller struct {
	http      *http.Client
	addresses []string // the first is in use
}

func (tr *trial) newCaller(name string, nodes ...string) *caller {
	transport := &http.Transport{TLSClientConfig: tr.cluster.TLS(name)}
	tr.Cleanup(transport.CloseIdleConnections)

	c := &caller{http: &http.Client{Transport: transport, Timeout: 10 * time.Second}}
	for _, id := range nodes {
		c.addresses = append(c.addresses, tr.cluster.Address(id).HTTPS)
	}
	return c
}

// call sends a request and decodes its response, both as JSON. Each may be nil.
func (c *caller) call(ctx context.Context, method, path string, request, response any) error {
	err := c.callFirst(ctx, method, path, request, response)
	if err != nil {
		c.addresses = append(c.addresses[1:], c.addresses[0])
	}
	return err
}

func (c *caller) callFirst(ctx context.Context, method, path string, request, response any) (err error) {
	var body []byte
	if request != nil {
		body, err = json.Marshal(request)
	}
	if err != nil {
		return err
	}

	q, err := http.NewRequestWithContext(ctx, method, "https://"+c.addresses[0]+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	q.Header.Set("Content-Type", "application/json")

	a, err := c.http.Do(q)
	if err != nil {
		return err
	}
	defer a.Body.Close()

	text, err := io.ReadAll(a.Body)
	switch {
	case err != nil:
		return err
	case a.StatusCode >= http.StatusMultipleChoices:
		return fmt.Errorf("%s: %s", a.Status, text)
	case response == nil:
		return nil
	}
	return json.Unmarshal(text, response)
}
