package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
)

// Space has the free and total space of the disk, and the free space below which publishes are refused (Guard).
type Space struct {
	Free, Total, Guard uint64 // bytes
}

// Full reports whether publishes should be refused. Everything else continues.
func (s Space) Full() bool { return s.Free < s.Guard }

// Short reports whether the disk is close to its guard. Whatever can be freed should then be freed at once.
func (s Space) Short() bool { return s.Free < s.shortBelow() }

// Room returns the bytes that can be written before the disk is Short.
func (s Space) Room() uint64 { return s.Free - min(s.shortBelow(), s.Free) }

func (s Space) shortBelow() uint64 { return s.Guard + s.Guard/2 }

// Reserve subtracts bytes that will be written soon from the free space.
func (s *Space) Reserve(bytes uint64) { s.Free -= min(bytes, s.Free) }

// DiskFactor is how many times a published byte is written: to the raft log and to a segment.
const DiskFactor = 2

// Rules of the guard.
const (
	spaceEvery    = 250 * time.Millisecond
	guardPercent  = 10
	guardSegments = 3
	guardSpare    = 16 << 20 // for file system overhead and entries in flight
	emptySpare    = 8 << 20  // for the small files of an empty log
)

// By default a segment takes about 1/segmentsPerDisk of the disk, but not less than segmentBytesSmall.
const (
	segmentsPerDisk   = 64
	segmentBytesSmall = 4 << 20
)

// segmentBytesFor returns the default size of segments for a disk of total bytes. If a guard is configured (not 0), the
// segments are also small enough to work with that guard.
func segmentBytesFor(total, guard uint64) int64 {
	size := int64(SegmentBytesDefault)
	for ; size > segmentBytesSmall; size /= 2 {
		// Allow an eighth more, because a file system reports less than the nominal size of its disk.
		fitsDisk := uint64(size) <= total/segmentsPerDisk*9/8
		fitsGuard := guard == 0 || GuardMin(size) <= guard && guard+workingBytes(size) <= total
		if fitsDisk && fitsGuard {
			break
		}
	}
	return size
}

// SegmentBytes returns Options.SegmentBytes, or its default for this disk.
func (l *Log) SegmentBytes() int64 { return l.options.SegmentBytes }

// While little is retained, segments of the default size end early: at 1/retainedSegments of the retained bytes, but
// not below SegmentBytesEarly. Otherwise the passingSegments would take many times the space of the retained records.
// This begins only once records have been deleted, because small segments cost time.
const (
	SegmentBytesEarly = 64 << 20
	retainedSegments  = 16
)

// EndsEarly reports whether an active segment of the given size should be rotated although it is not full.
func (l *Log) EndsEarly(bytes int64) bool {
	left := retainedSegments * bytes
	list := l.set.segments()
	deletes := list[0].First > 1 // whether the log shows any sign of deleted records
	for _, s := range list {
		u := l.index.usage(s)
		left -= int64(u.Live)
		if left < 0 {
			return false
		}
		deletes = deletes || u.Live < u.Bytes || s.Generation > 0
	}

	return deletes && l.adapts && bytes >= SegmentBytesEarly
}

// LogFileBytes returns the size of the files of the raft log for a given size of segments. The guard depends on it.
func LogFileBytes(segmentBytes int64) int64 { return min(max(segmentBytes/4, 4<<20), 64<<20) }

// GuardMin returns the minimum guard: space for the next two files of the raft log, and for opening the next segment.
func GuardMin(segmentBytes int64) uint64 {
	return uint64(2*LogFileBytes(segmentBytes)) + openBytes(segmentBytes, ballastBytes) + openSpareBytes + guardSpare
}

// ErrDiskTooSmall means that publishes would be refused even if no record was retained.
var ErrDiskTooSmall = errors.New("the disk is too small")

// passingSegments is the disk space, in segments, of records that cannot be deleted yet even if nothing is retained:
// the active segment, the two newest sealed ones, and the raft log of the active and the newest sealed one.
const passingSegments = 5

// workingBytes returns the space of a log in use that retains nothing: the records that pass through it, a file of the
// raft log and its reserve, and what the active segment and the next one reserve.
func workingBytes(segmentBytes int64) uint64 {
	return uint64(passingSegments*segmentBytes+2*LogFileBytes(segmentBytes)) + 2*openBytes(segmentBytes, ballastBytes) +
		emptySpare
}

