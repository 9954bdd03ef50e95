package raftlog

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"

	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/keyring"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

var (
	// ErrCorrupt is wrapped by every error about a damaged log.
	ErrCorrupt = errors.New("the Raft log is corrupt; restore the data directory from a copy (in a cluster that still " +
		"has a majority, start this node with an empty data directory instead, and run waxwing cluster replace NODE)")

	// ErrDiskUnreadable says that the disk does not return what was written.
	ErrDiskUnreadable = errors.New("the disk cannot be read")

	// ErrClosed is returned after Close.
	ErrClosed = wal.ErrClosed
)

// Options of a Log.
type Options struct {
	Dir       string
	FileBytes int           // size of one file; 0 = raft-wal's default
	Reserve   *Reserve      // nil = none
	Keys      *keyring.Ring // new entries are encrypted with the current one; nil = none
	Room      func() error  // fails if the disk has no room to end a file early (EndsFile); may be nil

	// Sealed is the newest sealed segment of the message store. The log must fit to it, and entries up to it are
	// deleted by DeleteBefore only.
	Sealed func() (storage.Head, bool)

	Logger   *slog.Logger
	OnFatal  func(error)                                   // called when a read or write failed: the process must end
	OnAppend func(entries []*raft.Log, took time.Duration) // for metrics; may be nil
}

// Log is the log and stable store that raft uses. raft itself goes on after some failures; here each one is final,
// because a failed fsync must never be repeated.
type Log struct {
	options      Options
	wal          *guardedWAL
	meta         *MetaStore // nil if the log is read-only
	watermark    *watermark // the entry that the log must reach at the next start
	watermarkErr error      // why the watermark is unusable, or nil
	readOnly     bool       // the log of a stopped node: nothing may be written

	Writes PendingWrites

	next *nextAppend // Owned by StoreLogs, except for bytesLeft and creating.

	decrypter    atomic.Pointer[keyring.Cipher] // the cipher of the last encrypted entry that was read
	encrypter    *keyring.Cipher                // Owned by StoreLogs. nil without encryption.
	hasEncrypter bool                           // Owned by StoreLogs.

	trimming sync.Mutex // held by DeleteBefore, which several goroutines call

	failed atomic.Pointer[error] // the first failure; nothing is written after it

	// replacedTo is the last entry that an install has replaced, while raft is about to empty the log. Otherwise it is 0.
	replacedTo atomic.Uint64
}

var (
	_ raft.LogStore          = (*Log)(nil)
	_ raft.StableStore       = (*Log)(nil)
	_ raft.MonotonicLogStore = (*Log)(nil)
)

// fail reports an error as final and returns it. A log that was closed while the node stops is no failure.
func (l *Log) fail(operation string, err error) error {
	if err == nil || errors.Is(err, wal.ErrClosed) {
		return err
	}
	err = fmt.Errorf("access the Raft log: %s: %w", operation, err)
	l.failed.CompareAndSwap(nil, &err)
	l.options.OnFatal(err)
	return err
}

// write runs a write, unless one has failed before: nobody knows what a failed fsync left behind, and a later one that
// succeeds would hide it.
func (l *Log) write(operation, point string, step func() error) error {
	if first := l.failed.Load(); first != nil {
		l.options.OnFatal(*first) // it waits for the end of the process; raft would panic at the error
		return fmt.Errorf("access the Raft log: %s: refused after an earlier failure: %w", operation, *first)
	}
	defer l.Writes.End(l.Writes.Begin())
	return l.fail(operation, failpoint.Step(point, step))
}

// Check makes sure that the log has lost no entries, before raft uses it. It compares the bounds of the log with the
// newest sealed segment (docs/internals/storage.md, rule 8) and with the watermark.
func (l *Log) Check() error {
	first, last, err := l.Bounds()
	if err == nil {
		err = l.checkSealed(first, last)
	}
	if err == nil {
		err = l.watermarkErr
	}
	if err == nil {
		err = l.watermark.check(last)
	}
	return err
}

