package recovery

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/keyring"
)

// StoppedEntry is an entry in the raft log of a stopped node, whose folder is locked until Close.
type StoppedEntry struct {
	Node     string
	Index    uint64
	Term     uint64
	Bytes    int
	SHA256   string
	Contents state.Described
	Skipped  bool // the node already skips it

	dir     *datadir.Dir
	skipped datadir.SkippedEntries
}

// OpenStoppedEntry reads an entry that the next start would apply. It changes nothing.
func OpenStoppedEntry(path string, keys *keyring.Ring, index uint64) (*StoppedEntry, error) {
	if err := cluster.CheckLayout(path, keys); err != nil {
		return nil, err
	}

	dir, err := datadir.LockStopped(path)
	if err != nil {
		return nil, err
	}
	e := &StoppedEntry{Index: index, dir: dir}
	if err := e.read(keys); err != nil {
		return nil, errors.Join(err, e.Close())
	}
	return e, nil
}

// read fills in e from the raft log. It accepts only a command that the node would apply at its next start, because no
// other entry can be skipped.
func (e *StoppedEntry) read(keys *keyring.Ring) (err error) {
	if err := e.dir.LoadNode(); err != nil {
		return err
	}

	e.Node = e.dir.Node()
	if err := e.dir.CheckRestored(); err != nil {
		return err
	}
	if e.skipped, err = e.dir.SkippedEntries(); err != nil {
		return err
	}

	// A node starts from the checkpoint of its newest sealed segment, and applies only the entries after it.
	head, sealed, err := storage.ReadHead(e.dir.Store(), keys)
	if err != nil {
		return err
	}

	log, err := raftlog.OpenReadOnly(e.dir.Raft(), keys, func() (storage.Head, bool) { return head, sealed })
	if err != nil {
		return err
	}
	defer log.Close()

	first, last, err := log.Bounds()
	switch {
	case err != nil:
		return err
	case e.Index < first || e.Index > last || e.Index == 0:
		return fmt.Errorf("the Raft log of node %s has entries %d to %d, not %d", e.Node, first, last, e.Index)
	case sealed && e.Index <= head.Point.Index:
		return fmt.Errorf("entry %d was applied and sealed: the node starts after entry %d", e.Index, head.Point.Index)
	}

	var entry raft.Log
	if err := log.GetLog(e.Index, &entry); err != nil {
		return err
	}
	if entry.Type != raft.LogCommand {
		return fmt.Errorf("entry %d is one of Raft's own (%v), which always applies", e.Index, entry.Type)
	}

	sum := sha256.Sum256(entry.Data)
	e.Term = entry.Term
	e.Bytes = len(entry.Data)
	e.SHA256 = hex.EncodeToString(sum[:])
	e.Contents = state.Describe(entry.Data)
	e.Skipped = e.skipped.Contains(&entry)
	return nil
}

// Skip makes the node skip the entry from the next start on. Repeating it changes nothing.
func (e *StoppedEntry) Skip(by string) error {
	if e.Skipped {
		return nil
	}
	err := e.dir.Skip(e.skipped, datadir.SkippedEntry{Index: e.Index, Term: e.Term, SHA256: e.SHA256,
		At: time.Now().UTC().Truncate(time.Second), By: by})
	e.Skipped = err == nil
	return err
}

// Close unlocks the folder.
func (e *StoppedEntry) Close() error { return e.dir.Close() }
