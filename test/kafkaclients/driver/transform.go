package driver

import (
	"fmt"
	"math/rand/v2"
	"time"
)

// Settings of the action Transform.
const (
	Partitions         = 3 // of the input and of each output
	InputsMax          = 50
	TransactionTimeout = 8 * time.Second
)

// Kinds of events of the action Transform. Number counts the transactions of the process.
const (
	Took       = "took"       // the input at Partition and Offset
	Committing = "committing" // printed before the client is asked to, so a transaction without it must not count
	Committed  = "committed"
	Aborted    = "aborted"
)

// Place is where an input is.
type Place struct {
	Partition int32
	Offset    int64
}

// Output is a record that a transaction writes.
type Output struct {
	Topic     string
	Partition int32
	Value     string
}

// OutputTopics returns the topics to which Transform writes.
func OutputTopics(input string) []string { return []string{input + "-a", input + "-b"} }

// Outputs returns what a transaction writes to one of the OutputTopics.
func Outputs(job Job, number int, topic string, inputs []Place) (list []Output) {
	for _, in := range inputs {
		list = append(list, Output{topic, int32(in.Offset % Partitions),
			fmt.Sprintf("%s #%d %s %d/%d", job.Instance, number, topic, in.Partition, in.Offset)})
	}
	return list
}

// Transformer is a member of a group with a transactional producer.
type Transformer struct {
	Poll  func() ([]Place, error) // at most InputsMax
	Begin func() error
	Write func([]Output) error // waits for the answers
	// End tries to commit or aborts. After an abort, Poll returns the inputs again. An error leaves the outcome unknown.
	End func(inputs []Place, commit bool) (committed bool, err error)
}

// Run does the action Transform. It aborts one transaction in five, and ends at the first error that an abort does not
// cure.
func (t Transformer) Run(job Job) error {
	for number := 0; ; number++ {
		inputs, err := t.Poll()
		for err == nil && len(inputs) == 0 {
			inputs, err = t.Poll()
		}

		if err != nil {
			return err
		}

		for _, in := range inputs {
			Event{Kind: Took, Number: number, Partition: in.Partition, Offset: in.Offset}.print()
		}

		if err := t.Begin(); err != nil {
			return err
		}

		commit := rand.N(5) > 0
		for _, topic := range OutputTopics(job.Topic) {
			if err := t.Write(Outputs(job, number, topic, inputs)); err != nil {
				PrintError(err)
				commit = false
				break
			}
			<-time.After(rand.N(20 * time.Millisecond)) // so that most faults meet an open transaction
		}

		if commit {
			Event{Kind: Committing, Number: number}.print()
		}

		committed, err := t.End(inputs, commit)
		if err != nil {
			return err
		}
		Event{Kind: map[bool]string{true: Committed, false: Aborted}[committed], Number: number}.print()
	}
}
