// Package driver defines how the tests talk to a Kafka client. A driver is a small program around one client library.
// Its last argument is a Job in JSON. It reads a Record from each line of its input and prints one Event per line.
//
// Drivers keep the defaults of their library, except that they wait and retry for as long as a slow machine needs.
// With Job.Defaults they keep all of them.
//
// This package is not part of the stable API, and may change in any release.
package driver

import (
	"context"
	"encoding/json"
	"io"
	"iter"
	"os"
	"time"
)

// What a driver does.
const (
	Produce  = "produce"  // writes its input to partition 0, and ends when every record has its answer
	Consume  = "consume"  // reads partition 0 from the start
	Join     = "join"     // reads as a member of the group that is named like the topic, and commits
	Transact = "transact" // is Produce in transactions, one line at a time; at the end of its input it commits
	// Transform reads like Join, and writes Outputs for each record, exactly once. Only the drivers of Java,
	// franz-go and confluent-kafka-go have it. These three also leave the group of Join at the end of their input.
	Transform = "transform"
)

// Keys of the input lines that end a transaction, and are not written. The driver first adds the number of the line to
// the transaction, as the offset in partition 0 of the group that is named like the topic.
const (
	Commit = "commit"
	Abort  = "abort"
)

// Settings of all drivers. Those in other languages repeat them.
const (
	Timeout        = 4 * time.Minute
	Retries        = 100_000
	SessionTimeout = 6 * time.Second
	Interval       = 300 * time.Millisecond // of heartbeats and commits
)

// Job tells a driver what to do.
type Job struct {
	Action        string
	Brokers       []string
	CA, Cert, Key string // files
	Topic         string
	Compression   string // none, gzip, snappy, lz4 or zstd
	Idempotent    bool
	ReadCommitted bool
	ShareGroup    bool  // franz-go uses a share group for Join
	LastPartition int32 // Java, franz-go and confluent-kafka-go also Consume the partitions up to this one

	// Defaults is for Produce and Join, with every client but kcat. The client gets only the addresses, the certificate
	// and the group, and a new group begins at the first record. Produce then leaves the choice of the partition to the
	// library. kafka-go also waits for acknowledgements, which it does not by default.
	Defaults bool
	// EachInTransaction makes franz-go Produce each record in a transaction of its own. It needs Defaults.
	EachInTransaction bool

	// For Consume, in the drivers of Java, franz-go and confluent-kafka-go.
	Rack   string // client.rack
	Strict bool   // the client keeps its own timeouts, and hides no reset of its offset

	// For Join and Transform, in the drivers that have both.
	ConsumerProtocol bool   // group.protocol=consumer
	SessionTimeoutMs int64  // of a classic member; in the consumer protocol the broker sets it
	GroupInstanceID  string // makes the member static
	Regex            string // replaces the topic in Join; it begins with ^, and needs ConsumerProtocol
	Range            bool   // asks for the assignor range; it needs ConsumerProtocol
	DefaultReset     bool   // Java, librdkafka and @platformatic/kafka keep their default, which is to start at the end

	// For Transform.
	TransactionalID string
	Instance        string // no other process has this name

	// Librdkafka has the same settings as properties, for the clients that are built on this library.
	Librdkafka map[string]string
	// Java has properties that override those of the Java driver.
	Java map[string]string
}

// Record is a Kafka record. Nil differs from empty.
type Record struct {
	Key, Value []byte
	Headers    []Header
	TimeMs     int64
}

// Header is a header of a record.
type Header struct {
	Key   string
	Value []byte
}

// Kinds of events.
const (
	Answer = "answer" // the input line Number, counted from 0, got an Offset or an Error
	Read   = "read"   // the client read a Record
	Failed = "failed" // the client reported an Error
)

// Event is something that a client told its program.
type Event struct {
	Kind      string
	Number    int
	Partition int32
	Offset    int64
	Error     string
	Record
}

// Run runs the action that the job names, and reports its error.
func Run(actions map[string]func(Job) error) {
	var job Job
	err := json.Unmarshal([]byte(os.Args[len(os.Args)-1]), &job)
	if err == nil {
		err = actions[job.Action](job)
	}
	PrintError(err)
}

// Input yields the records to produce, with their numbers.
func Input() iter.Seq2[int, Record] {
	return func(yield func(int, Record) bool) {
		in := json.NewDecoder(os.Stdin)
		for number := 0; ; number++ {
			var r Record
			if in.Decode(&r) != nil || !yield(number, r) {
				return
			}
		}
	}
}

// UntilInputEnds returns a context that ends with the input, which it discards.
func UntilInputEnds() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		defer cancel()
		_, _ = io.Copy(io.Discard, os.Stdin)
	}()

	return ctx
}

// Transactor is a transactional producer.
type Transactor struct {
	Begin     func() error
	Write     func(Record) (offset int64, err error)
	AddOffset func(offset int64) error
	End       func(commit bool) error
}

// Run does the action Transact. It ends at the first error.
func (t Transactor) Run() (err error) {
	open := false
	for number, r := range Input() {
		if !open {
			if err := t.Begin(); err != nil {
				return err
			}
		}

		var offset int64
		if open = string(r.Key) != Commit && string(r.Key) != Abort; open {
			offset, err = t.Write(r)
		} else if err = t.AddOffset(int64(number)); err == nil {
			err = t.End(string(r.Key) == Commit)
		}

		if err != nil {
			return err
		}
		PrintAnswer(number, offset, nil)
	}

	if open {
		return t.End(true)
	}
	return nil
}

// PrintAnswer reports the outcome of a produced record.
func PrintAnswer(number int, offset int64, err error) {
	e := Event{Kind: Answer, Number: number, Offset: offset}
	if err != nil {
		e.Error = err.Error()
	}
	e.print()
}

// PrintRead reports a record that was read.
func PrintRead(partition int32, offset int64, r Record) {
	Event{Kind: Read, Partition: partition, Offset: offset, Record: r}.print()
}

// PrintError reports err unless it is nil.
func PrintError(err error) {
	if err != nil {
		Event{Kind: Failed, Error: err.Error()}.print()
	}
}

func (e Event) print() { _ = json.NewEncoder(os.Stdout).Encode(e) }

// Headers converts between the header types of libraries.
func Headers[To, From ~struct {
	Key   string
	Value []byte
}](from []From) (to []To) {
	for _, h := range from {
		to = append(to, To(h))
	}
	return to
}
