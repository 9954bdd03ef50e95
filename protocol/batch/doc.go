// Package batch defines the format of records. It is the same in the protocol, in raft entries and on disk.
//
// A client sends 1 to 65,535 records of one partition as one blob, which contains the records one after another. The
// broker validates the blob once (Scan) and then puts a header in front of it (Append). This stored batch is written to
// disk and sent to consumers (Parse, Records). Records are never encoded again.
//
// A client may compress the blob (Compressor). It is stored and delivered as it came, and readers call Unpack. The
// blob of a Kafka producer may keep Kafka's encoding (KafkaRecords), which Unpack converts.
//
// One record is a msgpack array. Only a record with an event time has the fifth element:
//
//	[key: bin|nil, headers: [name: str, value: bin|nil, ...]|nil, body: bin|nil, ttl_ms: uint|nil, event_ms: int]
//
// A stored batch, all integers big-endian:
//
//	 0      1          5          9
//	+------+----------+----------+-----------------------+-----------------+
//	| 0x01 | len u32  | crc u32  | header: msgpack array | records (blob)  |
//	+------+----------+----------+-----------------------+-----------------+
//	len counts the whole batch; crc is CRC-32C (Castagnoli) of all bytes but its own four.
//
//	header = [flags, partition id, base offset, count, append time (unix ms), minimum ttl ms,
//	          publisher, SHA-256 of its key, policy version, producer id, epoch, base sequence, origin|nil]
//	origin = [topic, partition, offset, time (unix ms), publisher, SHA-256 of its key, reason, count]
//
// Record i of a batch has offset base + i; its time to live counts from the append time. With the flag HasEventTime,
// the header has one more field: the largest event time.
//
// In segments and DELIVER frames, small batches are short: they share publisher, key hash, policy version and producer
// id (Shortener, Publishers). Readers restore them, so all other code sees full batches.
//
// Compaction removes records but no offsets (Remover). The header then has one more field, which lists the removed
// offsets (Runs). A plain blob lacks these records; a compressed one still has them, and Batch.Unpack leaves them out.
//
// This package is not part of the stable API, and may change in any release, except for the types and constants
// that client and waxwingtest expose.
package batch
