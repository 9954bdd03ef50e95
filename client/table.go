package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"
)

// ErrTableBehind ends a table that was behind for longer than its topic keeps tombstones.
var ErrTableBehind = errors.New("the table was behind for longer than the topic's tombstone age and may have missed " +
	"deletions; open it again, or raise tombstone_age")

// TableOptions are the options of OpenTable.
type TableOptions struct {
	// OnChange is called with the latest record of every key before OpenTable returns, and then with every new record,
	// including tombstones. Calls come one at a time, and the table waits for each: do not call Sync or Close in it.
	//
	// If retention deletes records before the table has read them, the table drops the older keys of that partition.
	// OnChange gets a tombstone for each, with the offset of the dropped record and without Publisher and Time.
	OnChange func(*Message)
}

// Table holds the latest record of each key of a topic in memory, and follows the topic. A tombstone deletes its key;
// records without a key are ignored. All records of a key must be in one partition, as they are by default unless
// partitions were added. Any goroutine may use a table. Its messages must not be changed.
type Table struct {
	topic string
	sub   *Subscription
	done  chan struct{}

	mu           sync.RWMutex
	latest       map[string]*Message      // Guarded by mu.
	positions    map[uint32]tablePosition // Guarded by mu.
	incarnation  uint64                   // Guarded by mu.
	tombstoneAge time.Duration            // Guarded by mu.
	compacted    uint64                   // Guarded by mu. Counts deliveries from which records were removed.
	progress     chan struct{}            // Guarded by mu. Closed and replaced after each delivery.
	err          error                    // Guarded by mu.
}

// OpenTable reads a topic, usually a compacted one, and returns when the table has caught up as after Sync. The table
// then follows the topic, across lost connections, until Close. Errors are those of Subscribe.
func (c *Client) OpenTable(ctx context.Context, topic string, opts TableOptions) (*Table, error) {
	sub, err := c.Subscribe(ctx, SubscribeOptions{Topics: []string{topic}, From: Earliest()})
	if err != nil {
		return nil, err
	}

	t := &Table{topic: topic, sub: sub, done: make(chan struct{}), latest: map[string]*Message{},
		positions: map[uint32]tablePosition{}, progress: make(chan struct{})}
	if err := t.load(ctx); err != nil {
		sub.abort(err)
		return nil, err
	}

	if opts.OnChange != nil {
		for _, m := range t.Snapshot() {
			opts.OnChange(m)
		}
	}

	go t.followLoop(context.Background(), opts.OnChange) // Close ends it
	return t, nil
}

// Get returns the latest record of a key.
func (t *Table) Get(key string) (*Message, bool) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	m, ok := t.latest[key]
	return m, ok
}

// Len returns the number of keys.
func (t *Table) Len() int {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return len(t.latest)
}

// Snapshot returns the latest record of every key, ordered by partition and offset.
func (t *Table) Snapshot() []*Message {
	t.mu.RLock()
	list := slices.Collect(maps.Values(t.latest))
	t.mu.RUnlock()
	slices.SortFunc(list, func(a, b *Message) int {
		return cmp.Or(cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.Offset, b.Offset))
	})
	return list
}

// Sync waits until the table reflects every record that was acknowledged to any client before the call.
func (t *Table) Sync(ctx context.Context) error {
	for {
		before := t.compactedCount()
		info, err := t.sub.client.Topics().Get(ctx, t.topic)
		if err != nil {
			return err
		}
		if err := t.await(ctx, &info); err != nil {
			return fmt.Errorf("%s: %w", describeOp("read table", t.topic), err)
		}

		// Compaction may have removed a record in favour of one beyond the ends in info. The table would then lack that key,
		// so repeat with newer ends until a round has met no removed records.
		if t.compactedCount() == before {
			return nil
		}
	}
}

// Done is closed when the table no longer follows its topic. It keeps its last content.
func (t *Table) Done() <-chan struct{} { return t.done }

// Err returns nil until Done is closed, and then the reason: ErrClosed, ErrRecreated, ErrDenied,
// ErrTableBehind, or another error of Subscription.Next.
func (t *Table) Err() error {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.err
}

// Close stops following the topic, and waits for a running OnChange.
func (t *Table) Close() error {
	t.sub.abort(ErrClosed)
	<-t.done
	return nil
}
