package raftlog_test

import (
	"bytes"
	"runtime"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestFullLogFiles: full files of the raft log keep nothing of what was written to them in memory, and can be read all
// the time.
func TestFullLogFiles(t *testing.T) {
	suite.Need(t, suite.Check)
	const writes, entries, entryBytes = 16, 8, 128 << 10 // each write fills a file
	w, err := raftlog.OpenWAL(t.TempDir(), walFileBytes)
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()

	data := func(i uint64) []byte { return bytes.Repeat([]byte{byte(i)}, entryBytes) }
	var last atomic.Uint64
	over, read := make(chan struct{}), make(chan error)
	go func() {
		var l raft.Log
		for i := uint64(0); ; i++ {
			select {
			case <-over:
				read <- nil
				return
			default:
			}
			if end := last.Load(); end > 0 {
				if err := w.GetLog(end-i%min(end, entries), &l); err != nil {
					read <- err
					<-over
					return
				}
			}
		}
	}()

	before := inUse()
	for range writes {
		logs := make([]*raft.Log, entries)
		for i := range logs {
			index := last.Load() + uint64(i) + 1
			logs[i] = &raft.Log{Index: index, Term: 1, Data: data(index)}
		}
		if err := w.StoreLogs(logs); err != nil {
			t.Fatal(err)
		}
		last.Add(entries)
	}

	close(over)
	if err := <-read; err != nil {
		t.Errorf("read while files change: %v", err)
	}
	if grown := inUse() - before; grown > 4*entries*entryBytes {
		t.Errorf("after %d files of %d bytes the process has %d bytes more in use", writes, entries*entryBytes, grown)
	}

	for i := uint64(1); i <= last.Load(); i++ {
		var l raft.Log
		if err := w.GetLog(i, &l); err != nil || !bytes.Equal(l.Data, data(i)) {
			t.Fatalf("entry %d: %v", i, err)
		}
	}
}

// inUse is what the process holds after a collection; the second one empties pools.
func inUse() int64 {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}
