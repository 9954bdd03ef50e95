package main

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
)

// job is what every system is asked to do.
type job struct {
	name  string
	conns int
	run   func(ctx context.Context, s *settings, clients []conn) (result, error)
}

// result is the result of one run of a job.
type result struct {
	records  int
	rate     float64 // records per second
	p50, p99 time.Duration
	cpu      float64 // seconds, of all servers
}

var allJobs = []job{
	{"publish, 1 connection", 1, pipelined},
	{"publish, 8 connections", 8, pipelined},
	{"one at a time", 1, oneAtATime},
	{"read", 2, readBack},
	{"share and acknowledge, 1 member", 1 + 1, shared},
	{"share and acknowledge, 8 members", 1 + 8, shared},
	{"8 publish while 8 members share and acknowledge", 8 + 8, both},
	{"publish to subscriber, 1,000/s", 2, steady},
}

// runOn makes the topic, connects to its leader and runs the job.
func (j job) runOn(ctx context.Context, s *settings, sys system) (result, error) {
	if err := sys.topic(ctx, topicName); err != nil {
		return result{}, fmt.Errorf("create the topic: %w", err)
	}
	var clients []conn
	for range j.conns {
		c, err := sys.dial(ctx, topicName)
		if err != nil {
			return result{}, fmt.Errorf("connect: %w", err)
		}
		defer c.close()
		clients = append(clients, c)
	}
	return j.run(ctx, s, clients)
}

// String is the name of the job in the flag -jobs, where commas separate the names.
func (j job) String() string { return strings.ReplaceAll(j.name, ",", "") }

// topicName is the one log of a run: its servers are fresh.
const topicName = "peers"

// body is a random body that carries its number and a checksum.
func body(r *rand.Rand, size int, number uint64) []byte {
	b := make([]byte, size)
	for i := 12; i+8 <= size; i += 8 {
		binary.LittleEndian.PutUint64(b[i:], r.Uint64())
	}
	binary.BigEndian.PutUint64(b[4:], number)
	binary.BigEndian.PutUint32(b, crc32.ChecksumIEEE(b[4:]))
	return b
}

// number checks a body and returns its number.
func number(b []byte) (uint64, error) {
	if len(b) < 16 || binary.BigEndian.Uint32(b) != crc32.ChecksumIEEE(b[4:]) {
		return 0, fmt.Errorf("a record came with other bytes than were published")
	}
	return binary.BigEndian.Uint64(b[4:]), nil
}

func random() *rand.Rand { return rand.New(rand.NewPCG(1, 2)) }

// pipelined publishes over several connections with as much in flight as the client allows.
func pipelined(ctx context.Context, s *settings, clients []conn) (result, error) {
	n := s.records / len(clients) * len(clients)
	begin := time.Now()
	if err := streams(ctx, clients, s.size, n); err != nil {
		return result{}, err
	}
	return result{records: n, rate: float64(n) / time.Since(begin).Seconds()}, nil
}

// streams publishes n records in equal parts over connections.
func streams(ctx context.Context, clients []conn, size, n int) error {
	each := n / len(clients)
	errs := make([]error, len(clients))
	var work sync.WaitGroup
	for i, c := range clients {
		work.Go(func() { errs[i] = stream(ctx, c, size, i*each, each) })
	}
	work.Wait()
	return errors.Join(errs...)
}

// stream publishes n records, numbered from first.
func stream(ctx context.Context, c conn, size, first, n int) error {
	r := random()
	for i := range n {
		if err := c.send(ctx, body(r, size, uint64(first+i))); err != nil {
			return err
		}
	}
	return c.flush(ctx)
}

func oneAtATime(ctx context.Context, s *settings, clients []conn) (result, error) {
	r, waits := random(), make([]time.Duration, s.slow)
	begin := time.Now()
	for i := range waits {
		b := body(r, s.size, uint64(i))
		sent := time.Now()
		if err := clients[0].publish(ctx, b); err != nil {
			return result{}, err
		}
		waits[i] = time.Since(sent)
	}
	took := time.Since(begin)
	slices.Sort(waits)
	return result{records: s.slow, rate: float64(s.slow) / took.Seconds(), p50: at(waits, 50), p99: at(waits, 99)}, nil
}

// readBack reads what was published before, from the beginning; only the reading is timed, and every record is checked.
// CPU is that of publishing and reading.
func readBack(ctx context.Context, s *settings, clients []conn) (result, error) {
	if err := stream(ctx, clients[0], s.size, 0, s.records); err != nil {
		return result{}, err
	}
	begin := time.Now()
	if err := inOrder(ctx, clients[1], s.records, nil, func(uint64) {}); err != nil {
		return result{}, err
	}
	return result{records: s.records, rate: float64(s.records) / time.Since(begin).Seconds()}, nil
}

// inOrder reads n records that must be numbered 0 to n-1.
func inOrder(ctx context.Context, c conn, n int, ready chan<- struct{}, each func(uint64)) error {
	var next uint64
	var bad error
	err := c.read(ctx, n, ready, func(b []byte) {
		got, err := number(b)
		if err == nil && got != next {
			err = fmt.Errorf("record %d came in the place of %d", got, next)
		}
		bad = cmp.Or(bad, err)
		each(next)
		next++
	})
	return cmp.Or(err, bad)
}

// steady publishes 1,000 records a second at even intervals, and times each from when it was due until a subscriber has
// it, so a blocked publisher hides no latency.
func steady(ctx context.Context, s *settings, clients []conn) (result, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	n := int(s.steady / time.Millisecond)
	waits := make([]time.Duration, n)
	ready, done := make(chan struct{}), make(chan error, 1)
	var begin time.Time // set before the first record is sent
	go func() {
		err := inOrder(ctx, clients[1], n, ready, func(i uint64) {
			waits[i] = time.Since(begin.Add(time.Duration(i) * time.Millisecond))
		})
		if err != nil {
			cancel(err)
		}
		done <- err
	}()
	select {
	case <-ready:
	case err := <-done:
		return result{}, err
	}
	begin = time.Now()
	if err := pace(ctx, clients[0], s.size, n, begin); err != nil {
		return result{}, err
	}
	if err := <-done; err != nil {
		return result{}, err
	}
	took := time.Since(begin)
	slices.Sort(waits)
	return result{records: n, rate: float64(n) / took.Seconds(), p50: at(waits, 50), p99: at(waits, 99)}, nil
}

// pace sends record i at begin + i ms.
func pace(ctx context.Context, c conn, size, n int, begin time.Time) error {
	r := random()
	i := 0
	for range tick.Every(ctx, time.Millisecond) {
		for ; i < n && time.Since(begin) >= time.Duration(i)*time.Millisecond; i++ {
			if err := c.send(ctx, body(r, size, uint64(i))); err != nil {
				return err
			}
		}
		if i == n {
			return c.flush(ctx)
		}
	}
	return context.Cause(ctx)
}

// at is a percentile of sorted durations.
func at(sorted []time.Duration, percent int) time.Duration {
	return sorted[min(len(sorted)-1, len(sorted)*percent/100)]
}
