package recovery

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"iter"
	"log/slog"
	"os"
	"path/filepath"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/safefile"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol/snapshot"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/keyring"
)

// errNotEmpty prevents a restore that would mix the data of two nodes.
var errNotEmpty = errors.New("the directory is not empty; restore into an empty or new directory")

// logFileBytes is the size of the raft log files that this package creates. It is the minimum, to fit on any disk.
var logFileBytes = int(storage.LogFileBytes(0))

// RestoreOptions say what to restore, and where.
type RestoreOptions struct {
	File   io.ReadSeeker // read twice: it is checked before anything is written
	Dir    string        // the data folder; it must be empty, or missing from an existing parent
	NodeID string        // the node that will run on the folder
	Keys   *keyring.Ring // the current key encrypts the folder; nil = no encryption
	Logger *slog.Logger

	MinEpoch timeline.Epoch
}

// RestoreReport says what was restored.
type RestoreReport struct {
	SnapshotReport
	Cluster    string // id of the new cluster
	Descendant *Descendant
}

// Restore creates the data folder of a new single-node cluster from a snapshot. Its log continues after the snapshot's
// index. Records, offsets, publishers, topics, policy, revocations and producers are as they were at that index;
// state.Recover says what changes.
//
// The whole snapshot and the folder are checked before anything is written. After a crash no node starts on the folder
// until Restore has run again, from the beginning. Errors come from VerifySnapshot or from the disk.
func Restore(ctx context.Context, o RestoreOptions) (*RestoreReport, error) {
	if o.NodeID == "" {
		return nil, errors.New("restore: no node id")
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}

	report, err := VerifySnapshot(ctx, o.File)
	if err != nil {
		return nil, err
	}
	if _, err := o.File.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}

	r := restorer{RestoreOptions: o, ctx: ctx, out: RestoreReport{SnapshotReport: *report, Cluster: rand.Text()}}
	r.fillStore = r.storeFromSnapshot
	r.canResume = func() bool { return false }

	// run checks the folder again under its lock. Checking first keeps the lock file out of an unsuitable folder.
	if _, err := r.checkFolder(); err != nil {
		return nil, err
	}
	if err := r.run(); err != nil {
		return nil, r.withAdvice(err)
	}
	return &r.out, nil
}

// restorer writes a data folder.
type restorer struct {
	RestoreOptions
	ctx context.Context
	out RestoreReport

	fillStore func() (storage.Head, error) // writes the message store
	canResume func() bool                  // reports whether fillStore can continue an unfinished restore

	version format.ClusterVersion // the restored state's version; beginCluster sets it
}

// checkFolder returns an error unless the folder is missing, is empty, or holds only the files of an unfinished
// restore. It reports whether there is such a restore.
func (r *restorer) checkFolder() (unfinished bool, err error) {
	entries, err := os.ReadDir(r.Dir)
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("data directory: %w", err)
	}

	var names []string
	for _, e := range entries {
		// A freshly formatted volume has the folder lost+found.
		if !slices.Contains([]string{datadir.LockFile, safefile.IgnoreFile, "lost+found"}, e.Name()) {
			names = append(names, e.Name())
		}
	}

	unfinished = slices.Contains(names, datadir.RestoreFile)
	for _, name := range names {
		if !unfinished || !slices.Contains(restoredNames, name) {
			return unfinished, fmt.Errorf("%s: %w: it has %s", r.Dir, errNotEmpty, name)
		}
	}
	return unfinished, nil
}

// restoredNames are the files and folders that a restore creates, and so may delete when it starts over.
var restoredNames = []string{datadir.RestoreFile, datadir.StoreFolder, datadir.RaftFolder, datadir.NodeFile,
	datadir.NodeFile + ".tmp"}

// run creates and locks the folder, and writes it.
func (r *restorer) run() error {
	err := failpoint.Step("restore.mkdir", func() error {
		err := os.Mkdir(r.Dir, 0o700)
		if err == nil {
			err = safefile.HideFromGit(r.Dir)
		}
		if err != nil && !errors.Is(err, os.ErrExist) {
			return err
		}
		return datadir.SyncParent(r.Dir)
	})
	if err != nil {
		return err
	}

	dir, err := datadir.LockOnly(r.Dir)
	if err != nil {
		return err
	}

	err = r.write(dir)
	return errors.Join(err, dir.Close())
}

