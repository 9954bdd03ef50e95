package raftlog

import (
	"io"
	"reflect"
	"sync"
	"time"

	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// segmentFile is one file of the log. raft-wal keeps reading a full file through its writer, which holds a buffer as
// large as its largest write: megabytes for each of dozens of files. Here a reader replaces the writer when the file is
// full.
type segmentFile struct {
	files filer
	info  types.SegmentInfo
	file  io.ReaderAt // the writer's, which closes it

	// raft-wal calls Append, Sealed and ForceSeal one at a time, but GetLog and LastIndex at any time.
	mu     sync.RWMutex        // held during reads on purpose: the writer's file is closed when nobody reads it
	writer types.SegmentWriter // Guarded by mu. Changed by Append and ForceSeal.
}

// Append implements types.SegmentWriter.
func (f *segmentFile) Append(entries []types.LogEntry) error {
	if w, ok := f.writer.(*segment.Writer); ok && f.files.next.endsFile {
		// raft-wal cannot be asked to end a file. ForceSeal would write the index separately from the entries, and a start
		// could not tell whether it is torn. So the writer's private size limit is set to 0, which makes this append fill the
		// file.
		info := reflect.ValueOf(w).Elem().FieldByName("info").Addr().UnsafePointer()
		(*types.SegmentInfo)(info).SizeLimit = 0
	}

	if f.files.next.entries != nil {
		entries = f.files.next.entries
	}

	if err := f.writer.Append(entries); err != nil {
		return err
	}
	if full, start, err := f.writer.Sealed(); full && err == nil {
		f.release(start)
	}

	bytes := int64(walFrameBytes) // the commit frame
	for _, entry := range entries {
		bytes += frameBytes(int64(len(entry.Data))) + walOffsetBytes
	}
	f.files.next.bytesLeft.Add(-bytes)
	return nil
}

// ForceSeal implements types.SegmentWriter.
func (f *segmentFile) ForceSeal() (uint64, error) {
	start, err := f.writer.ForceSeal()
	if err == nil {
		f.release(start)
	}
	return start, err
}

// release replaces the writer by a reader. If the reader cannot be opened the writer stays, which can read too.
func (f *segmentFile) release(indexStart uint64) {
	last := f.writer.LastIndex()
	if _, done := f.writer.(*fullSegmentFile); done || last == 0 {
		return
	}

	info := f.info
	info.SealTime = time.Now()
	info.MaxIndex = last
	info.IndexStart = indexStart
	r, err := f.files.Open(info)
	if err != nil {
		return
	}

	f.mu.Lock()
	w := f.writer
	f.writer = &fullSegmentFile{r, last, indexStart}
	f.mu.Unlock()
	_ = w.Close() // everything in it is synced
}

// Sealed implements types.SegmentWriter.
func (f *segmentFile) Sealed() (bool, uint64, error) { return f.writer.Sealed() }

// GetLog implements types.SegmentReader.
func (f *segmentFile) GetLog(index uint64) (*types.PooledBuffer, error) {
	f.mu.RLock()
	defer f.mu.RUnlock()

	w, isOpen := f.writer.(*segment.Writer)
	if !isOpen {
		return f.writer.GetLog(index)
	}

	offset, err := w.OffsetForFrame(index)
	if err != nil {
		return nil, err
	}
	return readEntry(f.file, offset)
}

// LastIndex implements types.SegmentWriter.
func (f *segmentFile) LastIndex() uint64 {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.writer.LastIndex()
}

// Close implements io.Closer.
func (f *segmentFile) Close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.writer.Close()
}

// fullSegmentFile behaves like the writer of a full file.
type fullSegmentFile struct {
	types.SegmentReader
	last, indexStart uint64
}

func (f *fullSegmentFile) Append([]types.LogEntry) error { return types.ErrSealed }
func (f *fullSegmentFile) Sealed() (bool, uint64, error) { return true, f.indexStart, nil }
func (f *fullSegmentFile) ForceSeal() (uint64, error)    { return f.indexStart, nil }
func (f *fullSegmentFile) LastIndex() uint64             { return f.last }
