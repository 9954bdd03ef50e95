package tier

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Partitions with a loss are checked repeatedly. The pause is chosen so that the checks take about 1/recheckTimeDivisor
// of the time, within a minimum and a maximum.
const (
	recheckTimeDivisor = 20
	recheckPauseMin    = 5 * time.Second
	recheckPauseMax    = 5 * time.Minute
)

// Losses has the damage that the readers and sweeps of this node have met. A loss is open until its objects come back,
// or its records are deleted or given up. Many goroutines may use it.
type Losses struct {
	store *Store

	mu          sync.Mutex
	byPartition map[topic.PartitionID][]Damage // Guarded by mu. The lists are never changed in place.
}

// add records damage that a reader has found. The next check finds the full extent of the loss.
func (l *Losses) add(d Damage) {
	l.mu.Lock()
	defer l.mu.Unlock()

	known := l.byPartition[d.Partition]
	if !slices.ContainsFunc(known, func(k Damage) bool { return !k.Overlap(d.OffsetRange).IsEmpty() }) {
		l.byPartition[d.Partition] = append(slices.Clip(known), d)
	}
}

// open returns the open losses of a partition.
func (l *Losses) open(p *topicstate.Partition) (open []Damage) {
	l.mu.Lock()
	defer l.mu.Unlock()

	for _, d := range l.byPartition[p.ID] {
		open = append(open, d.unresolved(p)...)
	}

	return open
}

// Check is like Store.CheckPartition, but also reads the blocks that are known to be damaged. It records the result,
// and reports whether the partition has an open loss.
func (l *Losses) Check(ctx context.Context, p *topicstate.Partition, o CheckOptions) (hasLoss bool, _ error) {
	known := l.open(p)
	sample := o.Reads

	// A damaged object has the right size. If its blocks were not read again, the check would clear the loss.
	o.Reads = func(object topic.OffsetRange) (reads topic.OffsetRange) {
		if sample != nil {
			reads = sample(object)
		}
		for _, d := range known {
			if d.Problem == problemDamaged {
				reads = span(reads, d.Overlap(object))
			}
		}
		return reads
	}

	damage, err := l.store.CheckPartition(ctx, p, o)
	if err == nil && len(damage) > 0 { // An unmounted folder lists no objects, but has lost none.
		err = l.store.CheckMarker(ctx, l.store.view().Tiering().ID)
	}
	if err != nil {
		return false, err
	}

	l.set(p.ID, joined(damage))
	return len(damage) > 0, nil
}

// span returns the smallest range that has the offsets of two others.
func span(a, b topic.OffsetRange) topic.OffsetRange {
	switch {
	case a.IsEmpty():
		return b
	case b.IsEmpty():
		return a
	}

	return topic.OffsetRange{From: min(a.From, b.From), End: max(a.End, b.End)}
}

// joined makes one range of adjacent ones with the same problem. It keeps the name of the first object.
func joined(damage []Damage) (ranges []Damage) {
	for _, d := range damage {
		last := len(ranges) - 1
		if last >= 0 && ranges[last].End == d.From && ranges[last].Problem == d.Problem {
			ranges[last].End = d.End
		} else {
			ranges = append(ranges, d)
		}
	}

	return ranges
}

func (l *Losses) set(id topic.PartitionID, damage []Damage) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if len(damage) == 0 {
		delete(l.byPartition, id)
	} else {
		l.byPartition[id] = damage
	}
}

func (l *Losses) partitions() []topic.PartitionID {
	l.mu.Lock()
	defer l.mu.Unlock()

	return slices.Sorted(maps.Keys(l.byPartition))
}

// recheckLoop keeps the losses up to date until ctx ends.
func (l *Losses) recheckLoop(ctx context.Context) {
	for pause := recheckPauseMin; tick.Pause(ctx, pause); {
		began := time.Now()

		for _, id := range l.partitions() {
			p, _ := l.store.view().Partition(id)
			if p.Tier == nil {
				l.set(id, nil)
			} else if _, err := l.Check(ctx, &p, CheckOptions{}); err != nil {
				break // The bucket is failing, which markerLoop reports.
			}
		}

		pause = min(max(recheckTimeDivisor*time.Since(began), recheckPauseMin), recheckPauseMax)
	}
}

// describe adds the first open losses to a status. If there are any, it returns an error that sums them up.
func (l *Losses) describe(s *protocol.TierStatus) error {
	view := l.store.view()
	var first error
	var ranges int

	for _, id := range l.partitions() {
		p, _ := view.Partition(id)
		for _, d := range l.open(&p) {
			if first == nil {
				first = fmt.Errorf("topic %s, partition %d: %w", p.Topic, p.Index, &d)
			}

			ranges++
			if ranges <= protocol.TierLossesMax {
				s.Losses = append(s.Losses, protocol.TierLoss{Topic: string(p.Topic), Partition: p.Index,
					First: int64(d.From), Last: int64(d.End - 1), Object: d.Object, Problem: d.Problem})
			}
		}
	}

	if first == nil {
		return nil
	}

	return fmt.Errorf("%w (loss 1 of %d); put the objects back, or see: waxwing tier give-up --help", first, ranges)
}
