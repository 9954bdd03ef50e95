package raftlog_test

import (
	"bytes"
	"fmt"
	"os"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
)

// bytesRead returns how much this process has read from files and sockets.
func bytesRead(t *testing.T) (count int) {
	counters, err := os.ReadFile("/proc/self/io")
	if err != nil {
		t.Skipf("the kernel does not count reads: %v", err)
	}
	if _, err := fmt.Sscanf(string(counters), "rchar: %d", &count); err != nil {
		t.Fatal(err)
	}
	return count
}

func TestReadingSmallEntriesReadsLittleMore(t *testing.T) {
	const entries, entryBytes, inAWrite = 10_000, 256, 1000
	data := func(index uint64) []byte { return bytes.Repeat([]byte{byte(index)}, entryBytes) }

	dir := t.TempDir()
	w, err := raftlog.OpenWAL(dir, 1<<20)
	if err != nil {
		t.Fatal(err)
	}

	var logs []*raft.Log
	for index := uint64(1); index <= entries; index++ {
		logs = append(logs, &raft.Log{Index: index, Term: 1, Data: data(index)})
		if len(logs) == inAWrite {
			if err := w.StoreLogs(logs); err != nil {
				t.Fatal(err)
			}
			logs = nil
		}
	}

	// The entries are in two full files and in the open one.
	for _, when := range []string{"after writing", "after a restart"} {
		before := bytesRead(t)
		for index := uint64(1); index <= entries; index++ {
			var l raft.Log
			if err := w.GetLog(index, &l); err != nil || !bytes.Equal(l.Data, data(index)) {
				t.Fatalf("%s: entry %d is %x, %v", when, index, l.Data, err)
			}
		}
		if got := bytesRead(t) - before; got > 2*entries*entryBytes {
			t.Errorf("%s: %d bytes were read for entries of %d bytes", when, got, entries*entryBytes)
		}

		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		if w, err = raftlog.OpenWAL(dir, 1<<20); err != nil {
			t.Fatal(err)
		}
	}

	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
}
