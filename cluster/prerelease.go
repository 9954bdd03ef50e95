package cluster

import (
	"errors"
	"fmt"
	"iter"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/keyring"
)

// CheckLayout fails with format.ErrPrerelease if a build before 0.1.0 has written a data directory that this program
// cannot open whole. Call it before anything writes to the directory. It only reads, and leaves all other faults, such
// as corruption, to those who open the directory. It reads the Raft log only while the directory has version 1.
func CheckLayout(dir string, keys *keyring.Ring) error {
	err := datadir.CheckFirstVersion(dir, func(skipped *datadir.SkippedEntries) error {
		store := filepath.Join(dir, datadir.StoreFolder)
		head, sealed, err := storage.ReadHead(store, keys)
		if err != nil {
			return err
		}

		if sealed {
			if err := checkCheckpointLayout(storage.ReadCheckpoint(store, keys)); err != nil {
				return err
			}
		}

		log, err := raftlog.OpenReadOnly(filepath.Join(dir, datadir.RaftFolder), keys,
			func() (storage.Head, bool) { return head, sealed })
		if err != nil {
			return err
		}
		return errors.Join(checkLogLayout(log, head.Point.Index+1, skipped), log.Close())
	})

	if errors.Is(err, format.ErrPrerelease) {
		return fmt.Errorf("data directory %s: %w", dir, format.ErrPrerelease)
	}
	return nil
}

func checkCheckpointLayout(chunks iter.Seq2[[]byte, error]) error {
	converted := false
	m, err := state.Restore(apply.Limits{}, func(yield func([]byte, error) bool) {
		for chunk, err := range chunks {
			converted = converted || state.IsPrereleaseHead(chunk)
			if !yield(chunk, err) {
				return
			}
		}
	})
	if err != nil {
		return err
	}

	// A converted state begins its hash chain at the checkpoint. Nodes whose checkpoints differ would seem to diverge.
	if converted && len(m.View().Members()) > 1 {
		return format.ErrPrerelease
	}
	return nil
}

// checkLogLayout checks the entries that a start would apply. Applying a command of another layout would only refuse
// it, and so silently undo an acknowledged write.
func checkLogLayout(log *raftlog.Log, from uint64, skipped *datadir.SkippedEntries) error {
	first, last, err := log.Bounds()
	if err != nil {
		return err
	}

	for index := max(first, from); index <= last; index++ {
		var entry raft.Log
		if err := log.GetLog(index, &entry); err != nil {
			return err
		}
		if entry.Type == raft.LogCommand && !skipped.Contains(&entry) && state.IsPrereleaseEntry(entry.Data) {
			return format.ErrPrerelease
		}
	}
	return nil
}
