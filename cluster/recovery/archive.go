package recovery

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/internal/archive"
	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/storage"
)

// A restore from the archive:
//
//	1 segments   those of the base, as from a snapshot, but with the state of the old cluster
//	2 log        the entries after the base are applied as a node would: they rotate and merge segments
//	3 cluster    one more entry begins the new cluster and rotates; its checkpoint has the later revocations
//
// The marker file names the base and the entry. Another restore keeps the segments that are sealed, until step 3 has
// sealed its own.

// ArchiveOptions say which entry of an archive to restore or verify.
type ArchiveOptions struct {
	Catalog *archive.Catalog
	Index   uint64

	TrustRevoked []string // values of revocations that do not count for the signers of objects

	Tier TierCheck // of VerifyArchive; default: TierContents

	// Progress is called often: with ArchiveSegments and bytes, then with ArchiveLog and entries, then with ArchiveTier
	// and bytes. It may be nil.
	Progress func(step ArchiveStep, done, total uint64)
}

// ArchiveStep is a step that reports progress.
type ArchiveStep int

// The steps.
const (
	ArchiveSegments ArchiveStep = iota
	ArchiveLog
	ArchiveTier
)

// ArchiveReport describes the state at an entry of an archive.
type ArchiveReport struct {
	Base       string // the object at which the restore begins
	TimeMs     int64  // log time, unix ms
	Digest     string // state.Machine.Digest of the old cluster at the entry, hex
	Topics     int
	Partitions int

	LaterRevocations int  // were added after the entry, and are in the restored cluster
	RevocationsGap   bool // later entries are missing, and may have had more of them

	PolicyChanges []archive.Change // came after the entry, so a restore takes them back
	Lost          []Range          // were in segment objects that are ignored
	Tier          *TierReport      // nil = the entry has no records in the tier

	Cluster string // id of the new cluster; only after a restore
	Resumed bool   // it has continued an earlier restore

	Descendant *Descendant // only after a restore
}

// replayer brings a state machine to an entry of the archive.
type replayer struct {
	ArchiveOptions
	base    archive.Base
	stream  *archive.Stream
	later   *state.View // has the newest revocations; nil = the entry is the newest
	machine *state.Machine
	effects state.Effects
	lost    []storage.PartitionRange // in the segments of base
	report  ArchiveReport
}

// open reads the base and the later revocations.
func (r *replayer) open(ctx context.Context) (err error) {
	if r.Progress == nil {
		r.Progress = func(ArchiveStep, uint64, uint64) {}
	}
	if r.Catalog, err = r.Catalog.Choose(ctx, ""); err != nil {
		return err
	}

	var allChanges bool
	if r.report.PolicyChanges, allChanges, err = r.Catalog.PolicyChanges(ctx, r.Index); err != nil {
		return fmt.Errorf("look for later changes of the policy: %w", err)
	}
	if r.Catalog, err = r.Catalog.RefuseRevoked(ctx, r.TrustRevoked); err != nil {
		return fmt.Errorf("look for revoked nodes: %w", err)
	}

	r.report.Base = r.base.Name(r.Catalog.Cluster)
	if r.stream, err = r.Catalog.Open(ctx, r.base); err != nil {
		return err
	}
	if err := r.replaceLost(); err != nil {
		return err
	}

	_, total := r.stream.Head().Totals()
	r.stream.Progress = func(bytes uint64) { r.Progress(ArchiveSegments, min(bytes, total), total) }
	if r.Index < r.Catalog.Newest {
		var complete bool
		if r.later, complete, err = r.Catalog.Revocations(ctx); err != nil {
			return fmt.Errorf("look for later revocations: %w", err)
		}
		r.report.RevocationsGap = !complete || !allChanges
	}
	return nil
}

// readState reads the checkpoint of the base.
func (r *replayer) readState(chunks iter.Seq2[[]byte, error]) (err error) {
	r.machine, err = restoreState(r.stream.Head(), chunks)
	return err
}

