package idempotency

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"strconv"

	"github.com/waxwing-mq/waxwing/protocol"
)

// KeyBytesMax is the longest key that a caller may choose.
const KeyBytesMax = 255

// AnyPartition stands for the partition in a digest if the caller has named none.
const AnyPartition = -1

// Hash hashes a label together with content. The label must not contain a line break, which separates the two.
func Hash(label string, content []byte) [16]byte {
	h := sha256.New()
	h.Write([]byte(label + "\n"))
	h.Write(content)
	return [16]byte(h.Sum(nil))
}

// PublishKey returns the key of a PLAIN_PUBLISH. firstLine tells the chunks of NDJSON apart, and is 1 for one record.
func PublishKey(key string, firstLine int) [16]byte {
	return Hash(strconv.Itoa(firstLine), []byte(key))
}

// ScheduleKey returns the key of a SCHEDULE.
func ScheduleKey(key string) [16]byte { return Hash("0", []byte(key)) }

// PublishDigest returns the digest of one encoded record, for the partition that the caller has named.
func PublishDigest(topic string, partition int64, record []byte) [16]byte {
	return Hash(fmt.Sprintf("%s %d", topic, partition), record)
}

// ScheduleDigest is PublishDigest for the topic and time of m. A delay counts as the caller wrote it, so a later
// repeat with the same delay still matches.
func ScheduleDigest(m *protocol.Schedule, partition int64, record []byte) [16]byte {
	return Hash(fmt.Sprintf("%q due %d %d in %d", m.Topic, m.DueMs, m.DelayMs, partition), record)
}

// KeylessHash, modulo the partitions, is where a PLAIN_PUBLISH puts records that have no key and name no partition.
func KeylessHash(key [16]byte) uint32 { return binary.BigEndian.Uint32(key[:]) }

// Memo sums up how the records of a request were spread over batches. The cluster keeps it with the key, so that a
// repeat can tell which record a remembered offset belongs to.
//
//	| lines: 16 bits | partitions: 16 bits | shape: 32 bits |
type Memo struct {
	Lines      int    // the lines of a chunk of NDJSON with an untraced digest; otherwise 0
	Partitions uint32 // how many partitions the topic had
	Shape      uint32 // a checksum of each batch's partition and count
}

// MemoOf describes batches for a topic with that many partitions.
func MemoOf(partitions uint32, batches []protocol.PlainBatch) Memo {
	var shape []byte
	for _, b := range batches {
		shape = binary.BigEndian.AppendUint32(shape, b.Partition)
		shape = binary.BigEndian.AppendUint32(shape, b.Count)
	}
	return Memo{Partitions: partitions, Shape: crc32.ChecksumIEEE(shape)}
}

// Encode returns the memo as it is on the wire.
func (m Memo) Encode() uint64 {
	return uint64(m.Lines)<<48 | uint64(m.Partitions)<<32 | uint64(m.Shape)
}

// DecodeMemo reverses Encode. Any client may have chosen the value, so it makes sure of at least one partition.
func DecodeMemo(memo uint64) Memo {
	return Memo{Lines: int(memo >> 48), Partitions: max(uint32(memo>>32)&0xffff, 1), Shape: uint32(memo)}
}
