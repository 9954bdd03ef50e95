// Package raftlog is the raft log on disk: the entries, and the term and vote of this node. It wraps hashicorp/raft-wal
// and adds what that library lacks:
//
//   - a CRC-32C for each entry, checked on every read (checksum.go);
//   - encryption of each entry (keys.go);
//   - a watermark of the last durable entry, so that a log that lost its end is noticed (watermark.go);
//   - a file of its own for term, vote and the list of log files, instead of bbolt (meta.go);
//   - the completion of a rotation that a crash interrupted (tail.go);
//   - disk space in reserve, so that a full disk can still be trimmed (reserve.go).
//
// Every failed write is final: Options.OnFatal is called, and nothing is written after it.
//
// It does not know what entries mean, or when they may be deleted.
package raftlog
