package raftlog

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft-wal/types"

	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

// The file META holds what raft-wal and raft store besides the entries: the list of log files, the term and the vote.
// raft-wal's own store keeps that in a bbolt file, whose values have no checksum: one flipped bit there is another
// vote, or a file of entries that is deleted as unknown. META is replaced as a whole:
//
//	+---------+----------------------+----------+
//	| version | JSON of metaContents | CRC-32C  |
//	| 0x01    |                      | 4 B, BE  |
//	+---------+----------------------+----------+
//
// The CRC is over everything before it. The JSON may end with blanks.
const (
	metaFile    = "META"
	metaVersion = 1
	metaExtra   = 5 // bytes around the JSON
)

// metaContents is the whole file.
type metaContents struct {
	NextSegmentID uint64
	Segments      []types.SegmentInfo
	Stable        []stableValue // by key
}

type stableValue struct {
	Key, Value []byte
}

// MetaStore implements raft-wal's MetaStore with that file. Its zero value is ready for use.
type MetaStore struct {
	readOnly bool
	writes   *PendingWrites // is told of each step; may be nil

	mu       sync.Mutex
	dir      string       // Guarded by mu. Set by Load.
	contents metaContents // Guarded by mu. The contents of the file.
	failed   error        // Guarded by mu. The first failed write; the contents are unknown after it.
}

var _ types.MetaStore = (*MetaStore)(nil)

// Load reads the file. If it is missing although there are log files, the log is damaged: raft-wal would delete every
// file that META does not list.
func (m *MetaStore) Load(dir string) (types.PersistentState, error) {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.dir = dir
	name := filepath.Join(dir, metaFile)
	text, err := os.ReadFile(name)
	switch {
	case errors.Is(err, os.ErrNotExist):
		err = m.checkNew()
	case err == nil:
		m.contents, err = parseMeta(text)
	}

	// If the last process ended before its exchange was durable, the next write would overwrite the durable META.
	if err == nil && text != nil && !m.readOnly {
		err = durable.SyncDir(dir)
	}

	if err != nil {
		return types.PersistentState{}, fmt.Errorf("%s: %w", name, err)
	}
	return types.PersistentState{NextSegmentID: m.contents.NextSegmentID, Segments: m.contents.Segments}, nil
}

// checkNew makes sure that a folder without META is empty.
func (m *MetaStore) checkNew() error {
	files, err := filepath.Glob(filepath.Join(m.dir, "*.wal"))
	if err == nil && len(files) > 0 {
		err = fmt.Errorf("%w: it is missing, and %d files of entries are there", ErrCorrupt, len(files))
	}
	return err
}

// CommitState implements types.MetaStore.
func (m *MetaStore) CommitState(s types.PersistentState) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.writeLocked(metaContents{NextSegmentID: s.NextSegmentID, Segments: s.Segments, Stable: m.contents.Stable})
}

// GetStable returns nil for a key that was never set.
func (m *MetaStore) GetStable(key []byte) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if i, ok := m.contents.find(key); ok {
		return bytes.Clone(m.contents.Stable[i].Value), nil
	}
	return nil, nil
}

// SetStable is durable when it returns; a nil value deletes.
func (m *MetaStore) SetStable(key, value []byte) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	next := m.contents
	next.Stable = slices.Clone(m.contents.Stable)
	next.set(key, value)
	return m.writeLocked(next)
}

// failure returns the first failed write, or nil.
func (m *MetaStore) failure() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.failed
}

// Close implements types.MetaStore; nothing is open.
func (m *MetaStore) Close() error { return nil }

