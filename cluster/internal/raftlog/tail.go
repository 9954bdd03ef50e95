package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// When a log file is full, raft-wal writes its index together with the last entries, in one fsync. Only then, in the
// background, it lists the next file in META. A process that dies in between leaves a last file that is complete, while
// META lists it as open. raft-wal v0.4.1 opens that file as it is, and refuses every append from then on, after each
// start. This code finds such a file before raft-wal uses it, and completes the rotation.

// fullTailError says that the last file is full: it has an index.
type fullTailError struct {
	info       types.SegmentInfo
	last       uint64 // last entry that raft-wal has recovered; 0 if there is none
	indexStart uint64
}

func (e *fullTailError) Error() string {
	return fmt.Sprintf("the file that begins at entry %d is full, and the next one is not listed", e.info.BaseIndex)
}

// filer is raft-wal's, except that it notices a last file that is full, frees the memory of full files (segment.go),
// and reads no more than an entry (entryreader.go).
type filer struct {
	types.SegmentFiler
	dir  string
	disk *logFiles
	next *nextAppend
}

// Open implements types.SegmentFiler.
func (f filer) Open(info types.SegmentInfo) (types.SegmentReader, error) {
	// raft-wal checks the header of the file.
	checked, err := f.SegmentFiler.Open(info)
	if err != nil {
		return nil, err
	}
	if err := checked.Close(); err != nil {
		return nil, err
	}

	file, err := f.disk.OpenReader(f.dir, segment.FileName(info))
	if err != nil {
		return nil, err
	}
	return fullFileReader{file, info}, nil
}

// Create implements types.SegmentFiler.
func (f filer) Create(info types.SegmentInfo) (types.SegmentWriter, error) {
	f.next.creating.Lock()
	defer f.next.creating.Unlock()

	w, err := f.SegmentFiler.Create(info)
	if err != nil {
		return nil, err
	}

	f.next.bytesLeft.Store(int64(info.SizeLimit) - walHeaderBytes)
	return &segmentFile{files: f, info: info, file: f.disk.newest, writer: w}, nil
}

// RecoverTail implements types.SegmentFiler. It returns a *fullTailError if the last file is full.
func (f filer) RecoverTail(info types.SegmentInfo) (types.SegmentWriter, error) {
	w, err := f.SegmentFiler.RecoverTail(info)
	if err != nil {
		return nil, err
	}

	sealed, start, err := w.Sealed()
	if sealed && err == nil {
		err = &fullTailError{info, w.LastIndex(), start}
	}
	if err == nil {
		err = f.measureTail(info, w)
	}
	if err != nil {
		return nil, errors.Join(err, w.Close())
	}
	return &segmentFile{files: f, info: info, file: f.disk.newest, writer: w}, nil
}

// measureTail finds out how much room the last file has left after a start, and allocates that room.
func (f filer) measureTail(info types.SegmentInfo, w types.SegmentWriter) error {
	used := int64(walHeaderBytes)
	if last := w.LastIndex(); last > 0 {
		offset, err := w.(*segment.Writer).OffsetForFrame(last)
		if err != nil {
			return err
		}
		_, bytes, err := frameAt(f.disk.newest, int64(offset))
		if err != nil {
			return err
		}
		used = int64(offset) + frameBytes(int64(bytes)) + int64(last+1-info.BaseIndex)*walOffsetBytes
	}

	f.next.bytesLeft.Store(int64(info.SizeLimit) - used)

	// A file that was copied, or that an older release has created, may lack its space.
	return tryAllocate(f.disk.newestPath, int64(info.SizeLimit))
}

// openWAL opens raft-wal, and completes a rotation that a crash interrupted.
func openWAL(o *Options, next *nextAppend, meta *MetaStore) (*wal.WAL, error) {
	files := &logFiles{VFS: fs.New(), reserve: o.Reserve, fail: o.OnFatal}
	segments := filer{SegmentFiler: segment.NewFiler(o.Dir, files), dir: o.Dir, disk: files, next: next}
	open := func() (*wal.WAL, error) {
		return wal.Open(o.Dir, wal.WithLogger(HCLogger(o.Logger)), wal.WithMetaStore(meta),
			wal.WithSegmentSize(o.FileBytes), wal.WithSegmentFiler(segments))
	}

	w, err := open()
	if tail, ok := errors.AsType[*fullTailError](err); ok {
		o.Logger.Info("a crash interrupted the rotation of the Raft log; it is completed", "first", tail.info.BaseIndex,
			"last", tail.last)
		if err = meta.finishRotation(o.Dir, tail); err == nil {
			w, err = open()
		}
	}
	return w, err
}