// AcceptLoss makes Check succeed although entries at the end of the log are missing. The file MARK changes with the
// next append or ExpectLast, not before.
func (l *Log) AcceptLoss() (err error) {
	if l.watermark.file == nil {
		l.watermark.file, err = os.OpenFile(filepath.Join(l.options.Dir, watermarkFile), os.O_CREATE|os.O_RDWR, 0o600)
	}
	if err == nil && l.watermarkErr != nil {
		err = l.watermark.file.Truncate(0)
	}
	l.watermark.index, l.watermarkErr = 0, nil
	return err
}

// ExpectLast notes that the log must reach an entry at the next start.
func (l *Log) ExpectLast(index uint64) error { return l.watermark.raise(index) }

// ExpectedLast is the entry that the log must reach; 0 = unknown.
func (l *Log) ExpectedLast() uint64 { return l.watermark.index }

// SyncWatermark makes the watermark durable, if it has changed. Appends do not wait for it.
func (l *Log) SyncWatermark() error { return l.fail("sync the watermark", l.watermark.sync()) }

// checkSealed returns an error unless the log continues the newest sealed segment: it must contain the entry at which
// the segment ends, with the same term.
func (l *Log) checkSealed(first, last uint64) error {
	h, _ := l.options.Sealed()
	var at raft.Log
	fit, err := plan.FitLog(first, last, h.Point.Index, h.Point.Term, func() (uint64, error) {
		err := l.GetLog(h.Point.Index, &at)
		return at.Term, err
	})
	if h.Installed && err == nil {
		fit, err = l.checkInstalled(fit, first, last, &h)
	}

	switch {
	case err != nil:
		return err
	case fit == plan.NoSegment:
		return fmt.Errorf("%w: it begins at entry %d, and no sealed segment has the earlier entries", ErrCorrupt, first)
	case fit == plan.EndsEarly:
		return fmt.Errorf("%w: it ends at entry %d, but the segments are sealed up to entry %d: acknowledged "+
			"entries are lost", ErrCorrupt, last, h.Point.Index)
	case fit == plan.BeginsLate:
		return fmt.Errorf("%w: it begins at entry %d, the segments are sealed up to entry %d: the ones between are lost",
			ErrCorrupt, first, h.Point.Index)
	case fit == plan.OtherTerm:
		return fmt.Errorf("%w: entry %d is of term %d, the segment was sealed in term %d: they do not belong together",
			ErrCorrupt, at.Index, at.Term, h.Point.Term)
	}

	return nil
}

// checkInstalled corrects fit if the newest segment came from another node (docs/internals/storage.md, rule 8).
// The log may then begin right after the segment, or be empty. A log that ends earlier, or has another term there,
// dates from before the install: the node crashed before raft emptied it. Emptying it now is safe, because the segments
// have everything that was committed up to that point.
func (l *Log) checkInstalled(fit plan.Fit, first, last uint64, h *storage.Head) (plan.Fit, error) {
	switch {
	case fit == plan.BeginsLate && first == h.Point.Index+1, last == 0:
		return plan.Fits, nil
	case l.readOnly && (fit == plan.EndsEarly || fit == plan.OtherTerm):
		return plan.Fits, nil // the next start empties the log
	case fit == plan.EndsEarly, fit == plan.OtherTerm:
		return plan.Fits, l.wipe(first, last)
	}
	return fit, nil
}

// wipe empties the log. The watermark is lowered first, or a start after a crash would report the entries as lost.
func (l *Log) wipe(first, last uint64) error {
	return l.write("wipe", "raft.wipe", func() error {
		if err := l.watermark.lower(0); err != nil || last == 0 {
			return err
		}
		return l.wal.DeleteRange(first, last)
	})
}

// AllowWipe lets raft empty the log, once: an install has put sealed segments up to index in its place. raft does not
// empty a log that is empty already.
func (l *Log) AllowWipe(index uint64) {
	if _, last, err := l.Bounds(); err == nil && last == 0 {
		return
	}
	l.replacedTo.Store(index)
}

// errRestartNeeded ends the node after an install that replaced entries after its own index, or one of another term at
// that index: raft would still believe that it has them (hashicorp/raft#697).
var errRestartNeeded = errors.New("data from the leader replaced entries that were never committed, so Raft must " +
	"restart; start the node again, nothing is lost")

