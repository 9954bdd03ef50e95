package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// groupName is the one group of a run.
const groupName = "group"

// sharedWindow is how many records a member holds, or pulls at once.
const sharedWindow = 4096

// tally notes which records a group has got.
type tally struct {
	mu   sync.Mutex
	seen []bool // Guarded by mu. By number.
	left int    // Guarded by mu.
	bad  error  // Guarded by mu. The first invalid record.
}

// add notes a record, and says whether there are no more to come. A record may come again.
func (t *tally) add(body []byte) (over bool) {
	n, err := number(body)
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.bad != nil:
		return true
	case err != nil:
		t.bad = err
		return true
	case n >= uint64(len(t.seen)):
		t.bad = fmt.Errorf("record %d came, of %d", n, len(t.seen))
		return true
	case !t.seen[n]:
		t.seen[n] = true
		t.left--
	}
	return t.left == 0
}

// group holds the members of a group and the records they received.
type group struct {
	members []conn
	asks    conn // asks how many records are left
	tally   tally
}

// consume has the members share and acknowledge n records, and returns when the broker says that nothing is left.
func (g *group) consume(ctx context.Context, n int) error {
	g.tally.seen, g.tally.left = make([]bool, n), n
	sharing, over := context.WithCancel(ctx)
	defer over()
	errs := make([]error, len(g.members))
	var work sync.WaitGroup
	for i, m := range g.members {
		work.Go(func() {
			errs[i] = m.share(sharing, func(body []byte) {
				if g.tally.add(body) {
					over()
				}
			})
			if errs[i] != nil {
				over()
			}
		})
	}
	work.Wait()
	if err := errors.Join(append(errs, g.tally.bad)...); err != nil {
		return err
	}
	if g.tally.left > 0 {
		return fmt.Errorf("%d records did not come: %w", g.tally.left, context.Cause(ctx))
	}
	return g.settled(ctx)
}

// unlessOver returns the error, unless it only means that the others finished before this member joined.
func unlessOver(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// settled waits until every acknowledgement has arrived: some brokers do not answer them.
func (g *group) settled(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startWait)
	defer cancel()
	for {
		switch left, err := g.asks.unsettled(ctx); {
		case err != nil:
			return fmt.Errorf("ask what the group has left: %w", err)
		case left == 0:
			return nil
		}
	}
}

// shared publishes records, and then has a group share and acknowledge them. Time counts from before the members join
// until the last acknowledgement has arrived; CPU is that of publishing, too.
func shared(ctx context.Context, s *settings, clients []conn) (result, error) {
	if err := stream(ctx, clients[0], s.size, 0, s.records); err != nil {
		return result{}, err
	}
	if err := clients[0].group(ctx); err != nil {
		return result{}, fmt.Errorf("make the group: %w", err)
	}
	g := &group{members: clients[1:], asks: clients[0]}
	begin := time.Now()
	if err := g.consume(ctx, s.records); err != nil {
		return result{}, err
	}
	return result{records: s.records, rate: float64(s.records) / time.Since(begin).Seconds()}, nil
}

// both publishes over several connections, while as many members of a group share and acknowledge. Time counts until
// the last is acknowledged.
func both(ctx context.Context, s *settings, clients []conn) (result, error) {
	if err := clients[0].group(ctx); err != nil {
		return result{}, fmt.Errorf("make the group: %w", err)
	}
	each := len(clients) / 2
	g := &group{members: clients[each:], asks: clients[0]}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	n := s.records / each * each
	begin := time.Now()
	published := make(chan error, 1)
	go func() {
		err := streams(ctx, clients[:each], s.size, n)
		if err != nil {
			cancel(err)
		}
		published <- err
	}()
	err := g.consume(ctx, n)
	took := time.Since(begin)
	if err != nil {
		cancel(err)
	}
	return result{records: n, rate: float64(n) / took.Seconds()}, errors.Join(err, <-published)
}