// finishRotation repairs a last file that has an index, but is still open in META. Normally it lists the next file, as
// raft-wal was about to. If the last write was torn, it truncates that write instead, and the file stays open.
func (m *MetaStore) finishRotation(dir string, tail *fullTailError) error {
	name := filepath.Join(dir, segment.FileName(tail.info))
	f, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()

	entries := int(tail.last + 1 - tail.info.BaseIndex)
	if tail.last == 0 {
		entries = 0
	}

	indexed, err := indexEntries(f, tail.indexStart)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}

	// If the index lists exactly the entries that raft-wal has recovered, the last write was complete.
	if indexed == entries {
		return m.rotate(tail)
	}

	// Otherwise the index was written together with entries that were lost. They were never synced or acknowledged.
	end, err := committedEnd(f, entries)
	if err == nil {
		err = errors.Join(f.Truncate(end), f.Sync())
	}
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

// rotate changes META as raft-wal's rotation does.
func (m *MetaStore) rotate(tail *fullTailError) error {
	m.mu.Lock()
	defer m.mu.Unlock()

	next := m.contents
	next.Segments = slices.Clone(m.contents.Segments)
	old := &next.Segments[len(next.Segments)-1]
	old.SealTime = time.Now()
	old.MaxIndex = tail.last
	old.IndexStart = tail.indexStart
	next.Segments = append(next.Segments, types.SegmentInfo{ID: next.NextSegmentID, BaseIndex: tail.last + 1,
		MinIndex: tail.last + 1, SizeLimit: old.SizeLimit, Codec: old.Codec, CreateTime: time.Now()})
	next.NextSegmentID++
	return m.writeLocked(next)
}

// A file of raft-wal is a header followed by frames, each padded to 8 bytes:
//
//	+------+----------+-------------------+---------+
//	| type | reserved | length, LE        | payload |
//	| 1 B  | 3 B      | 4 B; of a commit: |         |
//	|      |          | its CRC, no       |         |
//	|      |          | payload           |         |
//	+------+----------+-------------------+---------+
const (
	walHeaderBytes = 32
	walFrameBytes  = 8
	walOffsetBytes = 4 // of an entry, in the index
)

// frameBytes returns the size of a frame with its header and padding.
func frameBytes(payload int64) int64 {
	return walFrameBytes + (payload+walFrameBytes-1)/walFrameBytes*walFrameBytes
}

// indexEntries is the number of entries in the index whose payload begins at start.
func indexEntries(f io.ReaderAt, start uint64) (int, error) {
	kind, bytes, err := frameAt(f, int64(start)-walFrameBytes)
	if err == nil && kind != segment.FrameIndex {
		err = fmt.Errorf("%w: no index at %d", ErrCorrupt, start)
	}
	return int(bytes) / walOffsetBytes, err
}

// committedEnd is the end of the commit frame after a number of entries.
func committedEnd(f io.ReaderAt, entries int) (int64, error) {
	if entries == 0 {
		return 0, nil
	}

	for at := int64(walHeaderBytes); ; {
		kind, bytes, err := frameAt(f, at)
		switch {
		case err != nil:
			return 0, err
		case kind == segment.FrameEntry:
			entries--
			at += frameBytes(int64(bytes))
		case kind == segment.FrameCommit && entries == 0:
			return at + walFrameBytes, nil
		case kind == segment.FrameCommit:
			at += walFrameBytes
		default:
			return 0, fmt.Errorf("%w: a frame of type %d at %d", ErrCorrupt, kind, at)
		}
	}
}

// frameAt reads the header of a frame; bytes is the length of its payload.
func frameAt(f io.ReaderAt, at int64) (kind uint8, bytes uint32, err error) {
	var header [walFrameBytes]byte
	if n, err := f.ReadAt(header[:], at); n < len(header) {
		return 0, 0, err
	}
	return header[0], binary.LittleEndian.Uint32(header[4:]), nil
}