// writeLocked replaces the file atomically. After one failure it refuses all writes, because nobody knows which version
// the disk then holds.
func (m *MetaStore) writeLocked(next metaContents) error {
	switch {
	case m.readOnly: // raft-wal changes its state while it opens a log; keep that in memory
		m.contents = next
		return nil
	case m.failed != nil:
		return fmt.Errorf("refused after an earlier failure: %w", m.failed)
	}

	text, err := next.append(nil)
	if err != nil {
		return err
	}

	name := filepath.Join(m.dir, metaFile)
	step := func(point string, do func() error) {
		if err == nil {
			start := time.Now()
			err = failpoint.Step(point, do)
			m.writes.onStepDone(time.Since(start))
		}
	}

	// Votes and trims must be stored even on a full disk. So two files take turns, and neither gives up its space.
	step("meta.write", func() error {
		if err := tryAllocate(name+".tmp", int64(len(text))); err != nil {
			return err
		}
		return overwriteMeta(name+".tmp", text)
	})
	step("meta.rename", func() error { return durable.Exchange(name+".tmp", name) })
	step("meta.syncdir", func() error { return durable.SyncDir(m.dir) })
	if err == nil {
		err = tryAllocate(name+".tmp", int64(len(text))) // it is missing after the first write
	}
	if err != nil {
		m.failed = fmt.Errorf("write %s: %w", name, err)
		return m.failed
	}

	m.contents = next
	return nil
}

// overwriteMeta writes and syncs an encoded META in place. Truncating the file would free its space, so the JSON is
// padded with blanks if the file is longer.
func overwriteMeta(name string, text []byte) error {
	f, err := safefile.OpenFile(name, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()

	info, err := f.Stat()
	if err != nil {
		return err
	}
	if padding := int(info.Size()) - len(text); padding > 0 {
		body := slices.Concat(text[:len(text)-crc32.Size], bytes.Repeat([]byte(" "), padding))
		text = binary.BigEndian.AppendUint32(body, crc32.Checksum(body, castagnoli))
	}

	if _, err := f.Write(text); err != nil {
		return err
	}
	return f.Sync()
}

// find returns the position of a key.
func (c *metaContents) find(key []byte) (int, bool) {
	return slices.BinarySearchFunc(c.Stable, key,
		func(v stableValue, key []byte) int { return bytes.Compare(v.Key, key) })
}

// set changes, adds or (nil) removes a value.
func (c *metaContents) set(key, value []byte) {
	i, ok := c.find(key)
	switch {
	case value == nil && ok:
		c.Stable = slices.Delete(c.Stable, i, i+1)
	case value == nil:
	case ok:
		c.Stable[i].Value = bytes.Clone(value)
	default:
		c.Stable = slices.Insert(c.Stable, i, stableValue{bytes.Clone(key), bytes.Clone(value)})
	}
}

// append encodes the file.
func (c *metaContents) append(dst []byte) ([]byte, error) {
	text, err := json.Marshal(c)
	if err != nil {
		return nil, err
	}
	start := len(dst)
	dst = append(append(dst, metaVersion), text...)
	return binary.BigEndian.AppendUint32(dst, crc32.Checksum(dst[start:], castagnoli)), nil
}

// parseMeta reads and checks the file.
func parseMeta(b []byte) (c metaContents, err error) {
	if len(b) < metaExtra {
		return c, fmt.Errorf("%w: it has %d bytes", ErrCorrupt, len(b))
	}

	body := b[:len(b)-4]
	if got, want := crc32.Checksum(body, castagnoli), binary.BigEndian.Uint32(b[len(body):]); got != want {
		return c, fmt.Errorf("%w: its CRC-32C is %08x, should be %08x", ErrCorrupt, got, want)
	}
	if err := format.DataFolder.Check(int(body[0])); err != nil {
		return c, err
	}
	if body[0] != metaVersion {
		return c, fmt.Errorf("%w: format version %d", ErrCorrupt, body[0])
	}

	d := json.NewDecoder(bytes.NewReader(body[1:]))
	d.DisallowUnknownFields()
	if err := d.Decode(&c); err != nil {
		return c, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return c, nil
}

// errReadOnly refuses writes to the log of a stopped node.
var errReadOnly = errors.New("the directory is open read-only")
