package cluster_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/clustertest"
	"github.com/waxwing-mq/waxwing/test/harness/golden"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestNewerFormatsAreRefused: a folder in which one thing is of a newer format is refused with a text that says so, and
// nothing in it is changed.
//
// Catalogue: U-02.
func TestNewerFormatsAreRefused(t *testing.T) {
	suite.StartsNode(t)
	suite.Need(t, suite.Full)
	for name, c := range map[string]struct {
		change  func(t *testing.T, dir string)
		why     string
		written bool // it is found when the log is replayed: raft has begun a term by then
	}{
		"node.json": {func(t *testing.T, dir string) {
			edit(t, filepath.Join(dir, "node.json"), func(b []byte) []byte {
				return bytes.Replace(b, fmt.Appendf(nil, `"version":%d`, format.Latest), []byte(`"version":9`), 1)
			})
		}, "node.json: " + unknown(format.DataFolder), false},
		"raft/START": {func(t *testing.T, dir string) {
			edit(t, filepath.Join(dir, "raft", "START"), func(b []byte) []byte { return append([]byte("9"), b[1:]...) })
		}, "START: " + unknown(format.DataFolder), false},
		"SEALED of the newest segment": {func(t *testing.T, dir string) {
			edit(t, slices.Max(sealedFiles(t, dir)), newer)
		}, unknown(format.Segment), false},
		"SEALED of a merged segment": {func(t *testing.T, dir string) {
			edit(t, sealedFiles(t, dir)[0], newer)
		}, unknown(format.Segment), false},
		"MANIFEST": {func(t *testing.T, dir string) {
			edit(t, filepath.Join(dir, "storage", "MANIFEST"), newer)
		}, unknown(format.Manifest), false},
		"raft/META": {func(t *testing.T, dir string) {
			edit(t, filepath.Join(dir, "raft", "META"), newer)
		}, unknown(format.DataFolder), false},
		"raft/MARK": {func(t *testing.T, dir string) {
			edit(t, filepath.Join(dir, "raft", "MARK"), newer)
		}, unknown(format.DataFolder), false},
		"an entry of the raft log": {func(t *testing.T, dir string) { newerEntry(t, dir, false) },
			"format version 2, this program knows 1", false},
		"commands of an entry": {func(t *testing.T, dir string) { newerEntry(t, dir, true) },
			unknown(format.Command), true},
		"the checkpoint": {newerCheckpoint, unknown(format.Checkpoint), false},
	} {
		t.Run(name, func(t *testing.T) {
			dir := golden.Unpack(t, filepath.Join(golden.Set(t, format.Latest), "alone.tar.gz"))
			c.change(t, dir)
			before := filesOf(t, dir)
			ctx, cancel := context.WithTimeout(t.Context(), clustertest.Patience)
			defer cancel()

			failed := make(chan error, 1)
			n, err := clustertest.OpenWith(ctx, dir, func(err error) {
				select {
				case failed <- err:
				default:
				}
				cancel()
			}, smallSegment)
			if err == nil {
				err = n.Stop()
			}

			select {
			case first := <-failed:
				err = errors.Join(first, err)
			default:
			}

			if err == nil || !strings.Contains(err.Error(), c.why) {
				t.Errorf("start: %v\nwant %q", err, c.why)
			}
			if c.written {
				return
			}

			after := filesOf(t, dir)
			for file, sum := range before {
				if after[file] != sum {
					t.Errorf("%s was changed", file)
				}
			}
		})
	}
}

// unknown is the text about version 9 of a format.
func unknown(f format.Format) string {
	return fmt.Sprintf("%s format version 9, this program knows %d: a newer waxwing wrote it", f.Name, f.Newest())
}

// newer raises the version in a file that starts with a version byte and ends with a CRC-32C.
func newer(b []byte) []byte {
	b[0] = 9
	b = b[:len(b)-4]
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)))
}

func edit(t *testing.T, name string, change func([]byte) []byte) {
	t.Helper()
	b, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(name, change(b), 0o600); err != nil {
		t.Fatal(err)
	}
}

func sealedFiles(t *testing.T, dir string) []string {
	t.Helper()
	list, err := filepath.Glob(filepath.Join(dir, "storage", "segments", "*", "SEALED"))
	if err != nil || len(list) < 3 {
		t.Fatalf("%v, %v", list, err)
	}
	return list
}

// newerEntry makes the last command entry one that a newer program wrote: its checksum format, or the commands in it.
func newerEntry(t *testing.T, dir string, inside bool) {
	t.Helper()
	editLog(t, dir, func(w *wal.WAL) error {
		last, err := w.LastIndex()
		if err != nil {
			return err
		}

		var l raft.Log
		if err := w.GetLog(last, &l); err != nil {
			return err
		}
		if l.Type != raft.LogCommand {
			return fmt.Errorf("the last entry is %v, not a command", l.Type)
		}

		l.Data, l.Extensions = bytes.Clone(l.Data), bytes.Clone(l.Extensions)
		if inside {
			l.Data[0] = 9
			l.Extensions = nil
			l = *raftlog.WithChecksum(&l)
		} else {
			l.Extensions[0]++
		}
		return errors.Join(w.DeleteRange(last, last), w.StoreLog(&l))
	})
}

// newerCheckpoint seals another segment, whose checkpoint a newer program made.
func newerCheckpoint(t *testing.T, dir string) {
	t.Helper()
	log, err := storage.Open(storage.Options{Dir: filepath.Join(dir, "storage"), SegmentBytes: smallSegment})
	if err != nil {
		t.Fatal(err)
	}

	h, _ := log.Head()
	var chunks [][]byte
	for chunk, err := range log.Checkpoint() {
		if err != nil {
			t.Fatal(err)
		}
		chunks = append(chunks, bytes.Clone(chunk))
	}

	chunks[0][0] = 9
	h.Point.Index++ // an entry that the raft log has
	if err := log.Rotate(storage.Rotation{Number: h.Number + 1, Point: h.Point,
		Checkpoint: slices.Values(chunks)}); err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- log.Run(ctx) }()
	err = log.WaitSealed(t.Context(), h.Number+1)
	cancel()
	if err := errors.Join(err, <-done, log.Close()); err != nil {
		t.Fatal(err)
	}
}

// filesOf sums every file that a start may not change when it refuses; an unsealed segment may go at any time.
func filesOf(t *testing.T, dir string) map[string]uint32 {
	t.Helper()
	sums := map[string]uint32{}
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}

		folder := filepath.Dir(path)
		if filepath.Base(filepath.Dir(folder)) == "segments" {
			if _, err := os.Stat(filepath.Join(folder, "SEALED")); err != nil {
				return nil
			}
		}

		// START counts every attempt
		if base := filepath.Base(path); base == "LOCK" || base == "RESERVE" || base == "START" {
			return nil
		}

		b, err := os.ReadFile(path)
		sums[path] = crc32.ChecksumIEEE(b)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return sums
}

// must returns a value, or panics.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
