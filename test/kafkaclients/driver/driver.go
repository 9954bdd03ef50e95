// Package driver defines how the tests talk to a Kafka client. A driver is a small program around one client library.
// Its last argument is a Job in JSON. It reads a Record from each line of its input and prints one Event per line.
//
// Drivers keep the defaults of their library, except that they wait and retry for as long as a slow machine needs.
package driver

import (
	"encoding/json"
	"iter"
	"os"
	"time"
)

// What a driver does.
const (
	Produce  = "produce"  // writes its input to partition 0, and ends when every record has its answer
	Consume  = "consume"  // reads partition 0 from the start
	Join     = "join"     // reads as a member of the group that is named like the topic, and commits
	Transact = "transact" // begins a transaction
)

// Settings of all drivers. The Python drivers repeat them.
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
	// Librdkafka has the same settings as properties, for the clients that are built on this library.
	Librdkafka map[string]string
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
