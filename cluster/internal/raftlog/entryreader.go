package raftlog

import (
	"encoding/binary"
	"fmt"
	"io"

	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// raft-wal reads 64 KiB for every entry. A service that publishes one record at a time makes entries of a few hundred
// bytes, so a start would read the log hundreds of times over. The code here reads only the entry. tail.go shows the
// format of a frame.

// readEntry returns the payload of the entry whose frame begins at an offset.
func readEntry(file io.ReaderAt, offset uint32) (*types.PooledBuffer, error) {
	kind, bytes, err := frameAt(file, int64(offset))
	if err != nil {
		return nil, err
	}
	if kind != segment.FrameEntry || bytes > segment.MaxEntrySize {
		return nil, fmt.Errorf("%w: a frame of type %d and %d bytes at %d", types.ErrCorrupt, kind, bytes, offset)
	}

	payload := make([]byte, bytes)
	if n, err := file.ReadAt(payload, int64(offset)+walFrameBytes); n < len(payload) {
		return nil, err
	}
	return &types.PooledBuffer{Bs: payload}, nil
}

// fullFileReader reads a file that is full. Such a file ends with an index, which has the offset of each entry.
type fullFileReader struct {
	types.ReadableFile
	info types.SegmentInfo
}

// GetLog implements types.SegmentReader.
func (r fullFileReader) GetLog(index uint64) (*types.PooledBuffer, error) {
	if index < r.info.MinIndex || index > r.info.MaxIndex {
		return nil, types.ErrNotFound
	}

	var offset [walOffsetBytes]byte
	at := r.info.IndexStart + (index-r.info.BaseIndex)*walOffsetBytes
	if n, err := r.ReadAt(offset[:], int64(at)); n < len(offset) {
		return nil, fmt.Errorf("read the index: %w", err)
	}

	return readEntry(r, binary.LittleEndian.Uint32(offset[:]))
}