// checkSize returns an error that wraps ErrDiskTooSmall, with the setting to change, if the disk of dir cannot hold the
// guard and a log in use.
func (s Space) checkSize(dir string, segmentBytes int64) error {
	working := workingBytes(segmentBytes)
	if s.Total >= s.Guard+working {
		return nil
	}

	advice := fmt.Sprintf("use a disk of at least %d MiB", (s.Guard+working)>>20+1)
	switch {
	case s.Total >= GuardMin(segmentBytes)+working && s.Guard > guardFor(s.Total, segmentBytes):
		advice += fmt.Sprintf(", or set storage.guard_bytes to %d or less", s.Total-working)
	case segmentBytes > segmentBytesSmall:
		advice += ", or leave storage.segment_bytes to its default"
	}

	return fmt.Errorf("%w: the disk of %s has %d MiB, but %d MiB must stay free (storage.guard_bytes), and the log "+
		"needs %d MiB to work: %s", ErrDiskTooSmall, dir, s.Total>>20, s.Guard>>20, working>>20, advice)
}

// guardFor returns the default guard.
func guardFor(total uint64, segmentBytes int64) uint64 {
	return max(total/100*guardPercent, uint64(guardSegments*segmentBytes), GuardMin(segmentBytes))
}

// space watches the free space.
type space struct {
	mu    sync.Mutex // held during a measurement
	now   atomic.Pointer[Space]
	taken atomic.Int64 // bytes appended since the last measurement

	writing, merging atomic.Pointer[error] // the shortage that stalls the writer and the compactor, or nil
}

// Space returns the last measurement of the disk, minus the space for batches that were appended since or are not
// written to Badger yet. While Run is running, the measurement is at most 250 ms old.
func (l *Log) Space() Space {
	s := *l.disk.now.Load()
	s.Reserve(uint64(DiskFactor*l.disk.taken.Load() + l.queue.size()))
	return s
}

// measureSpace measures the free space.
func (l *Log) measureSpace() error {
	l.disk.mu.Lock()
	defer l.disk.mu.Unlock()

	taken := l.disk.taken.Load()
	free, total, err := diskSpace(l.options.Dir)
	if err != nil {
		return err
	}

	l.disk.now.Store(&Space{free, total, cmp.Or(l.options.GuardBytes, guardFor(total, l.options.SegmentBytes))})
	l.disk.taken.Add(-taken) // bytes appended before the measurement are included in it, or are in the queue
	return nil
}

// Measure measures the free space now, so that Space includes space that was just freed. It ignores errors, because Run
// measures regularly and logs them.
func (l *Log) Measure() { _ = l.measureSpace() }

// Stuck returns the shortage, usually of disk space, that stalls writing or merging, or nil.
func (l *Log) Stuck() error {
	if err := cmp.Or(l.disk.writing.Load(), l.disk.merging.Load()); err != nil {
		return *err
	}
	return nil
}

// Blocked returns the error of Stuck if the queue is full as well, so that Append waits for disk space. Otherwise it
// returns nil.
func (l *Log) Blocked() error {
	if l.queue.size() < l.options.QueueBytes || l.disk.writing.Load() == nil {
		return nil
	}
	return l.Stuck()
}

// Unblock lets Append and Rotate exceed Options.QueueBytes instead of waiting for disk space. Call it when the owner
// begins to stop.
func (l *Log) Unblock() {
	l.queue.mu.Lock()
	defer l.queue.mu.Unlock()
	l.queue.unblocked = true
	l.queue.room.Broadcast()
}

// Freeing reports whether space is about to be freed: a segment is being sealed, merged or deleted.
func (l *Log) Freeing() bool {
	if l.Stuck() != nil {
		return false
	}

	if !l.compactor.mu.TryLock() {
		return true // a pass of the compactor is running
	}
	defer l.compactor.mu.Unlock()

	r := l.replica()
	return r.Sealing() || r.NextMerge() != nil || len(r.Obsolete(false)) > 0
}

// RoomForEntries returns an error that wraps ENOSPC if raft entries of this size, and the segments for them, would take
// the space that sealing needs. Without it the raft log could never be trimmed again.
func (l *Log) RoomForEntries(bytes uint64) error {
	need := DiskFactor*bytes + GuardMin(l.options.SegmentBytes) - guardSpare

	// Far from the limit, the last measurement is good enough, and saves a system call.
	if l.Space().Free >= need+2*l.Space().Guard {
		return nil
	}
	return RoomFor(l.options.Dir, need+uint64(l.queue.size()))
}

// spaceLoop measures the free space regularly until ctx ends.
func (l *Log) spaceLoop(ctx context.Context) {
	for range tick.Aligned(ctx, spaceEvery) {
		if err := l.measureSpace(); err != nil {
			l.options.Logger.Error("the free disk space could not be measured; retrying; if this repeats, check that the "+
				"data directory is mounted and readable", "error", err)
		}
	}
}

// RoomFor returns an error that wraps ENOSPC if fewer than the given number of bytes are free on the disk of dir.
func RoomFor(dir string, bytes uint64) error {
	free, _, err := diskSpace(dir)
	if err == nil && free < bytes {
		err = fmt.Errorf("%w: %d MiB are free, %d MiB are needed", syscall.ENOSPC, free>>20, bytes>>20)
	}
	return err
}
