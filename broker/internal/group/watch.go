package group

import (
	"sync"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// partitionWatch tells a coordinator's loop which partitions have new records, so that idle ones cost nothing.
type partitionWatch struct {
	store  *tier.Log
	signal func()

	// Owned by the loop.
	waiters []*storage.Waiter
	lists   int // the number of lists that reset was given

	mu    sync.Mutex
	woken []*storage.Waiter // Guarded by mu.
}

// take returns the waiters that were woken. A view that is read afterwards has their records.
func (p *partitionWatch) take() []*storage.Waiter {
	p.mu.Lock()
	defer p.mu.Unlock()
	woken := p.woken
	p.woken = nil
	return woken
}

// renew registers waiters again, for the records that follow those in the view. A waiter fires only once.
func (p *partitionWatch) renew(view *state.View, waiters []*storage.Waiter) {
	for _, w := range waiters {
		if _, ok := view.Partition(w.Partition); !ok || w.From < 0 {
			continue // The partition was deleted, or the waiter was cancelled.
		}
		w.From = view.NextOffset(w.Partition)
		if !p.store.AddWaiter(w) {
			w.Wake()
		}
	}
}

// compare counts partitions, and reports whether they are the ones that are watched.
func (p *partitionWatch) compare(lists [][]topic.PartitionID) (count int, same bool) {
	same = len(lists) == p.lists
	for _, ids := range lists {
		for _, id := range ids {
			same = same && count < len(p.waiters) && p.waiters[count].Partition == id
			count++
		}
	}
	return count, same && count == len(p.waiters)
}

// reset replaces the watched partitions.
func (p *partitionWatch) reset(view *state.View, lists [][]topic.PartitionID) {
	p.cancel()
	p.lists = len(lists)
	for _, ids := range lists {
		for _, id := range ids {
			w := &storage.Waiter{Partition: id}
			w.Wake = func() {
				p.mu.Lock()
				p.woken = append(p.woken, w)
				p.mu.Unlock()
				p.signal()
			}
			p.waiters = append(p.waiters, w)
		}
	}

	p.renew(view, p.waiters)
}

// cancel ends all waiters. One that is woken meanwhile is not renewed.
func (p *partitionWatch) cancel() {
	for _, w := range p.waiters {
		p.store.RemoveWaiter(w)
		w.From = -1
	}
	p.waiters = nil
}
