package storage

import (
	"encoding/binary"
	"fmt"
	"log/slog"
	"strings"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/options"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Key of a value, all big-endian, so that byte order is offset order:
//
//	 0              8              16
//	+--------------+--------------+
//	| partition id | base offset  |
//	+--------------+--------------+
//
// The value is one or more whole stored batches of that partition, the first at that offset. Small batches are stored
// "short": they refer to a table of publishers in the file SEALED (batch.Publishers) instead of naming their publisher.
// Badger's user byte of the value says how much space that saved.
const keyBytes = 16

// timestamp is the Badger version of all entries.
const timestamp = 1

// overshootBytes is how far a segment can exceed its size: commands that were proposed before the rotation still belong
// to it. The value log must have space for the whole segment.
const overshootBytes = 64 << 20

func key(p topic.PartitionID, base topic.Offset) []byte {
	k := make([]byte, 0, keyBytes)
	k = binary.BigEndian.AppendUint64(k, uint64(p))
	return binary.BigEndian.AppendUint64(k, uint64(base))
}

// partitionOf returns the partition in a key.
func partitionOf(k []byte) topic.PartitionID { return topic.PartitionID(binary.BigEndian.Uint64(k)) }

// baseOf returns the base offset in a key.
func baseOf(k []byte) topic.Offset {
	return topic.Offset(binary.BigEndian.Uint64(k[8:]))
}

const (
	valueThreshold = 1024    // smaller values are stored in tables instead of the value log
	memtableBytes  = 8 << 20 // size at which a memtable is written to a table
)

// segmentOptions are the measured options of docs/internals/storage.md; do not change one without
// repeating the fault tests.
func segmentOptions(dir string, size int64, log badger.Logger) badger.Options {
	o := badger.DefaultOptions(dir)
	o.SyncWrites = false
	o.DetectConflicts = false
	o.NumVersionsToKeep = 1
	o.Compression = options.None
	o.ValueThreshold = valueThreshold
	o.MemTableSize = memtableBytes
	o.NumMemtables = 2
	o.NumCompactors = 0
	o.NumLevelZeroTables = 100_000
	o.NumLevelZeroTablesStall = 200_000
	o.CompactL0OnClose = false
	o.ValueLogFileSize = size + overshootBytes
	o.ValueLogMaxEntries = 1 << 31
	o.BlockCacheSize = 0
	o.IndexCacheSize = 0
	o.MetricsEnabled = false
	o.ChecksumVerificationMode = options.OnTableRead
	o.Logger = log
	return o
}

// badgerLog is Badger's logger. It also reports everything that Badger logs as an error, because Badger does not return
// the errors of its background work.
type badgerLog struct {
	log  *slog.Logger
	note func(error)
}

func (b badgerLog) Errorf(format string, args ...any) {
	text := line(format, args)
	if isBlockedMemtable(text) {
		return // This error is caused on purpose.
	}
	if strings.Contains(text, "while munmap") && strings.Contains(text, ".mem") {
		return // After a failed flushMemtable, Badger lists the memtable twice, and deletes it twice.
	}

	b.log.Error("badger", "text", text,
		"do", "if the storage engine repeats this, check the disk, and run: waxwing storage verify")
	b.note(fmt.Errorf("badger: %s", text))
}

func (b badgerLog) Warningf(format string, args ...any) {
	b.log.Warn("badger", "text", line(format, args),
		"do", "if the storage engine repeats this, check the disk, and run: waxwing storage verify")
}
func (b badgerLog) Infof(format string, args ...any) {
	b.log.Debug("badger", "text", line(format, args))
}
func (b badgerLog) Debugf(format string, args ...any) {
	b.log.Debug("badger", "text", line(format, args))
}

func line(format string, args []any) string {
	return strings.TrimSpace(fmt.Sprintf(format, args...))
}
