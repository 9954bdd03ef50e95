package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// errRefused means that a command has removed nothing, for example because the topic was protected.
var errRefused = errors.New("the cluster has refused this removal")

// TopicArchive finds the past states of one topic name in an archive. It downloads no segments. Only one goroutine at a
// time may use it.
type TopicArchive struct {
	// Progress is called for each entry that is applied to a base. It may be nil.
	Progress func(done, total uint64)

	name    topic.Name
	listed  *archive.Catalog // includes revoked signers, so it serves only to find removals
	trusted *archive.Catalog

	// History has to open each removal. The newest one is kept, because it is the one that is usually restored.
	newest   *TopicSource
	newestAt moment
}

// moment is a place in the log: the end of an entry, or the beginning of a removal in it.
type moment struct {
	index   uint64
	removal int // counts the entry's removals of the name, from 1; 0 is the end of the entry
}

// Removal is a command that has removed a topic.
type Removal struct {
	Index uint64 // of its entry
	Time  time.Time
	By    string

	// Err says why the state before the command cannot be read. Then the cluster may also have refused the command, and
	// the remaining fields are zero.
	Err         error
	Incarnation topic.Incarnation
	Records     uint64 // the number of readable offsets, including those without a record
	Written     bool   // The topic had given out an offset.

	at moment
}

// OpenTopicArchive prepares the search for a topic. It fails if the catalog has several histories. trustRevoked is as
// in ArchiveOptions.
func OpenTopicArchive(ctx context.Context, c *archive.Catalog, name topic.Name,
	trustRevoked []string) (*TopicArchive, error) {
	listed, err := c.Choose(ctx, "")
	if err != nil {
		return nil, err
	}

	trusted, err := listed.RefuseRevoked(ctx, trustRevoked)
	if err != nil {
		return nil, fmt.Errorf("look for revoked nodes: %w", err)
	}

	return &TopicArchive{name: name, listed: listed, trusted: trusted}, nil
}

// TopicHistory is what a search has found out about a name. Its lists begin with the oldest.
type TopicHistory struct {
	Removals      []Removal
	Purges        []archive.Change // including those that the cluster has refused
	GroupRemovals []archive.Change // likewise, of all groups
	Unread        archive.Unread   // The lists may lack changes of this time.
}

// History returns the removals and the purges of the name after an entry, also behind gaps in
// the log. It leaves out removals that the cluster has refused. It reads the log objects with administrative changes,
// and for each removal the log since the base before it.
func (a *TopicArchive) History(ctx context.Context, after uint64) (h TopicHistory, _ error) {
	changes, err := a.listed.ReadableChanges(ctx, archive.Period{First: after, Last: a.listed.Newest}, 0, &h.Unread)
	if err != nil {
		return h, fmt.Errorf("look for removals of topic %s: %w", a.name, err)
	}

	groupRemovals := []string{state.ActionDeleteGroup, state.ActionDeleteKafkaGroup, state.ActionPruneGroup}
	inEntry := map[uint64]int{}
	for _, change := range changes {
		if slices.Contains(groupRemovals, change.Action) {
			h.GroupRemovals = append(h.GroupRemovals, change)
		}
		if change.Target != string(a.name) {
			continue
		}

		switch change.Action {
		case state.ActionPurgeTopic:
			h.Purges = append(h.Purges, change)
		case state.ActionDeleteTopic:
			inEntry[change.Index]++
			removal := a.inspect(ctx, change, moment{change.Index, inEntry[change.Index]})
			if !errors.Is(removal.Err, errRefused) {
				h.Removals = append(h.Removals, removal)
			}
		}
	}

	return h, context.Cause(ctx)
}

// inspect finds out what a command has removed.
func (a *TopicArchive) inspect(ctx context.Context, change archive.Change, at moment) Removal {
	source, err := a.open(ctx, at)
	removal := Removal{Index: change.Index, Time: change.Time, By: change.By, Err: err, at: at}
	if err != nil {
		return removal
	}

	a.newest = source
	a.newestAt = at

	removal.Incarnation = source.Topic.Incarnation
	for _, p := range source.Partitions {
		removal.Records += uint64(p.Next - p.Low)
		removal.Written = removal.Written || p.Next > 0
	}
	return removal
}

// BeforeRemoval returns the topic that a result of History has removed. It includes the earlier commands of the same
// entry, because their publishes and settlements were acknowledged.
func (a *TopicArchive) BeforeRemoval(ctx context.Context, r Removal) (*TopicSource, error) {
	if a.newest != nil && a.newestAt == r.at {
		return a.newest, nil
	}
	return a.open(ctx, r.at)
}

