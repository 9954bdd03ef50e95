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
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/storage"
)

// A restore from the archive has three steps:
//
//	1 segments   restore the segments of a base, as from a snapshot; the state is still that of the old cluster
//	2 log        apply the entries after the base as a node would, which includes rotating and merging segments
//	3 cluster    apply one more entry, which begins the new cluster, and seal a checkpoint with the later revocations
//
// The marker file (datadir.RestoreFile) names the base and the target entry. If a restore is interrupted before step 3
// has sealed its segment, the next one keeps the segments that are already sealed.

// ArchiveOptions say which entry of an archive to restore or verify.
type ArchiveOptions struct {
	Catalog *archive.Catalog
	Index   uint64

	// TrustRevoked lists revoked identities, keys or serial numbers whose signatures on objects are accepted anyway.
	TrustRevoked []string

	Tier TierCheck // how much of the tier VerifyArchive checks; default: TierContents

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

	LaterRevocations int  // revocations that came after the entry, and that the restored cluster keeps
	RevocationsGap   bool // some later entries are missing, so there may have been more revocations

	PolicyChanges []archive.Change // changes that came after the entry, which a restore undoes
	Lost          []Range          // records that were in ignored segment objects
	Tier          *TierReport      // nil = the entry has no records in the tier

	Cluster string // id of the new cluster; only after a restore
	Resumed bool   // the restore has continued an interrupted one

	Descendant *Descendant // only after a restore
}

// replayer brings a state machine to an entry of the archive.
type replayer struct {
	ArchiveOptions
	base    archive.Base
	stream  *archive.Stream
	later   *state.View // a state with the archive's newest revocations; nil if Index is the newest entry
	machine *state.Machine
	effects apply.Effects
	lost    []storage.PartitionRange // records in the ignored segments of base
	report  ArchiveReport
}

// open prepares the replay. It narrows the catalog to signers that are not revoked or that TrustRevoked accepts, opens
// the base, and finds the policy changes and revocations that came after the target entry.
func (r *replayer) open(ctx context.Context) (err error) {
	if r.Progress == nil {
		r.Progress = func(ArchiveStep, uint64, uint64) {}
	}

	// This fails if the archive has several histories and the caller has not chosen one.
	if r.Catalog, err = r.Catalog.Choose(ctx, ""); err != nil {
		return err
	}

	// Policy changes are only reported, not applied. They are listed while the objects of revoked signers can still be
	// read.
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

	// Segments that the operator ignores, and that have no copy, get placeholders without records.
	if err := r.replaceLost(); err != nil {
		return err
	}

	_, total := r.stream.Head().Totals()
	r.stream.Progress = func(bytes uint64) { r.Progress(ArchiveSegments, min(bytes, total), total) }

	// Going back in time must not make a revoked certificate valid again.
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

// replay applies the entries up to Index, and calls afterCommand after each command, except those that an operator had
// the cluster skip. It returns the last entry's term, or 0.
func (r *replayer) replay(ctx context.Context, afterCommand func(*raft.Log) error) (term uint64, err error) {
	lastApplied := r.machine.View().Applied()
	for archived, err := range r.Catalog.Entries(ctx, lastApplied, r.Index) {
		if err = cmp.Or(context.Cause(ctx), err); err != nil {
			return 0, err
		}
		if archived.Index != lastApplied+1 {
			break // the log has a gap, which is reported below
		}

		entry := &raft.Log{Index: archived.Index, Term: archived.Term, Data: archived.Data}
		if archived.Skipped {
			err = r.machine.Skip(archived.Index, archived.Data)
		} else if archived.Applies() {
			if err = r.apply(entry); err == nil {
				err = afterCommand(entry)
			}
		}

		// The chain is a running hash of the applied entries. It must equal the one that the archiving node had.
		if err == nil && r.machine.View().Chain() != archived.Chain {
			err = fmt.Errorf("it does not continue the entries before it: %w", archive.ErrHistories)
		}
		if err != nil {
			return 0, fmt.Errorf("entry %d: %w", archived.Index, err)
		}

		lastApplied, term = archived.Index, archived.Term
		r.Progress(ArchiveLog, lastApplied-r.base.Index, r.Index-r.base.Index)
	}

	if lastApplied != r.Index {
		return 0, fmt.Errorf("entry %d %w: entry %d is missing", r.Index, archive.ErrNotRestorable, lastApplied+1)
	}

	view := r.machine.View()
	r.report.Lost = lostRecords(view, r.lost)
	r.report.Digest = fmt.Sprintf("%x", r.machine.Digest())
	r.report.TimeMs = view.TimeMs()
	r.report.Topics = view.TopicCount()
	r.report.Partitions = view.PartitionCount()
	return term, nil
}

func (r *replayer) apply(l *raft.Log) error {
	r.effects.Reset()
	return cluster.ApplyEntry(r.machine, &datadir.SkippedEntries{}, l, &r.effects, nil)
}

// checkpoint returns the current state plus the later revocations, and counts those in the report.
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
	r := &replayer{ArchiveOptions: o}
	if r.base, err = o.Catalog.BaseFor(o.Index); err != nil {
		return nil, err
	}
	if err := r.open(ctx); err != nil {
		return nil, err
	}
	defer r.stream.Close()

	contents, err := storage.VerifySnapshot(ctx, r.stream, r.readState)
	if err != nil {
		return nil, err
	}

	atBase := r.machine.View()
	if _, err := r.replay(ctx, func(*raft.Log) error { return nil }); err != nil {
		return nil, err
	}

	// The segments must hold every record from before the base that is still on disk at the target entry. Newer records
	// come from the log.
	for old := range atBase.Partitions() {
		if now, ok := r.machine.View().Partition(old.ID); ok {
			if err := contents.CheckCoverage(old.ID, min(now.Local(), old.Next), old.Next); err != nil {
				return nil, fmt.Errorf("topic %s, %w", old.Topic, err)
			}
		}
	}

	r.checkpoint() // only to count the later revocations for the report

	if err = r.checkTier(ctx, cmp.Or(o.Tier, TierContents)); err != nil && !errors.Is(err, ErrTierDamaged) {
		return nil, err
	}
	return &r.report, err
}