// withAdvice adds the folder to an error of run, and the next step if the cause is the file system.
func (r *restorer) withAdvice(err error) error {
	err = fmt.Errorf("restore into %s: %w", r.Dir, err)
	path, isFile := errors.AsType[*os.PathError](err)

	switch {
	case durable.IsDiskFull(err):
		return fmt.Errorf("%w; free disk space or choose another --data-dir, and run the command again", err)
	case isFile && path.Op == "mkdir":
		return fmt.Errorf("%w; create the data directory, let this user write to it, and run the command again", err)
	case isFile && !IsDamage(err):
		return fmt.Errorf("%w; check the disk and the permissions of that path, and run the command again", err)
	}
	return err
}

// write fills the locked folder. The marker file is written first and removed last, so no node starts on the folder
// until everything is durable.
func (r *restorer) write(dir *datadir.Dir) error {
	unfinished, err := r.checkFolder()
	if err != nil {
		return err
	}

	marker := filepath.Join(r.Dir, datadir.RestoreFile)
	var steps failpoint.Sequence
	if !r.canResume() {
		steps.Step("restore.mark", func() error {
			return errors.Join(durable.WriteFile(marker, []byte(r.out.Digest+"\n")), durable.SyncDir(r.Dir))
		})
		if unfinished && steps.Err == nil {
			steps.Err = r.clean() // a crash here is harmless: the marker file remains
		}
	}

	var head storage.Head
	steps.Step("restore.segments", func() (err error) {
		head, err = r.fillStore()
		return err
	})
	steps.Step("restore.log", func() error { return r.writeRaftLog(head) })
	steps.Step("restore.node", func() error { return dir.CreateRestored(r.NodeID, r.version) })
	steps.Step("restore.unmark", func() error { return os.Remove(marker) })
	steps.Step("restore.syncdir", func() error { return durable.SyncDir(r.Dir) })
	return steps.Err
}

// clean deletes what an unfinished restore left.
func (r *restorer) clean() error {
	for _, name := range restoredNames {
		if name == datadir.RestoreFile {
			continue
		}
		if err := os.RemoveAll(filepath.Join(r.Dir, name)); err != nil {
			return err
		}
	}
	return durable.SyncDir(r.Dir)
}

// storeFromSnapshot writes the message store: the segments of the snapshot, and one more that begins the new cluster.
func (r *restorer) storeFromSnapshot() (storage.Head, error) {
	in, err := snapshot.NewReader(r.File)
	if err != nil {
		return storage.Head{}, err
	}

	var machine *state.Machine
	head, err := storage.Restore(r.ctx, in, storage.RestoreOptions{
		Dir: r.storeDir(), Keys: r.Keys, Logger: r.Logger,
		State: func(chunks iter.Seq2[[]byte, error]) (err error) {
			machine, err = restoreState(in.Head(), chunks)
			return err
		},
		Checkpoint: func() (iter.Seq[[]byte], []byte) { return machine.Checkpoint().Chunks(), nil },
	})

	// This was the second pass over the file. It must have read the bytes that the first pass verified.
	if err == nil && in.Digest() != r.out.Digest {
		err = fmt.Errorf("%w: the file changed while it was restored; run the command again when nothing writes to it",
			snapshot.ErrCorrupt)
	}
	if err != nil {
		return storage.Head{}, err
	}

	return r.withStore(func(ctx context.Context, log *storage.Log) error {
		if err := cluster.RestorePartitions(log, machine.View()); err != nil {
			return err
		}
		return r.beginCluster(ctx, log, machine, head.Point, machine.Checkpoint)
	})
}

func (r *restorer) storeDir() string { return filepath.Join(r.Dir, datadir.StoreFolder) }