// At returns the topic as it was after an entry. The error wraps ErrNoTopic if it did not exist then.
func (a *TopicArchive) At(ctx context.Context, index uint64) (*TopicSource, error) {
	return a.open(ctx, moment{index: index})
}

// open computes the state at a moment, and notes the merges on the way there.
func (a *TopicArchive) open(ctx context.Context, at moment) (*TopicSource, error) {
	r, err := a.openBase(ctx, at)
	if err != nil {
		return nil, err
	}
	if a.Progress != nil {
		r.Progress = func(_ ArchiveStep, done, total uint64) { a.Progress(done, total) }
	}

	merges := newTopicMerges(a.name, r.machine.View())
	chain, err := a.replay(ctx, r, at, func(*raft.Log) error {
		merges.note(r.machine.View())
		return nil
	})
	if err != nil {
		return nil, err
	}

	source := &TopicSource{View: r.machine.View(), Index: at.index, Chain: chain, merges: merges, bucket: a.trusted.Bucket}
	source.readLocal = func(ctx context.Context, out *topicReader) error { return a.readLocal(ctx, at, out) }
	if err := source.findTopic(a.name); err != nil {
		return nil, err
	}
	return source, nil
}

// openBase returns a replayer that leads from the newest suitable base to the last whole entry before a moment.
func (a *TopicArchive) openBase(ctx context.Context, at moment) (_ *replayer, err error) {
	o := ArchiveOptions{Catalog: a.trusted, Index: at.index, Progress: func(ArchiveStep, uint64, uint64) {}}
	if at.removal > 0 {
		o.Index--
	}

	r := &replayer{ArchiveOptions: o}
	r.base, err = o.Catalog.BaseFor(o.Index)
	if err != nil {
		return nil, err
	}

	r.stream, err = o.Catalog.Open(ctx, r.base)
	if err != nil {
		return nil, err
	}

	r.machine, err = r.stream.Machine()
	return r, err
}

// replay applies the log up to a moment, and returns the chain after the whole entry of that moment.
func (a *TopicArchive) replay(ctx context.Context, r *replayer, at moment,
	afterEntry func(*raft.Log) error) (timeline.Chain, error) {
	_, err := r.replay(ctx, afterEntry)
	if err != nil || at.removal == 0 {
		return r.machine.View().Chain(), err
	}

	for last, err := range r.Catalog.Entries(ctx, at.index-1, at.index) {
		if err != nil {
			return 0, err
		}

		// The machine gets only a part of the entry, so its own chain cannot be compared afterwards.
		before, removal := state.CutAtRemoval(last.Data, a.name, at.removal-1)
		if removal == nil || last.Extend(r.machine.View().Chain()) != last.Chain {
			return 0, fmt.Errorf("entry %d does not continue the entries before it: %w", at.index, archive.ErrHistories)
		}

		entry := &raft.Log{Index: last.Index, Term: last.Term, Data: before}
		if err := r.apply(entry); err != nil {
			return 0, fmt.Errorf("entry %d: %w", at.index, err)
		}
		if _, refused := r.machine.Try(removal, 0); refused {
			return 0, errRefused
		}
		return last.Chain, afterEntry(entry)
	}

	return 0, fmt.Errorf("entry %d %w: it is missing", at.index, archive.ErrNotRestorable)
}

// readLocal reads the records that were on the nodes' disks: first from the segments of the base, then from the log.
func (a *TopicArchive) readLocal(ctx context.Context, at moment, out *topicReader) error {
	r, err := a.openBase(ctx, at)
	if err != nil {
		return err
	}

	atBase := r.machine.View()
	for i := 0; i < len(r.stream.Head().Segments) && out.behind(atBase) != nil; i++ {
		if err := out.addSegment(r.stream.Segment(i)); err != nil {
			return err
		}
	}

	if p := out.behind(atBase); p != nil {
		return out.missing(p)
	}
	if out.behind(out.source.View) == nil {
		return nil
	}

	_, err = a.replay(ctx, r, at, func(*raft.Log) error {
		for _, appended := range r.effects.Appends {
			if !out.wants(appended.Partition, appended.Base+topic.Offset(appended.Count)) {
				continue
			}
			if err := out.add(appended.Raw); err != nil {
				return err
			}
		}
		return nil
	})
	return err
}
