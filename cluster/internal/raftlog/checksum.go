package raftlog

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/hashicorp/raft"
)

// raft-wal does not check entries when it reads them: a flipped bit comes back as data, without an error. So each entry
// carries a checksum at the beginning of its Extensions, a field that raft leaves to its users and raft-wal stores.
// Integers are big-endian:
//
//	 0         1         5
//	+---------+---------+------------------------+
//	| version | crc u32 | extensions of the entry |
//	| 0x01    |         |                         |
//	+---------+---------+------------------------+
//
// crc is the CRC-32C of index and term (8 bytes each), type (1), the entry's own extensions and its data. The data is
// not copied.
const (
	checksumVersion = 1
	checksumBytes   = 5
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// WithChecksum returns an entry as it is written to disk. It shares the data of l.
func WithChecksum(l *raft.Log) *raft.Log {
	out := *l
	out.Extensions = make([]byte, checksumBytes, checksumBytes+len(l.Extensions))
	out.Extensions[0] = checksumVersion
	binary.BigEndian.PutUint32(out.Extensions[1:], checksum(l))
	out.Extensions = append(out.Extensions, l.Extensions...)
	return &out
}

// verify checks an entry that was read, and removes the checksum from its extensions.
func verify(l *raft.Log) error {
	head := l.Extensions
	switch {
	case len(head) < checksumBytes:
		return fmt.Errorf("%w: entry %d has no checksum", ErrCorrupt, l.Index)
	case head[0] != checksumVersion:
		return fmt.Errorf("entry %d has format version %d, this program knows %d: a newer program wrote it, or %w",
			l.Index, head[0], checksumVersion, ErrCorrupt)
	}

	l.Extensions = head[checksumBytes:]
	if len(l.Extensions) == 0 {
		l.Extensions = nil
	}
	if got, want := checksum(l), binary.BigEndian.Uint32(head[1:]); got != want {
		return fmt.Errorf("%w: CRC-32C of entry %d is %08x, should be %08x", ErrCorrupt, l.Index, got, want)
	}
	return nil
}

// checksum covers everything that matters in an entry.
func checksum(l *raft.Log) uint32 {
	var head [17]byte
	binary.BigEndian.PutUint64(head[0:], l.Index)
	binary.BigEndian.PutUint64(head[8:], l.Term)
	head[16] = byte(l.Type)
	crc := crc32.Checksum(head[:], castagnoli)
	crc = crc32.Update(crc, castagnoli, l.Extensions)
	return crc32.Update(crc, castagnoli, l.Data)
}