// replay applies the entries up to Index, and calls applied after each command. It returns the last entry's term, or 0.
func (r *replayer) replay(ctx context.Context, applied func(*raft.Log) error) (term uint64, err error) {
	at := r.machine.View().Applied()
	for e, err := range r.Catalog.Entries(ctx, at, r.Index) {
		if err = cmp.Or(context.Cause(ctx), err); err != nil {
			return 0, err
		}
		if e.Index != at+1 {
			break
		}

		l := &raft.Log{Index: e.Index, Term: e.Term, Data: e.Data}
		if e.Skipped {
			err = r.machine.Skip(e.Index, e.Data)
		} else if e.Applies() {
			if err = r.apply(l); err == nil {
				err = applied(l)
			}
		}

		if err == nil && r.machine.View().Chain() != e.Chain {
			err = fmt.Errorf("it does not continue the entries before it: %w", archive.ErrHistories)
		}
		if err != nil {
			return 0, fmt.Errorf("entry %d: %w", e.Index, err)
		}

		at, term = e.Index, e.Term
		r.Progress(ArchiveLog, at-r.base.Index, r.Index-r.base.Index)
	}

	if at != r.Index {
		return 0, fmt.Errorf("entry %d %w: entry %d is missing", r.Index, archive.ErrNotRestorable, at+1)
	}

	view := r.machine.View()
	r.report.Lost = lostRecords(view, r.lost)
	r.report.Digest = fmt.Sprintf("%x", r.machine.Digest())
	r.report.TimeMs, r.report.Topics, r.report.Partitions = view.TimeMs(), view.TopicCount(), view.PartitionCount()
	return term, nil
}

func (r *replayer) apply(l *raft.Log) error {
	r.effects.Reset()
	return cluster.ApplyEntry(r.machine, &datadir.SkippedEntries{}, l, &r.effects, nil)
}

// checkpoint returns the state with the later revocations.
func (r *replayer) checkpoint() (c *state.Checkpoint) {
	c = r.machine.Checkpoint()
	if r.later != nil {
		c, r.report.LaterRevocations = c.WithRevocations(r.later)
	}
	return c
}

// VerifyArchive reads and checks everything that RestoreArchive would, and applies the log in memory. It needs no disk.
// It then checks the tier. With ErrTierDamaged it returns the report, too.
func VerifyArchive(ctx context.Context, o ArchiveOptions) (_ *ArchiveReport, err error) {
	p := &replayer{ArchiveOptions: o}
	if p.base, err = o.Catalog.BaseFor(o.Index); err == nil {
		err = p.open(ctx)
	}
	if err != nil {
		return nil, err
	}
	defer p.stream.Close()

	contents, err := storage.VerifySnapshot(ctx, p.stream, p.readState)
	if err != nil {
		return nil, err
	}

	atBase := p.machine.View()
	if _, err := p.replay(ctx, func(*raft.Log) error { return nil }); err != nil {
		return nil, err
	}

	for old := range atBase.Partitions() { // the log has all other records
		if now, ok := p.machine.View().Partition(old.ID); ok {
			if err := contents.CheckCoverage(old.ID, min(now.Local(), old.Next), old.Next); err != nil {
				return nil, fmt.Errorf("topic %s, %w", old.Topic, err)
			}
		}
	}

	p.checkpoint()
	if err = p.checkTier(ctx, cmp.Or(o.Tier, TierContents)); err != nil && !errors.Is(err, ErrTierDamaged) {
		return nil, err
	}
	return &p.report, err
}

// RestoreArchive is like Restore, for an entry of an archive; to.File is not used. Revocations of later entries are
// kept. After an error or a crash no node starts on the folder, and another RestoreArchive to the same or a later entry
// continues after the last sealed segment. Any other restore begins anew. Of the tier it checks only the marker, and
// does not fail without it: the folder is right, and the nodes may get another bucket.
func RestoreArchive(ctx context.Context, o ArchiveOptions, to RestoreOptions) (_ *ArchiveReport, err error) {
	if to.NodeID == "" {
		return nil, errors.New("restore: no node id")
	}

	to.Logger = cmp.Or(to.Logger, slog.New(slog.DiscardHandler))
	r := &archiveRestorer{restorer{RestoreOptions: to, ctx: ctx}, replayer{ArchiveOptions: o}}
	r.out.Cluster = rand.Text()
	if _, err := r.target(); err != nil {
		return nil, err
	}

	r.base, r.report.Resumed = r.interrupted()
	if !r.report.Resumed {
		if r.base, err = o.Catalog.BaseFor(o.Index); err != nil {
			return nil, err
		}
	}

	if err := r.open(ctx); err != nil {
		return nil, err
	}
	defer r.stream.Close()

	r.fill, r.resumes = r.store, func() bool { // asked again, now that the folder is locked
		base, ok := r.interrupted()
		return ok && base.Name(o.Catalog.Cluster) == r.report.Base
	}

	if err := r.run(); err != nil {
		return nil, fmt.Errorf("restore into %s: %w", to.Dir, err)
	}

	r.report.Cluster = r.out.Cluster
	r.report.Descendant = r.out.Descendant
	return &r.report, r.checkTier(ctx, TierMarker)
}

