package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

// Files that keep a node from starting on the folder.
const (
	removedFile  = "REMOVED"  // the node was removed from its cluster
	outdatedFile = "OUTDATED" // another node remembers more of this one than the folder has
	divergedFile = "DIVERGED" // the majority has applied other entries
	RestoreFile  = "RESTORING"
)

var (
	// ErrRemoved says that this node was removed from its cluster.
	ErrRemoved = errors.New("this node was removed from the cluster, or replaced by one with another disk: to use it " +
		"again, empty its data directory and run waxwing cluster join")

	// ErrOutdated says that this node came back with less than it had promised, as another node remembers.
	ErrOutdated error = corruptError("this node has lost data that it had confirmed to other nodes, and must not vote: " +
		"its data directory is an older copy, or has lost the end of its Raft log")

	// ErrDiverged says that this node has applied other entries than a majority of the voters.
	ErrDiverged error = corruptError("this node's history has diverged from the majority, so it must not serve or " +
		"vote; keep its data directory, and see docs/runbooks/divergence.md")

	errRestoring = errors.New("a restore into this directory did not finish, and its data is incomplete; restore " +
		"again, or delete the directory")
)

// MarkRemoved keeps nodes from starting on the folder. Safety does not depend on the file: if a crash loses it, the
// node starts, is refused by all others, and waits.
func (d *Dir) MarkRemoved() error { return d.writeBlockingFile(removedFile, "") }

// MarkOutdated keeps nodes from starting on the folder; a recovery may still use it. why is for the operator.
func (d *Dir) MarkOutdated(why string) error { return d.writeBlockingFile(outdatedFile, why+"\n") }

// MarkDiverged is like MarkOutdated.
func (d *Dir) MarkDiverged(why string) error { return d.writeBlockingFile(divergedFile, why+"\n") }

func (d *Dir) writeBlockingFile(name, text string) error {
	return errors.Join(durable.WriteFile(filepath.Join(d.path, name), []byte(text)), durable.SyncDir(d.path))
}

// CheckRemoved is an error if the node was removed.
func (d *Dir) CheckRemoved() error {
	_, err := os.Lstat(filepath.Join(d.path, removedFile))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return fmt.Errorf("data directory %s: %w", d.path, errors.Join(ErrRemoved, err))
}

// checkOutdated is an error if the folder is outdated or has diverged.
func (d *Dir) checkOutdated() error {
	for name, reason := range map[string]error{outdatedFile: ErrOutdated, divergedFile: ErrDiverged} {
		if text, err := safefile.ReadFile(filepath.Join(d.path, name)); !errors.Is(err, os.ErrNotExist) {
			return fmt.Errorf("data directory %s: %w: %s", d.path, errors.Join(reason, err), text)
		}
	}
	return nil
}

// AcceptOutdated deletes the files that MarkOutdated and MarkDiverged have written.
func (d *Dir) AcceptOutdated() error {
	for _, name := range []string{outdatedFile, divergedFile} {
		if err := safefile.Remove(filepath.Join(d.path, name)); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return nil
}

// CheckRestored is an error while a restore into the folder has not finished.
func (d *Dir) CheckRestored() error {
	if _, err := os.Lstat(filepath.Join(d.path, RestoreFile)); !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("data directory %s: %w", d.path, errors.Join(errRestoring, err))
	}
	return nil
}
