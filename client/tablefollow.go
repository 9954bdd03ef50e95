package client

import (
	"bytes"
	"cmp"
	"context"
	"errors"

	"github.com/waxwing-mq/waxwing/internal/tick"
)

// tablePosition says how far a table has read a partition.
type tablePosition struct {
	next int64
	// sinceMs is the log time of the first delivery or of the last record, whichever is later. Every tombstone that the
	// table still needs stays for the topic's tombstone age after it.
	sinceMs int64
}

// load reads until the table has caught up. It then stops reading, so that OpenTable can pass a stable snapshot to
// OnChange.
func (t *Table) load(ctx context.Context) error {
	t.sub.onDelivered = t.onDelivered
	t.sub.mu.Lock()
	for _, p := range t.sub.parts {
		t.incarnation = p.incarnation
		t.positions[p.num] = tablePosition{next: p.position}
	}
	t.sub.mu.Unlock()

	stopFollowing := tick.Start(ctx, func(ctx context.Context) { t.followLoop(ctx, nil) })
	err := t.Sync(ctx)
	stopFollowing()
	return cmp.Or(err, t.Err())
}

// followLoop applies records until the subscription ends, which ends the table, or until ctx ends, which does not.
func (t *Table) followLoop(ctx context.Context, onChange func(*Message)) {
	for ctx.Err() == nil {
		m, err := t.sub.Next(ctx)
		gap, isGap := errors.AsType[*GapEvent](err)
		_, isEvent := err.(Event) // Next returns an event only once, so handle it even if ctx has ended
		switch {
		case isGap:
			t.onGap(gap, onChange)
		case isEvent, err != nil && ctx.Err() == nil:
			t.end(err)
			return
		case err == nil && m.Key != nil:
			m = t.apply(m)
			if onChange != nil {
				onChange(m)
			}
		}
	}
}

// apply keeps and returns a copy of a message. The original would keep its whole batch in memory.
func (t *Table) apply(original *Message) *Message {
	m := *original
	m.Key, m.Body = bytes.Clone(m.Key), bytes.Clone(m.Body)
	for i := range m.Headers {
		m.Headers[i].Value = bytes.Clone(m.Headers[i].Value)
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	if m.Body == nil {
		delete(t.latest, string(m.Key))
	} else {
		t.latest[string(m.Key)] = &m
	}
	return &m
}

// onGap forgets the keys of a partition. Retention has deleted their records, and maybe unread tombstones.
func (t *Table) onGap(gap *GapEvent, onChange func(*Message)) {
	for _, old := range t.Snapshot() {
		if old.Partition != gap.Partition {
			continue
		}
		tombstone := t.apply(&Message{Topic: old.Topic, Partition: old.Partition, Incarnation: old.Incarnation,
			Offset: old.Offset, Record: Record{Key: old.Key}})
		if onChange != nil {
			onChange(tombstone)
		}
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.positions, gap.Partition)
}

// onDelivered notes that all records of a delivery were applied.
func (t *Table) onDelivered(d delivery) {
	if !t.advance(&d) {
		t.sub.abort(ErrTableBehind)
	}
}

// advance moves the position past a delivery. It returns false if the table may have missed a tombstone: records were
// removed from the delivery, and the table is further behind than tombstones are kept.
func (t *Table) advance(d *delivery) bool {
	t.mu.Lock()
	defer t.mu.Unlock()

	sinceMs := cmp.Or(t.positions[d.part.num].sinceMs, d.sentMs)
	if d.compacted {
		t.compacted++
		if t.tombstoneAge > 0 && d.sentMs-sinceMs >= t.tombstoneAge.Milliseconds() {
			return false
		}
	}

	t.positions[d.part.num] = tablePosition{next: d.part.position, sinceMs: max(sinceMs, d.lastMs)}
	close(t.progress)
	t.progress = make(chan struct{})
	return true
}

func (t *Table) end(err error) {
	t.sub.abort(err)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.err = err
	close(t.done)
}

func (t *Table) compactedCount() uint64 {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.compacted
}

// await waits until the table has read up to the ends in info.
func (t *Table) await(ctx context.Context, info *TopicInfo) error {
	for {
		progress, err := t.behind(info)
		if progress == nil {
			return err
		}

		select {
		case <-progress:
		case <-t.done:
		case <-ctx.Done():
			return contextError(ctx)
		}
	}
}

// behind returns a channel that is closed after the next delivery, if the table has not reached the ends in info. It
// returns nil if the table has reached them, and an error if it never will.
func (t *Table) behind(info *TopicInfo) (<-chan struct{}, error) {
	t.mu.Lock()
	defer t.mu.Unlock()

	switch {
	case t.err != nil:
		return nil, t.err
	case info.Incarnation != t.incarnation:
		return nil, &RecreatedEvent{Topic: t.topic}
	}

	t.tombstoneAge = info.TombstoneAge
	for _, p := range info.Offsets {
		if t.positions[p.Partition].next < p.Next {
			return t.progress, nil
		}
	}
	return nil, nil
}
