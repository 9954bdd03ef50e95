package cluster_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/clustertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestStartSaysHowMuch: the log says how much a start replayed, from where, and how long that took.
func TestStartSaysHowMuch(t *testing.T) {
	suite.StartsNode(t)
	suite.Need(t, suite.Check)
	dir, _, h := sealedNode(t)
	var words logBuffer
	log, err := storage.Open(storage.Options{Dir: filepath.Join(dir, "storage")})
	if err != nil {
		t.Fatal(err)
	}

	g, err := cluster.Open(t.Context(), cluster.Options{Dir: dir, NodeID: "n1", Log: log,
		StallReject: clustertest.Patience, StallEnd: clustertest.Patience,
		Logger:  slog.New(slog.NewTextHandler(&words, nil)),
		OnFatal: func(err error) { t.Errorf("fail-stop: %v", err) }})
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	var work sync.WaitGroup
	work.Go(func() { _ = g.Run(ctx) })
	work.Go(func() { _ = log.Run(ctx) })
	if err := g.WaitReady(t.Context()); err != nil {
		t.Error(err)
	}
	if err := g.Shutdown(t.Context()); err != nil {
		t.Error(err)
	}

	cancel()
	work.Wait()
	if err := log.Close(); err != nil {
		t.Error(err)
	}

	line := regexp.MustCompile(`msg="log replayed" .*entries=(\d+) bytes=(\d+) behind=(\d+) took=\d+.*s topics=1`).
		FindStringSubmatch(words.String())
	if line == nil {
		t.Fatalf("nothing about the replay in:\n%s", words.String())
	}
	if line[1] == "0" || len(line[2]) < 6 || line[3] != fmt.Sprint(h.Point.Index) { // five records of 64 KiB
		t.Errorf("%q, the point is %d", line[0], h.Point.Index)
	}
}

// TestShutdownWaitsForRun: the files of a replica stay open while its background work may use them.
func TestShutdownWaitsForRun(t *testing.T) {
	suite.StartsNode(t)
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		held := make(chan struct{})
		resume := make(chan struct{})
		holdRun := func(_ []string, a slog.Attr) slog.Attr {
			if a.Value.String() == "log replayed" {
				close(held)
				<-resume
			}
			return a
		}

		logger := slog.New(slog.NewTextHandler(io.Discard, &slog.HandlerOptions{ReplaceAttr: holdRun}))
		fail := func(err error) { t.Errorf("fail-stop: %v", err) }
		store, err := cluster.OpenStore(t.Context(), storage.Options{OnFatal: fail},
			cluster.Options{Dir: dir, NodeID: "n1", Logger: logger, OnFatal: fail})
		if err != nil {
			t.Fatal(err)
		}

		stop, stopped := store.Start(), make(chan error, 1)
		<-held
		go func() { stopped <- store.Replica.Shutdown(t.Context()) }()
		synctest.Wait()
		if len(stopped) > 0 {
			t.Error("the files were closed before Run returned")
		}

		close(resume)
		if err := errors.Join(<-stopped, stop()); err != nil {
			t.Error(err)
		}
	})
}

// TestCheckpointOfAnotherCut: if a segment has the checkpoint of another rotation, the node refuses to start and gives
// advice.
func TestCheckpointOfAnotherCut(t *testing.T) {
	suite.Need(t, suite.Check)
	dir, _, h := sealedNode(t)
	log, err := storage.Open(storage.Options{Dir: filepath.Join(dir, "storage")})
	if err != nil {
		t.Fatal(err)
	}

	var older [][]byte
	for chunk, err := range log.Checkpoint() {
		if err != nil {
			t.Fatal(err)
		}
		older = append(older, bytes.Clone(chunk))
	}

	point := h.Point
	point.Index += 3
	if err := log.Rotate(storage.Rotation{Number: 3, Point: point, Checkpoint: slices.Values(older)}); err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	var work sync.WaitGroup
	work.Go(func() { _ = log.Run(ctx) })
	if err := log.WaitSealed(t.Context(), 3); err != nil {
		t.Fatal(err)
	}

	cancel()
	work.Wait()
	if err := log.Close(); err != nil {
		t.Fatal(err)
	}

	refusedStart(t, dir, fmt.Sprintf("its checkpoint is of entry %d and segment 3, it was rotated at entry %d",
		h.Point.Index, point.Index))
	refusedStart(t, dir, "start again: the Raft log should still have its entries")
}

// TestRefusalsSayWhatToDo: the error for an entry with a wrong CRC names the location and the remedy. TestSegmentLost
// covers missing ranges.
func TestRefusalsSayWhatToDo(t *testing.T) {
	suite.Need(t, suite.Full)
	dir, _, _ := sealedNode(t)
	flip(t, filepath.Join(dir, "raft"), crashBody(22))
	refusedStart(t, dir, "CRC-32C of entry")
	refusedStart(t, dir, "restore the data directory from a copy")
}
