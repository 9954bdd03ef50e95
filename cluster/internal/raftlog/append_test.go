package raftlog_test

import (
	"bytes"
	"log/slog"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
)

// A Log encodes its entries itself, into memory that it reuses. Earlier releases leave that to raft-wal, which must
// find every field.
func TestPlainWALReadsAppends(t *testing.T) {
	dir := t.TempDir()
	if err := raftlog.Create(dir); err != nil {
		t.Fatal(err)
	}

	l, err := raftlog.Open(raftlog.Options{Dir: dir, FileBytes: 1 << 20, Logger: slog.New(slog.DiscardHandler),
		OnFatal: func(err error) { t.Error(err) }})
	if err != nil {
		t.Fatal(err)
	}

	var written []*raft.Log
	for _, sizes := range [][]int{{300_000, 1, 70_000}, {5}, {2 << 20, 9}, {100, 100}} {
		first := len(written)
		for _, size := range sizes {
			n := len(written) + 1
			written = append(written, &raft.Log{Index: uint64(n), Term: 7, Type: raft.LogBarrier,
				Data: bytes.Repeat([]byte{byte(n)}, size), Extensions: []byte("own"), AppendedAt: time.Unix(int64(n), 0)})
		}
		if err := l.StoreLogs(written[first:]); err != nil {
			t.Fatal(err)
		}
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}

	w, err := raftlog.OpenPlainWAL(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()

	for _, entry := range written {
		got := new(raft.Log)
		err := w.GetLog(entry.Index, got)
		if err != nil || !cmp.Equal(got, raftlog.WithChecksum(entry), cmp.Comparer(bytes.Equal)) {
			t.Errorf("entry %d has changed: %v", entry.Index, err)
		}
	}
}