// RestoreArchive is like Restore, but restores an entry of an archive; to.File is not used. Revocations that came after
// the entry are kept.
//
// After an error or a crash no node starts on the folder. Another RestoreArchive to the same or a later entry continues
// after the last sealed segment. Any other restore starts over.
//
// It checks only that the bucket has the tier's marker object. A missing marker is reported but is not an error: the
// folder is correct, and the nodes may be given another bucket.
func RestoreArchive(ctx context.Context, o ArchiveOptions, to RestoreOptions) (_ *ArchiveReport, err error) {
	if to.NodeID == "" {
		return nil, errors.New("restore: no node id")
	}

	to.Logger = cmp.Or(to.Logger, slog.New(slog.DiscardHandler))
	r := &archiveRestorer{restorer{RestoreOptions: to, ctx: ctx}, replayer{ArchiveOptions: o}}
	r.out.Cluster = rand.Text()

	// Refuse an unsuitable folder before downloading anything.
	if _, err := r.checkFolder(); err != nil {
		return nil, err
	}

	// An interrupted restore continues from its own base, even if the archive has a newer one by now.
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

	r.fillStore = r.store
	r.canResume = func() bool {
		// The folder was not locked above, so another restore may have changed it since.
		base, ok := r.interrupted()
		return ok && base.Name(o.Catalog.Cluster) == r.report.Base
	}

	if err := r.run(); err != nil {
		return nil, r.withAdvice(err)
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

const markerFormat = "%s up to entry %d"

// markerText returns the content of the marker file. Besides base and entry it names the encryption key, the history
// and the ignored objects. If any of these differs, the segments of an interrupted restore must not be kept.
func (r *archiveRestorer) markerText(base string, index uint64) string {
	return fmt.Sprintf(markerFormat+" with key %s, history %q, without %q\n", base, index, r.Keys.Current(),
		r.Catalog.History, r.Catalog.Ignore)
}

// interrupted returns the base of an earlier restore into the folder, if this one can continue it.
func (r *archiveRestorer) interrupted() (archive.Base, bool) {
	// A missing or malformed marker file fails the comparison below, so these errors need no handling.
	text, _ := os.ReadFile(filepath.Join(r.Dir, datadir.RestoreFile))
	var name string
	var index uint64
	_, _ = fmt.Sscanf(string(text), markerFormat, &name, &index)
	base, ok := archive.ParseBase(name)

	head, _, err := storage.ReadHead(r.storeDir(), r.Keys)
	if !ok || err != nil {
		return base, false
	}

	sameSettings := string(text) == r.markerText(base.Name(r.Catalog.Cluster), index)
	stillOldCluster := head.Point.Index <= index // step 3 seals a segment at index+1
	return base, sameSettings && stillOldCluster && index <= r.Index && r.Catalog.Restores(base, r.Index)
}

// store writes the message store, in the three steps at the top of this file.
func (r *archiveRestorer) store() (storage.Head, error) {
	marker := []byte(r.markerText(r.report.Base, r.Index))
	if err := durable.WriteFile(filepath.Join(r.Dir, datadir.RestoreFile), marker); err != nil {
		return storage.Head{}, err
	}

	// Step 1 is skipped if an interrupted restore has completed it.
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
	// Start from the newest sealed segment, which may be past the base if this restore continues another.
	head, _ := log.Head()
	if r.machine, err = cluster.RestoreState(apply.Limits{}, log.Checkpoint(), head.Point.Index, head.Number); err != nil {
		return err
	}
	if err := cluster.RestorePartitions(log, r.machine.View()); err != nil {
		return err
	}

	var batches []storage.Batch
	term, err := r.replay(ctx, func(entry *raft.Log) (err error) {
		view := r.machine.View()
		batches, err = cluster.StoreEffects(log, view, &r.effects, batches)
		if err == nil && r.effects.SegmentRotated {
			err = rotate(log, r.machine.Checkpoint(), view, storage.LogPosition{Index: entry.Index, Term: entry.Term})
		}

		// Carry out each merge at once, because the segment layout remembers only the last few merges.
		if err == nil && r.effects.SegmentsMerged {
			if err = log.WaitSealed(ctx, view.Segment()-1); err == nil {
				err = log.Compact(ctx)
			}
		}
		return err
	})
	if err != nil {
		return err
	}

	// Every record that the state expects on disk must be there.
	view := r.machine.View()
	for p := range view.Partitions() {
		if err := log.CheckCoverage(p.ID, p.Local(), p.Next); err != nil {
			return fmt.Errorf("topic %s, %w", p.Topic, err)
		}
	}

	// term is 0 if there was no entry to replay.
	last := storage.LogPosition{Index: r.Index, Term: max(term, head.Point.Term)}
	return r.beginCluster(ctx, log, r.machine, last, r.checkpoint)
}
