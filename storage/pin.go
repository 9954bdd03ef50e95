package storage

import (
	"slices"
	"sync"

	"github.com/waxwing-mq/waxwing/storage/plan"
)

// pins counts the pins of a log, and holds the removed segments until they can be deleted.
type pins struct {
	sweeping sync.Mutex // held while retired segments are deleted

	mu      sync.Mutex
	count   map[plan.ID]int // Guarded by mu. Pins of each segment.
	retired []*segment      // Guarded by mu. No longer part of the log, and not deleted yet.
}

// Exporter lists, pins and reads the sealed segments for other nodes, snapshots and the archive. Many goroutines may
// use it.
type Exporter struct{ log *Log }

// Pin keeps the folders of sealed segments while they are copied, even if the segments leave the log.
type Pin struct {
	log      *Log
	segments []*segment
	complete bool // no records were missing when the pin was taken
	release  sync.Once
}

// Pin pins the segments that are sealed now. Call Release when they are no longer needed.
func (ex *Exporter) Pin() *Pin {
	complete := ex.log.Repairer.isComplete()
	ex.log.pins.mu.Lock()
	defer ex.log.pins.mu.Unlock()
	pin := &Pin{log: ex.log, segments: ex.log.committed(), complete: complete}
	for _, s := range pin.segments {
		ex.log.pins.count[s.ID]++
	}
	return pin
}

// Release unpins the segments. It can be called more than once.
func (p *Pin) Release() {
	p.release.Do(func() {
		pins := &p.log.pins
		pins.mu.Lock()
		defer pins.mu.Unlock()

		for _, s := range p.segments {
			pins.count[s.ID]--
			if pins.count[s.ID] == 0 {
				delete(pins.count, s.ID)
			}
		}
		p.log.compactor.wake()
	})
}

// Repaired reports whether the log has replaced damaged or missing segments since it was pinned. A new pin is then
// better to copy from.
func (p *Pin) Repaired() bool {
	replaced := func(s *segment) bool { return p.log.Scrubber.finding(s).damage != "" && !p.log.set.has(s) }
	return !p.complete && p.log.Repairer.isComplete() || slices.ContainsFunc(p.segments, replaced)
}

// KeepsDeleted reports whether some of the segments have left the log, so that only pins keep them on the disk. bytes
// counts their batches.
func (p *Pin) KeepsDeleted() (bytes uint64, keeps bool) {
	pins := &p.log.pins
	pins.mu.Lock()
	defer pins.mu.Unlock()
	for _, s := range pins.retired {
		if slices.Contains(p.segments, s) {
			bytes += s.summary.Load().Contents.Bytes
			keeps = true
		}
	}
	return bytes, keeps
}

// retire calls remove, which takes the listed segments out of the log, and queues them for deletion. Both happen under
// one lock, so that Pin and forCopy find each segment in one of the two places.
func (p *pins) retire(list []*segment, remove func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	remove()
	p.retired = append(p.retired, list...)
}

func (p *pins) has(id plan.ID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.count[id] > 0
}

// takeUnpinned returns a retired segment that may be deleted, or nil.
func (p *pins) takeUnpinned() *segment {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, s := range p.retired {
		if p.count[s.ID] == 0 {
			p.retired = slices.Delete(p.retired, i, i+1)
			return s
		}
	}
	return nil
}

// forCopy finds a sealed segment for an export or for another node. It prefers the newest folder with that name, and
// also finds retired segments. It returns nil if there is none.
func (ex *Exporter) forCopy(name string) *segment {
	d, ok := parseFolder(name)
	ex.log.pins.mu.Lock()
	defer ex.log.pins.mu.Unlock()
	for _, s := range slices.Backward(slices.Concat(ex.log.pins.retired, ex.log.set.segments())) {
		if ok && s.ID == d.ID && s.summary.Load() != nil {
			return s
		}
	}
	return nil
}

// sweep deletes the retired segments that are not pinned. It waits for their readers.
func (l *Log) sweep() error {
	l.pins.sweeping.Lock()
	defer l.pins.sweeping.Unlock()

	task := l.scheduler.Task(nil)
	for s := l.pins.takeUnpinned(); s != nil; s = l.pins.takeUnpinned() {
		task.Yield()
		if err := s.close(); err != nil {
			return err
		}
		if err := remove(s.dir); err != nil {
			l.pins.retire([]*segment{s}, func() {}) // try again after a shortage
			return err
		}
		l.metrics.deleted.Inc()
	}

	return nil
}
