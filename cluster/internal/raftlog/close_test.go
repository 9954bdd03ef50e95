package raftlog_test

import (
	"errors"
	"log/slog"
	"runtime"
	"slices"
	"sync"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestDeleteBeforeDuringClose: storage trims the log after each seal, also while the replica closes it. raft-wal alone
// would panic or hang.
func TestDeleteBeforeDuringClose(t *testing.T) {
	for round := range suite.Pick(20, 200, 2000) {
		l := openNew(t)

		// raft-wal begins its next file in the background
		err := l.StoreLogs([]*raft.Log{{Index: 1, Term: 1}, {Index: 2, Term: 1, Data: make([]byte, 70<<10)}})
		started, ended := make(chan struct{}), make(chan struct{})
		go func() {
			defer close(ended)
			for close(started); l.DeleteBefore(uint64(1+round%2)) == nil; {
				runtime.Gosched()
			}
		}()

		<-started
		if err := errors.Join(err, l.Close()); err != nil {
			t.Fatal(err)
		}
		<-ended
	}
}

// TestReadsDuringClose: some goroutines of raft outlive its shutdown, and read the log while it is closed.
func TestReadsDuringClose(t *testing.T) {
	suite.Need(t, suite.Check)
	for range suite.Pick(15, 50, 500) {
		l := openNew(t)
		err := l.StoreLog(&raft.Log{Index: 1, Term: 1})
		var started, ended sync.WaitGroup
		for _, read := range slices.Repeat([]func() error{
			func() error { _, err := l.FirstIndex(); return err },
			func() error { _, err := l.LastIndex(); return err },
			func() error { return l.GetLog(1, new(raft.Log)) },
			func() error { _, err := l.GetUint64([]byte("CurrentTerm")); return err },
		}, 2) {
			started.Add(1)
			ended.Go(func() {
				started.Done()
				for read() == nil { // without a pause, so that the scheduler interrupts it in the middle of a read
				}
			})
		}

		started.Wait()
		if err := errors.Join(err, l.Close()); err != nil {
			t.Fatal(err)
		}
		ended.Wait()
	}
}

// TestDeleteBeforeDuringInstall: the segments of an install end after the log. A trim must not empty the log then: raft
// would not wipe it, and the next start would miss the entries of the mark.
func TestDeleteBeforeDuringInstall(t *testing.T) {
	l := openNew(t)
	err := errors.Join(l.StoreLogs([]*raft.Log{{Index: 1, Term: 1}, {Index: 2, Term: 1}}), l.DeleteBefore(9))
	if err = errors.Join(err, l.Check(), l.Close()); err != nil {
		t.Error(err)
	}
}

// TestInstallOverAnotherTerm is hashicorp/raft#697: raft keeps the term of its last entry after an install that ends at
// the same index. It then refuses the next entries, and gets the same install for ever.
func TestInstallOverAnotherTerm(t *testing.T) {
	suite.Need(t, suite.Check)
	for term, restarts := range map[uint64]bool{1: false, 2: true} {
		dir, ended := t.TempDir(), false
		head := storage.Head{Point: storage.LogPosition{Index: 2, Term: term}, Installed: true}
		err := raftlog.Create(dir)
		l, failed := raftlog.Open(raftlog.Options{Dir: dir, FileBytes: 64 << 10, Logger: slog.New(slog.DiscardHandler),
			Sealed: func() (storage.Head, bool) { return head, true }, OnFatal: func(error) { ended = true }})
		if err := errors.Join(err, failed, l.StoreLogs([]*raft.Log{{Index: 1, Term: 1}, {Index: 2, Term: 1}})); err != nil {
			t.Fatal(err)
		}

		l.AllowWipe(2)
		err = errors.Join(l.DeleteRange(1, 2), l.Close())
		if ended != restarts {
			t.Errorf("an install of term %d over term 1: %v; want a restart: %v", term, err, restarts)
		}
	}
}

// TestEndsFile: an entry can end its file, also in the middle of an append, so that all up to it can be deleted.
func TestEndsFile(t *testing.T) {
	l := openNew(t)
	err := l.StoreLogs([]*raft.Log{{Index: 1, Term: 1}, {Index: 2, Term: 1, Extensions: []byte(raftlog.EndsFile)},
		{Index: 3, Term: 1}, {Index: 4, Term: 1}})
	if first := l.FirstWithin(1); err != nil || first != 3 {
		t.Errorf("the last file begins at entry %d, want 3: %v", first, err)
	}
	if err := l.Close(); err != nil {
		t.Error(err)
	}
}

func openNew(t *testing.T) *raftlog.Log {
	dir := t.TempDir()
	if err := raftlog.Create(dir); err != nil {
		t.Fatal(err)
	}
	l, err := raftlog.Open(raftlog.Options{Dir: dir, FileBytes: 64 << 10, Logger: slog.New(slog.DiscardHandler),
		Sealed:  func() (storage.Head, bool) { return storage.Head{}, false },
		OnFatal: func(err error) { t.Errorf("fail-stop: %v", err) }})
	if err != nil {
		t.Fatal(err)
	}
	return l
}