// archiveRestorer writes a data folder from an archive.
type archiveRestorer struct {
	restorer
	replayer
}

const markFormat = "%s up to entry %d"

// mark describes a restore. It names the key, because segments with another one, or without any, must not be kept. The
// same goes for those of another history, and for placeholders.
func (r *archiveRestorer) mark(base string, index uint64) string {
	return fmt.Sprintf(markFormat+" with key %s, history %q, without %q\n", base, index, r.Keys.Current(),
		r.Catalog.History, r.Catalog.Ignore)
}

// interrupted returns the base of an earlier restore into the folder, if this one can continue it.
func (r *archiveRestorer) interrupted() (archive.Base, bool) {
	text, _ := os.ReadFile(filepath.Join(r.Dir, datadir.RestoreFile))
	var name string
	var index uint64
	_, _ = fmt.Sscanf(string(text), markFormat, &name, &index)
	base, ok := archive.ParseBase(name)
	head, _, err := storage.ReadHead(r.storeDir(), r.Keys)
	return base, ok && err == nil && string(text) == r.mark(base.Name(r.Catalog.Cluster), index) &&
		head.Point.Index <= index && index <= r.Index && r.Catalog.Restores(base, r.Index)
}

// store writes the message store.
func (r *archiveRestorer) store() (storage.Head, error) {
	mark := []byte(r.mark(r.report.Base, r.Index))
	if err := durable.WriteFile(filepath.Join(r.Dir, datadir.RestoreFile), mark); err != nil {
		return storage.Head{}, err
	}

	head, _, err := storage.ReadHead(r.storeDir(), r.Keys)
	if err == nil && head.Point.Index < r.base.Index {
		_, err = storage.Restore(r.ctx, r.stream, storage.RestoreOptions{Dir: r.storeDir(), Keys: r.Keys, Logger: r.Logger,
			State: r.readState, Resume: r.stream.Skip,
			Checkpoint: func() (iter.Seq[[]byte], []byte) { return r.machine.Checkpoint().Chunks(), nil }})
	}

	if err != nil {
		return storage.Head{}, err
	}
	return r.withStore(r.extend)
}

// extend applies the entries after the sealed segments, and then seals the state of the new cluster.
func (r *archiveRestorer) extend(ctx context.Context, log *storage.Log) (err error) {
	head, _ := log.Head()
	if r.machine, err = cluster.RestoreState(state.Limits{}, log.Checkpoint(), head.Point.Index, head.Number); err != nil {
		return err
	}
	if err := cluster.RestorePartitions(log, r.machine.View()); err != nil {
		return err
	}

	var batches []storage.Batch
	term, err := r.replay(ctx, func(l *raft.Log) (err error) {
		view := r.machine.View()
		if batches, err = cluster.StoreEffects(log, view, &r.effects, batches); err == nil && r.effects.SegmentRotated {
			err = rotate(log, r.machine.Checkpoint(), view, storage.LogPosition{Index: l.Index, Term: l.Term})
		}

		if err == nil && r.effects.SegmentsMerged { // at once: the layout remembers only the last few merges
			if err = log.WaitSealed(ctx, view.Segment()-1); err == nil {
				err = log.Compact(ctx)
			}
		}
		return err
	})
	if err != nil {
		return err
	}

	view := r.machine.View()
	for p := range view.Partitions() {
		if err := log.CheckCoverage(p.ID, p.Local(), p.Next); err != nil {
			return fmt.Errorf("topic %s, %w", p.Topic, err)
		}
	}

	last := storage.LogPosition{Index: r.Index, Term: max(term, head.Point.Term)}
	return r.beginCluster(ctx, log, r.machine, last, r.checkpoint)
}
