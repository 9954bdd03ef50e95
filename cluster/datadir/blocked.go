package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/waxwing-mq/waxwing/internal/durable"
)

// Files that keep a node from starting on the folder.
const (
	removedFile  = "REMOVED"  // the node was removed from its cluster
	outdatedFile = "OUTDATED" // another node remembers more of this one than the folder has
	RestoreFile  = "RESTORING"
)

var (
	// ErrRemoved says that this node was removed from its cluster.
	ErrRemoved = errors.New("this node was removed from the cluster, or replaced by one with another disk: to use it " +
		"again, empty its data folder and run waxwing cluster join")

	// ErrOutdated says that this node came back with less than it had promised, as another node remembers.
	ErrOutdated error = corruptError("this node came back with less than it had promised, and must not vote: its data " +
		"folder is an older copy, or has lost the end of its raft log")

	errRestoring = errors.New("a restore into this folder did not finish, and its data is incomplete; restore " +
		"again, or delete the folder")
)

// MarkRemoved keeps nodes from starting on the folder. If a crash prevents it, the node starts, is refused by all
// others, and waits: nothing depends on the mark.
func (d *Dir) MarkRemoved() error { return d.mark(removedFile, "") }

// MarkOutdated keeps nodes from starting on the folder; a recovery may still use it. why is for the operator.
func (d *Dir) MarkOutdated(why string) error { return d.mark(outdatedFile, why+"\n") }

func (d *Dir) mark(name, text string) error {
	return errors.Join(durable.WriteFile(filepath.Join(d.path, name), []byte(text)), durable.SyncDir(d.path))
}

// CheckRemoved is an error if the node was removed.
func (d *Dir) CheckRemoved() error {
	_, err := os.Lstat(filepath.Join(d.path, removedFile))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return fmt.Errorf("data folder %s: %w", d.path, errors.Join(ErrRemoved, err))
}

// checkOutdated is an error if the folder is outdated.
func (d *Dir) checkOutdated() error {
	text, err := os.ReadFile(filepath.Join(d.path, outdatedFile))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return fmt.Errorf("data folder %s: %w: %s", d.path, errors.Join(ErrOutdated, err), text)
}

// AcceptOutdated removes the mark of MarkOutdated.
func (d *Dir) AcceptOutdated() error {
	if err := os.Remove(filepath.Join(d.path, outdatedFile)); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// CheckRestored is an error while a restore into the folder has not finished.
func (d *Dir) CheckRestored() error {
	if _, err := os.Lstat(filepath.Join(d.path, RestoreFile)); !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("data folder %s: %w", d.path, errors.Join(errRestoring, err))
	}
	return nil
}
