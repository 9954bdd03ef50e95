package state

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/format"
)

// A raft entry:
//
//	+---------+------------------+   +-------------+---------+   +--
//	| version | time, unix ms    |   | length n    | command |   | ...
//	| 0x01    | 8 bytes, BE      |   | 4 bytes, BE | n bytes |   |
//	+---------+------------------+   +-------------+---------+   +--
//
// The leader stamps the time; the machine takes max(previous, stamped).

// Sizes of headers, in bytes.
const (
	EntryHeaderBytes     = 9 // before the first command
	CommandOverheadBytes = 4 // before each command
)

// Errors of Apply and Check. From Apply they mean that the log is damaged or newer than the program, so the node must
// stop.
var (
	ErrMalformed = errors.New("malformed entry")
	ErrVersion   = format.ErrNewer
)

// AppendEntryHeader starts an entry of the first version, which every cluster can apply, with the time nowMs (unix ms).
func AppendEntryHeader(dst []byte, nowMs int64) []byte {
	return appendEntryHeader(dst, format.First, nowMs)
}

// AppendEntryHeader starts an entry of the cluster's version.
func (v *View) AppendEntryHeader(dst []byte, nowMs int64) []byte {
	return appendEntryHeader(dst, v.ClusterVersion(), nowMs)
}

func appendEntryHeader(dst []byte, v format.ClusterVersion, nowMs int64) []byte {
	dst = format.Command.AppendHeader(dst, format.Command.At(v))
	return binary.BigEndian.AppendUint64(dst, uint64(nowMs))
}

// AppendCommand adds an encoded command to the entry.
func AppendCommand(dst, cmd []byte) []byte {
	dst = binary.BigEndian.AppendUint32(dst, uint32(len(cmd)))
	return append(dst, cmd...)
}

// entry iterates over the commands of an entry.
type entry struct {
	timeMs int64
	rest   []byte
}

func openEntry(b []byte) (entry, error) {
	rest, err := format.Command.CutHeader(b, ErrMalformed)
	if err != nil {
		return entry{}, err
	}
	if len(rest) < 8 {
		return entry{}, fmt.Errorf("%w: its header has %d of %d bytes", ErrMalformed, len(b), EntryHeaderBytes)
	}

	ms := binary.BigEndian.Uint64(rest)
	if ms > field.TimeMsMax {
		return entry{}, fmt.Errorf("%w: time stamp %d is out of range", ErrMalformed, ms)
	}
	return entry{int64(ms), rest[8:]}, nil
}

// next returns the next command; ok is false after the last one.
func (e *entry) next() (cmd []byte, ok bool, err error) {
	if len(e.rest) == 0 {
		return nil, false, nil
	}
	if len(e.rest) < CommandOverheadBytes {
		return nil, false, fmt.Errorf("%w: %d stray bytes after the last command", ErrMalformed, len(e.rest))
	}

	n := uint64(binary.BigEndian.Uint32(e.rest))
	rest := e.rest[CommandOverheadBytes:]
	if n > uint64(len(rest)) {
		return nil, false, fmt.Errorf("%w: a command claims %d bytes, %d are left", ErrMalformed, n, len(rest))
	}

	cmd = rest[:n:n]
	e.rest = rest[n:]
	return cmd, true, nil
}

// versionError explains the unexpected version of a command or result: it is newer, or was never written.
func versionError(got byte) error {
	return cmp.Or(format.Command.Check(int(got)), fmt.Errorf("%w: command version %d", ErrMalformed, got))
}
