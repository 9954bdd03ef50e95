package main

import (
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
)

// job is what every system is asked to do.
type job struct {
	name string
	run  func(ctx context.Context, s *settings, sys system) (result, error)
}

// result is the result of one run of a job.
type result struct {
	records  int
	rate     float64 // records per second
	p50, p99 time.Duration
	cpu      float64 // seconds, of all servers
}

var allJobs = []job{
	{"publish, 1 connection", with(pipelined, 1)},
	{"publish, 8 connections", with(pipelined, 8)},
	{"one at a time", oneAtATime},
	{"read", readBack},
	{"share and acknowledge, 1 member", with(shared, 1)},
	{"share and acknowledge, 8 members", with(shared, 8)},
	{"8 publish while 8 members share and acknowledge", with(both, 8)},
	{"publish to subscriber, 1,000/s", steady},
}

// with returns the job for a given number of clients.
func with(run func(context.Context, *settings, system, int) (result, error), clients int) func(context.Context,
	*settings, system) (result, error) {
	return func(ctx context.Context, s *settings, sys system) (result, error) { return run(ctx, s, sys, clients) }
}

func jobNames() (list []string) {
	for _, j := range allJobs {
		list = append(list, strings.ReplaceAll(j.name, ",", ""))
	}
	return list
}

func chooseJobs(text string) (chosen []job, err error) {
	for name := range strings.SplitSeq(text, ",") {
		i := slices.Index(jobNames(), name)
		if i < 0 {
			return nil, fmt.Errorf("-jobs: %q is none of %s", name, strings.Join(jobNames(), "; "))
		}
		chosen = append(chosen, allJobs[i])
	}
	return chosen, nil
}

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
func pipelined(ctx context.Context, s *settings, sys system, conns int) (result, error) {
	clients, err := connect(ctx, sys, conns)
	if err != nil {
		return result{}, err
	}
	defer closeAll(clients)
	n := s.records / conns * conns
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

// connect makes the topic and connects to its leader.
func connect(ctx context.Context, sys system, n int) (list []conn, err error) {
	if err := sys.topic(ctx, topicName); err != nil {
		return nil, fmt.Errorf("create the topic: %w", err)
	}
	for range n {
		c, err := sys.dial(ctx, topicName)
		if err != nil {
			closeAll(list)
			return nil, fmt.Errorf("connect: %w", err)
		}
		list = append(list, c)
	}
	return list, nil
}

func closeAll(list []conn) {
	for _, c := range list {
		c.close()
	}
}

func oneAtATime(ctx context.Context, s *settings, sys system) (result, error) {
	clients, err := connect(ctx, sys, 1)
	if err != nil {
		return result{}, err
	}
	defer closeAll(clients)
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
func readBack(ctx context.Context, s *settings, sys system) (result, error) {
	clients, err := connect(ctx, sys, 2)
	if err != nil {
		return result{}, err
	}
	defer closeAll(clients)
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
		if err != nil && bad == nil {
			bad = err
		}
		each(next)
		next++
	})
	if err == nil {
		err = bad
	}
	return err
}

// steady publishes 1,000 records a second at even intervals, and times each from when it was due until a subscriber has
// it, so a blocked publisher hides no latency.
func steady(ctx context.Context, s *settings, sys system) (result, error) {
	clients, err := connect(ctx, sys, 2)
	if err != nil {
		return result{}, err
	}
	defer closeAll(clients)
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
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for i := 0; i < n; {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		for ; i < n && time.Since(begin) >= time.Duration(i)*time.Millisecond; i++ {
			if err := c.send(ctx, body(r, size, uint64(i))); err != nil {
				return err
			}
		}
	}
	return c.flush(ctx)
}

// at is a percentile of sorted durations.
func at(sorted []time.Duration, percent int) time.Duration {
	return sorted[min(len(sorted)-1, len(sorted)*percent/100)]
}
