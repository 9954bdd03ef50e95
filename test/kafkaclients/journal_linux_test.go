package clients

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

// journal notes when the records of a service were sent, acknowledged and read. Any goroutine may call its methods.
type journal struct {
	// Owned by the test.
	stalled bool // the service did not go on during the fault
	stuck   bool // nor after it

	mu      sync.Mutex
	records []passage // Guarded by mu. By number.

	// Guarded by mu.
	positions [driver.Partitions]int64 // the offset after the one that a Kafka client has read last
	rewinds   int                      // how often it went back
}

// passage is the way of one record. A time is zero until its event has happened.
type passage struct {
	sent, acknowledged, read time.Time
	failure                  error // what the writer got instead of an acknowledgement
	partition                int32 // known once it is read
}

// noteNext notes that the next record is sent, and returns its number.
func (j *journal) noteNext() int {
	j.mu.Lock()
	defer j.mu.Unlock()

	j.records = append(j.records, passage{sent: time.Now()})
	return len(j.records) - 1
}

// noteSent is noteNext for a writer that counts by itself, and may try a number again. The first try counts.
func (j *journal) noteSent(number int) {
	j.mu.Lock()
	defer j.mu.Unlock()

	if number == len(j.records) {
		j.records = append(j.records, passage{sent: time.Now()})
	}
}

func (j *journal) noteAnswer(number int, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()

	j.records[number].failure = err
	if err == nil {
		j.records[number].acknowledged = time.Now()
	}
}

func (j *journal) noteRead(number int, partition int32) {
	j.mu.Lock()
	defer j.mu.Unlock()

	if number >= 0 && number < len(j.records) && j.records[number].read.IsZero() {
		j.records[number].read = time.Now()
		j.records[number].partition = partition
	}
}

// notePosition notes an offset that a Kafka client has read.
func (j *journal) notePosition(partition int32, offset int64) {
	j.mu.Lock()
	defer j.mu.Unlock()

	if offset < j.positions[partition] {
		j.rewinds++
	}
	j.positions[partition] = offset + 1
}

func (j *journal) countRewinds() int {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.rewinds
}

// note takes an event of a driver.
func (j *journal) note(e driver.Event) {
	switch {
	case e.Kind == driver.Read:
		j.noteRead(numberOf(e.Value), e.Partition)
	case e.Kind == driver.Answer && e.Error == "":
		j.noteAnswer(e.Number, nil)
	case e.Kind == driver.Answer:
		j.noteAnswer(e.Number, errors.New(e.Error))
	}
}

func (j *journal) snapshot() []passage {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.Clone(j.records)
}

// numbers returns the records that meet a condition.
func (j *journal) numbers(condition func(passage) bool) (numbers []int) {
	for number, p := range j.snapshot() {
		if condition(p) {
			numbers = append(numbers, number)
		}
	}
	return numbers
}

func (j *journal) acknowledged() []int {
	return j.numbers(func(p passage) bool { return !p.acknowledged.IsZero() })
}

// unread returns the acknowledged records that the group has not read.
func (j *journal) unread() []int {
	return j.numbers(func(p passage) bool { return !p.acknowledged.IsZero() && p.read.IsZero() })
}

// worksSince reports whether each partition has a record that was sent after a time, acknowledged and read.
func (j *journal) worksSince(since time.Time) bool {
	partitions := map[int32]bool{}
	for _, p := range j.snapshot() {
		if p.sent.After(since) && !p.acknowledged.IsZero() && !p.read.IsZero() {
			partitions[p.partition] = true
		}
	}
	return len(partitions) == driver.Partitions
}

// pauses returns the longest pauses that began between two times.
//
// The writer's pause lasts until the record is acknowledged or, if that never happens, a later one. The reader's lasts
// until it has that record or a later one of the same partition, so it includes the time that the writer has lost.
func (j *journal) pauses(from, to time.Time) (writer, reader time.Duration) {
	now := time.Now()
	nextAcknowledged := now
	nextRead := slices.Repeat([]time.Time{now}, driver.Partitions)

	for _, p := range slices.Backward(j.snapshot()) {
		if !p.acknowledged.IsZero() {
			nextAcknowledged = p.acknowledged
		}
		if !p.read.IsZero() && p.read.Before(nextRead[p.partition]) {
			nextRead[p.partition] = p.read
		}

		// The partition of an unread record is unknown, so any partition may end its pause.
		read := nextRead[p.partition]
		if p.read.IsZero() {
			read = slices.MinFunc(nextRead, time.Time.Compare)
		}

		// A record that was on its way when the fault began counts from then.
		began := p.sent
		if began.Before(from) {
			began = from
		}

		if began.Before(to) {
			writer = max(writer, nextAcknowledged.Sub(began))
			reader = max(reader, read.Sub(began))
		}
	}
	return writer, reader
}

// report returns the pauses, and what else went wrong.
func (j *journal) report(from, to time.Time) string {
	writer, reader := j.pauses(from, to)
	text := fmt.Sprintf("%5.1f / %5.1f", writer.Seconds(), reader.Seconds())

	failed := j.numbers(func(p passage) bool { return p.failure != nil && p.sent.After(from) && p.sent.Before(to) })
	if len(failed) > 0 {
		text += fmt.Sprintf("; %d writes failed (%.80v)", len(failed), j.snapshot()[failed[0]].failure)
	}
	if unread := j.unread(); len(unread) > 0 {
		text += fmt.Sprintf("; %d acknowledged records were not read", len(unread))
	}
	if rewinds := j.countRewinds(); rewinds > 0 {
		text += fmt.Sprintf("; the reader went back %d times", rewinds)
	}
	if j.stalled {
		text += "; it did not go on during the fault"
	}
	if j.stuck {
		text += "; it did not go on after the fault"
	}
	return text
}