// withStore opens the restored segments, so that extend can add more. It returns the newest sealed segment.
func (r *restorer) withStore(extend func(context.Context, *storage.Log) error) (storage.Head, error) {
	ctx, cancel := context.WithCancelCause(r.ctx)
	defer cancel(nil)

	log, err := storage.Open(storage.Options{Dir: r.storeDir(), Keys: r.Keys, Logger: r.Logger, OnFatal: cancel,
		FailIfFull: true})
	if err != nil {
		return storage.Head{}, err
	}

	// Appending needs the background loop of the store.
	stop := tick.Start(context.WithoutCancel(ctx), func(ctx context.Context) { cancel(log.Run(ctx)) })
	if err = extend(ctx, log); err != nil {
		err = cmp.Or(context.Cause(ctx), err) // a failure of the store says more than the cancellation that it causes
	}

	stop()
	head, _ := log.Head()
	return head, errors.Join(err, log.Close())
}

// beginCluster applies the first entry of the new cluster, which follows last, and seals the segment that ends there.
// checkpoint supplies the state for that segment; it is called after the entry was applied.
func (r *restorer) beginCluster(ctx context.Context, log *storage.Log, m *state.Machine, last storage.LogPosition,
	checkpoint func() *state.Checkpoint) error {
	members := raftnode.Members{Index: last.Index + 1, Encoded: raft.EncodeConfiguration(r.members())}
	at := storage.LogPosition{Index: members.Index, Term: last.Term, Meta: members.Append(nil)}
	entry := recoveryEntry(m.View(), state.Recover{Cluster: r.out.Cluster, Epoch: r.MinEpoch})
	effects, err := applyRecovery(m, at.Index, entry)
	if err != nil {
		return err
	}

	view := m.View()
	r.version = view.ClusterVersion()
	r.out.Descendant = descendantOf(view)

	if _, err := cluster.StoreEffects(log, view, effects, nil); err != nil {
		return err
	}
	if err := rotate(log, checkpoint(), view, at); err != nil {
		return err
	}
	return log.WaitSealed(ctx, view.Segment()-1)
}

// rotate ends the active segment at a log position. The state in c has already moved on to the next segment.
func rotate(log *storage.Log, c *state.Checkpoint, view *state.View, at storage.LogPosition) error {
	return failpoint.Step("segment.rotate", func() error {
		return log.Rotate(storage.Rotation{Number: c.Segment() - 1, Point: at, Checkpoint: c.Chunks(),
			Version: view.ClusterVersion()})
	})
}

// members returns raft's configuration of the new cluster, which has only this node.
func (r *restorer) members() raft.Configuration {
	return raft.Configuration{Servers: []raft.Server{
		{ID: raft.ServerID(r.NodeID), Address: raft.ServerAddress(r.NodeID)}}}
}

// writeRaftLog creates a raft log with a single entry, at the index and term of the last sealed entry, so that raft
// continues from there. The entry holds the members of the new cluster, and so matches the metadata of that segment.
func (r *restorer) writeRaftLog(head storage.Head) error {
	dir := filepath.Join(r.Dir, datadir.RaftFolder)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	if err := raftlog.Create(dir); err != nil {
		return err
	}

	// The log is still empty, so it is opened without comparing it with the sealed segments.
	var failed error
	log, err := raftlog.Open(raftlog.Options{Dir: dir, FileBytes: logFileBytes, Keys: r.Keys, Logger: r.Logger,
		Sealed: func() (storage.Head, bool) { return storage.Head{}, false }, OnFatal: func(err error) { failed = err }})
	if err != nil {
		return err
	}

	err = log.SetUint64([]byte(raftnode.TermKey), head.Point.Term)
	if err == nil {
		err = log.StoreLog(&raft.Log{Index: head.Point.Index, Term: head.Point.Term, Type: raft.LogConfiguration,
			Data: raft.EncodeConfiguration(r.members())})
	}
	if err = errors.Join(err, log.Close(), failed); err != nil {
		return err
	}
	return errors.Join(raftlog.SyncFiles(dir), durable.SyncDir(r.Dir))
}
