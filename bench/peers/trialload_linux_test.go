package main

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
)

const (
	publishInterval = 100 * time.Millisecond // of each publisher
	recordBytes     = 4 << 10
	warmUpRecords   = 10 // that each client must complete before the fault

	// lastPart is the end of a fault. It shows whether the cluster has got away from the faulty node.
	lastPart = 5 * time.Second
)

// steadyLoad is publishers and workers on one topic. Each worker has a group of its own, so that no other can hide its
// pause.
type steadyLoad struct {
	published []*timeline // of each publisher
	handled   []*timeline // of each worker

	cancel     context.CancelFunc
	publishing sync.WaitGroup
}

// start starts a publisher and a worker for each list of addresses, and waits until records flow.
func (l *steadyLoad) start(ctx context.Context, cluster trialCluster, addressLists ...[]string) error {
	ctx, l.cancel = context.WithCancel(ctx)
	for i, addresses := range addressLists {
		handled := newTimeline()
		l.handled = append(l.handled, handled)
		if err := cluster.startWorker(ctx, addresses, fmt.Sprint("workers", i), handled.note); err != nil {
			return err
		}

		publish, err := cluster.startPublisher(ctx, addresses)
		if err != nil {
			return err
		}

		published := newTimeline()
		l.published = append(l.published, published)
		l.publishing.Go(func() { l.publishLoop(ctx, publish, published) })
	}

	return retry(ctx, func() error {
		for _, line := range slices.Concat(l.published, l.handled) {
			if len(line.snapshot()) < warmUpRecords {
				return errors.New("a client makes no progress")
			}
		}
		return nil
	})
}

// publishLoop does not wait for one record before it sends the next, so a library's timeout does not lengthen a pause.
func (l *steadyLoad) publishLoop(ctx context.Context, publish publishFunc, published *timeline) {
	for range tick.Every(ctx, publishInterval) {
		l.publishing.Go(func() {
			body := newBody()
			if err := publish(body); err == nil { // A failure shows as a pause.
				published.note(body)
			}
		})
	}
}

// stop may be called more than once.
func (l *steadyLoad) stop() {
	l.cancel()
	l.publishing.Wait()
}

// checkStored fails if the topic lacks an acknowledged record. It tries until ctx ends, because the cluster may still
// be recovering.
func (l *steadyLoad) checkStored(ctx context.Context, cluster trialCluster) error {
	return retry(ctx, func() error {
		missing := completions{}
		for _, line := range l.published {
			maps.Copy(missing, line.snapshot())
		}

		ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
		defer cancel()
		err := cluster.readAll(ctx, func(body []byte) { delete(missing, recordID(body)) })
		if err != nil {
			return fmt.Errorf("look for the acknowledged records: %w", err)
		}

		if len(missing) > 0 {
			return fmt.Errorf("%d acknowledged records are lost", len(missing))
		}
		return nil
	})
}

// recordID is the beginning of a body: the time when it was sent, and random bytes.
type recordID [16]byte

func (id recordID) sent() time.Time { return time.Unix(0, int64(binary.BigEndian.Uint64(id[:]))) }

// newBody returns random bytes, so that compression cannot make the packets small.
func newBody() []byte {
	body := make([]byte, recordBytes)
	_, _ = rand.Read(body)
	binary.BigEndian.PutUint64(body, uint64(time.Now().UnixNano()))
	return body
}

// completions say when each record was acknowledged to a publisher, or first reached a worker's handler.
type completions map[recordID]time.Time

// timeline collects the completions of one client.
type timeline struct {
	mu   sync.Mutex
	done completions // Guarded by mu.
}

func newTimeline() *timeline { return &timeline{done: completions{}} }

// note ignores a redelivery, because that is no progress.
func (l *timeline) note(body []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if _, seen := l.done[recordID(body)]; !seen {
		l.done[recordID(body)] = time.Now()
	}
}

func (l *timeline) snapshot() completions {
	l.mu.Lock()
	defer l.mu.Unlock()

	return maps.Clone(l.done)
}

// period is the time of a fault.
type period struct{ began, ended time.Time }

// cell formats a figure for each client, from its completions within the period.
func (p period) cell(clients []*timeline, figure func(completions, period) string) string {
	var figures []string
	for _, line := range clients {
		done := line.snapshot()
		maps.DeleteFunc(done, func(_ recordID, at time.Time) bool { return at.Before(p.began) || at.After(p.ended) })
		figures = append(figures, figure(done, p))
	}

	return strings.Join(figures, " / ")
}

// longestPause returns the longest time without a completion, in seconds.
func longestPause(done completions, p period) string {
	var longest time.Duration
	previous := p.began
	for _, at := range slices.SortedFunc(maps.Values(done), time.Time.Compare) {
		longest = max(longest, at.Sub(previous))
		previous = at
	}

	// Nobody knows how long the last pause would have become. That matters if it is already long, or the longest.
	unfinished := p.ended.Sub(previous)
	if unfinished > min(longest+publishInterval, lastPart) {
		return fmt.Sprintf(">%.1f", max(longest, unfinished).Seconds())
	}

	return fmt.Sprintf("%.1f", longest.Seconds())
}

// lastLatency returns the median age of the records that were completed in the last part, in milliseconds.
func lastLatency(done completions, p period) string {
	var latencies []time.Duration
	for id, at := range done {
		if p.ended.Sub(at) <= lastPart {
			latencies = append(latencies, at.Sub(id.sent()))
		}
	}
	if len(latencies) == 0 {
		return "none"
	}

	slices.Sort(latencies)
	median := latencies[len(latencies)/2]
	return fmt.Sprint(median.Round(time.Millisecond).Milliseconds())
}