// wipeReplaced is raft's deletion after an install: the whole log, at once.
func (l *Log) wipeReplaced(from, to, index uint64) error {
	first, last, err := l.Bounds()
	if err != nil {
		return l.fail("bounds", err)
	}
	if from > first || to < last {
		return l.fail("wipe", fmt.Errorf("%w: entries %d to %d of %d to %d, after an install up to %d", errNeeded, from,
			to, first, last, index))
	}

	// Read the last entry before it is gone: its term decides whether raft must restart.
	var end raft.Log
	if err := l.GetLog(last, &end); err != nil {
		return err
	}
	if err := l.wipe(first, last); err != nil {
		return err
	}
	if h, _ := l.options.Sealed(); last > index || last == index && end.Term != h.Point.Term {
		return l.fail("wipe", fmt.Errorf("%w: it had up to %d, installed up to %d", errRestartNeeded, last, index))
	}
	return nil
}

// Bounds are the first and the last entry; 0 = the log is empty.
func (l *Log) Bounds() (first, last uint64, err error) {
	if first, err = l.wal.FirstIndex(); err == nil {
		last, err = l.wal.LastIndex()
	}
	return first, last, err
}

// Contains says whether the log has an entry, or knows it as the end of the sealed segments.
func (l *Log) Contains(index uint64) bool {
	first, last, err := l.Bounds()
	h, _ := l.options.Sealed()
	inLog := first > 0 && first <= index && index <= last
	return err == nil && (inLog || index == h.Point.Index)
}

// DeleteBefore deletes the entries below index. A log that was closed, because the node stops, stays as it is: the next
// seal deletes them.
func (l *Log) DeleteBefore(index uint64) error {
	l.trimming.Lock()
	defer l.trimming.Unlock()
	first, last, err := l.Bounds()
	if err != nil {
		return l.fail("bounds", err)
	}
	if index <= first || index > last { // the log ends earlier only during an install, and raft is about to empty it
		return nil
	}
	return l.write("compact", "raft.compact", func() error { return l.wal.DeleteRange(first, index-1) })
}

// FirstWithin returns the first index in the newest files that together take at most the given bytes. The last file is
// always included. Deleted entries count while their file exists.
func (l *Log) FirstWithin(bytes int64) uint64 { return firstWithin(l.options.Dir, bytes) }

func firstWithin(dir string, bytes int64) (first uint64) {
	entries, _ := os.ReadDir(dir) // by name, which begins with the first index
	for _, e := range slices.Backward(entries) {
		var base, id uint64
		info, err := e.Info()
		if n, _ := fmt.Sscanf(e.Name(), "%d-%x.wal", &base, &id); n < 2 || err != nil {
			continue
		}

		bytes -= info.Size()
		if bytes < 0 && first > 0 {
			break
		}
		first = base
	}

	return first
}

// IsMonotonic says that indexes have no gaps; raft then empties the log after an install.
func (l *Log) IsMonotonic() bool { return true }

func (l *Log) FirstIndex() (uint64, error) { return l.wal.FirstIndex() }
func (l *Log) LastIndex() (uint64, error)  { return l.wal.LastIndex() }

// GetLog reads and checks an entry. Below the first index it returns raft.ErrLogNotFound itself: raft-wal would still
// find deleted entries in its newest file, and raft compares the error with ==. The entry of the sealed point is known
// even if the log begins after it (docs/internals/storage.md, rule 9).
func (l *Log) GetLog(index uint64, out *raft.Log) error {
	first, err := l.wal.FirstIndex()
	if err != nil {
		return l.fail("first index", err)
	}

	if first == 0 || index < first {
		if h, ok := l.options.Sealed(); ok && index == h.Point.Index {
			*out = raft.Log{Index: index, Term: h.Point.Term, Type: raft.LogNoop}
			return nil
		}
		return raft.ErrLogNotFound
	}

	err = l.read(index, out)
	if errors.Is(err, raft.ErrLogNotFound) {
		return raft.ErrLogNotFound
	}
	if err == nil {
		err = verify(out)
	}
	if err == nil && out.Index != index {
		err = fmt.Errorf("%w: entry %d stands in the place of %d", ErrCorrupt, out.Index, index)
	}

	// read and verify report damage as ErrCorrupt. Any other error is a failure to read the disk.
	if err == nil {
		err = l.decrypt(out)
	} else if !errors.Is(err, ErrCorrupt) {
		err = fmt.Errorf("%w: %w", ErrDiskUnreadable, err)
	}
	return l.fail(fmt.Sprintf("read entry %d", index), err)
}

