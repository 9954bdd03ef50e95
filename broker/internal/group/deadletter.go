package group

import (
	"bytes"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/request"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/policy"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/tier"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// deadLetterCommandBytes limits a command with dead letters to about the size of a raft entry (docs/design.md section
// 6).
const deadLetterCommandBytes = 200 << 10

// deadLetterWriter copies dead records to the group's dead-letter topic, for one request.
type deadLetterWriter struct {
	options *Options
	view    *state.View
	group   *state.Group
	target  *state.Topic // nil = it is missing or compacted, or the group may not publish there: dead records are parked
	records RecordReader
}

// deadLetterWriterFor returns a writer, or nil if none of the items needs a dead letter.
func (l *coordinator) deadLetterWriterFor(items []state.Settlement) *deadLetterWriter {
	if !slices.ContainsFunc(items, func(s state.Settlement) bool { return s.Op == state.SettleDead }) {
		return nil
	}
	view := l.options.Replica.View()
	g, fail := l.group(view)
	if fail != nil || g.Spec.DeadLetterTopic() == "" {
		return nil
	}
	w := &deadLetterWriter{options: l.options, view: view, group: g,
		records: RecordReader{Log: l.options.Store, View: view, By: g.CreatedBy}}
	// The identity that chose the topic must still have the right to publish there.
	subject := l.options.Authority.Policy().For(g.DeadLetterBy)
	t, ok := view.Topic(g.Spec.DeadLetterTopic())
	if ok && !t.Spec.Compact && subject.Decide(policy.Publish, t.Name).Allow && !view.IdentityRevoked(g.DeadLetterBy) {
		w.target = t
	}
	return w
}

// propose sends settlements together with their dead letters, in as many commands as they need. It calls done once,
// after the last answer.
func (w *deadLetterWriter) propose(l *coordinator, by identity.Principal, spki [32]byte, items []state.Settlement,
	done func(*request.Error, uint64)) {
	w.proposeRest(l, by, spki, items, &pendingProposals{open: 1, done: done}, time.Now())
}

// proposeRest goes on in the background if a record must first come from the bucket.
func (w *deadLetterWriter) proposeRest(l *coordinator, by identity.Principal, spki [32]byte, items []state.Settlement,
	all *pendingProposals, began time.Time) {
	for len(items) > 0 {
		n, bytes := 0, 0
		for ; n < len(items) && bytes < deadLetterCommandBytes; n++ {
			if s := &items[n]; s.Op == state.SettleDead {
				err := w.address(s)
				if p := tier.AsPending(err); p != nil && n > 0 {
					break
				} else if p != nil && time.Since(began) < tier.Patience {
					p.Then(func() { w.proposeRest(l, by, spki, items, all, began) })
					return
				} else if err != nil { // the leases go on, so the records are settled later
					l.onProposed(items, false, nil, 0)
					all.take(request.From(l.options.Logger, err), 0)
					return
				}
				bytes += len(s.DeadLetter.Records)
			}
		}
		all.expect()
		l.proposeOne(by, spki, items[:n], all.take)
		for _, s := range items[:n] { // the command has the records, and the items stay until the last one is answered
			if s.Op == state.SettleDead {
				s.DeadLetter.Records = nil
			}
		}
		items = items[n:]
	}
	all.take(nil, 0)
}

// pendingProposals collects the answers to the commands of one request.
type pendingProposals struct {
	done func(*request.Error, uint64)

	mu    sync.Mutex
	open  int            // Guarded by mu. Outstanding answers.
	err   *request.Error // Guarded by mu. The first one, or one with an unknown outcome.
	index uint64         // Guarded by mu. The highest one.
}

func (a *pendingProposals) expect() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.open++
}

func (a *pendingProposals) take(fail *request.Error, index uint64) {
	a.mu.Lock()
	a.index, a.open = max(a.index, index), a.open-1
	if a.err == nil || fail != nil && fail.Outcome() == protocol.OutcomeUnknown {
		a.err = fail
	}
	last := a.open == 0
	a.mu.Unlock()
	if last {
		a.done(a.err, a.index)
	}
}

// address fills in the dead letter of a record. A record that cannot be copied is parked in its topic, unless the
// cause is a shortage or the bucket: then address returns the error.
func (w *deadLetterWriter) address(s *state.Settlement) error {
	part, ok := w.view.Partition(s.Partition)
	if w.target == nil || !ok {
		return nil
	}
	b, raw, err := w.records.At(s.Partition, s.Offset)
	switch {
	case errors.Is(err, storage.ErrTrimmed), errors.Is(err, storage.ErrClosed): // the state knows that it is gone
		return nil
	case durable.IsShortage(err), tier.AsPending(err) != nil:
		return err
	case errors.Is(err, ErrCompacted):
		return nil
	case err == nil && MovedFrom(b, part.Topic):
		return nil // dead letters are not copied again: they could go in circles, and would lose their origin
	}
	var info batch.Info
	if err == nil {
		info, err = batch.Scan(raw, batch.Limits{RecordBytes: protocol.RecordBytesMax, Records: 1, Bytes: len(raw)})
	}
	if err != nil {
		w.options.Logger.Error("a dead record is parked: it cannot be read", "group", w.group.Name, "topic", part.Topic,
			"partition", part.Index, "offset", s.Offset, "error", err)
		return nil
	}
	if _, full := w.options.Quotas.Admit(w.options.Authority.Policy(), w.target.Name, len(raw)); full {
		return nil
	}
	l := s.DeadLetter
	l.Target, l.Info, l.Records = w.partition(&part, raw), info, bytes.Clone(raw)
	l.Origin = batch.Origin{Topic: string(part.Topic), Partition: part.Index, Offset: s.Offset, TimeMs: b.TimeMs,
		Publisher: b.Publisher, SPKI: b.SPKI}
	if b.Origin != nil { // the broker itself had put it there
		l.Origin.Publisher, l.Origin.SPKI = b.Origin.Publisher, b.Origin.SPKI
	}
	return nil
}

// MovedFrom reports whether the broker has moved a batch here from another topic.
func MovedFrom(b *batch.Batch, to topic.Name) bool {
	return b.Origin != nil && b.Origin.Topic != "" && b.Origin.Topic != string(to)
}

// partition chooses the partition by key, as clients do. Records without a key keep their order.
func (w *deadLetterWriter) partition(part *state.Partition, raw []byte) topic.PartitionID {
	var r batch.Record
	records, n := batch.Records(raw), uint32(len(w.target.Partitions))
	if records.Next(&r); r.Key != nil {
		return w.target.Partitions[topic.PartitionFor(r.Key, n)]
	}
	return w.target.Partitions[part.Index%n]
}