// read is raft-wal's GetLog, which panics at some damaged entries.
func (l *Log) read(index uint64, out *raft.Log) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%w: %v", ErrCorrupt, p)
		}
	}()
	err = l.wal.GetLog(index, out)
	if err != nil && !errors.Is(err, raft.ErrLogNotFound) && !errors.Is(err, wal.ErrClosed) && !durable.IsShortage(err) {
		err = fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return err
}

func (l *Log) StoreLog(log *raft.Log) error { return l.StoreLogs([]*raft.Log{log}) }

// EndsFile, as the extensions of an entry, makes that entry the last of its file on every node. Erasure needs this,
// because only whole files are deleted. A node that has no room for another file ignores it.
const EndsFile = "\x01"

// StoreLogs appends and syncs: the one fsync before an acknowledgement.
func (l *Log) StoreLogs(entries []*raft.Log) error {
	// A file can end only after a whole append, so the entries are split after one that must end its file.
	if i := slices.IndexFunc(entries, func(log *raft.Log) bool { return string(log.Extensions) == EndsFile }); i >= 0 {
		if i+1 < len(entries) {
			err := l.StoreLogs(entries[:i+1])
			if err != nil {
				return err
			}

			return l.StoreLogs(entries[i+1:])
		}
		l.next.endsFile = l.options.Room == nil || l.options.Room() == nil
	}

	start := time.Now()
	err := l.write("append", "raft.append", func() error {
		if err := l.appendEntries(entries); err != nil || len(entries) == 0 {
			return err
		}
		return l.watermark.raise(entries[len(entries)-1].Index)
	})

	if l.options.OnAppend != nil {
		l.options.OnAppend(entries, time.Since(start))
	}
	return err
}

// errNeeded refuses a deletion that only DeleteBefore may do.
var errNeeded = errors.New("refused to delete Raft entries that the sealed segments need")

// DeleteRange is called by raft to delete entries that were never committed, or to empty the log after an install. Any
// other deletion that reaches down to the sealed point is fatal, because it would lose acknowledged entries
// (docs/internals/storage.md, rule 5).
func (l *Log) DeleteRange(from, to uint64) error {
	if index := l.replacedTo.Swap(0); index > 0 {
		return l.wipeReplaced(from, to, index)
	}
	if h, ok := l.options.Sealed(); ok && from <= h.Point.Index {
		return l.fail("delete", fmt.Errorf("%w: entries %d to %d, sealed up to %d", errNeeded, from, to, h.Point.Index))
	}

	return l.write("delete", "raft.delete", func() error {
		if err := l.watermark.lower(from - min(from, 1)); err != nil {
			return err
		}
		return l.wal.DeleteRange(from, to)
	})
}

// Set is durable when it returns: raft's vote depends on it.
func (l *Log) Set(key, value []byte) error {
	return l.write("set", "raft.set", func() error { return l.wal.Set(key, value) })
}

// SetUint64 is durable when it returns.
func (l *Log) SetUint64(key []byte, value uint64) error {
	return l.write("set", "raft.set", func() error { return l.wal.SetUint64(key, value) })
}

func (l *Log) Get(key []byte) ([]byte, error) {
	value, err := l.wal.Get(key)
	return value, l.fail("get", err)
}

func (l *Log) GetUint64(key []byte) (uint64, error) {
	value, err := l.wal.GetUint64(key)
	return value, l.fail("get", err)
}

// Close closes the log.
func (l *Log) Close() error {
	return errors.Join(l.wal.Close(), l.watermark.close())
}
