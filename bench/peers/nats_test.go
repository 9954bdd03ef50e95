package main

import (
	"context"
	"slices"
	"sync"
	"testing"
)

// NATS puts a consumer on any node. A reader that ended where a lagging follower ends would report records as lost.
func TestNATSReaderKnowsTheEndRightAfterABurst(t *testing.T) {
	const bursts, records, readers = 5, 5_000, 6
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	ctx, cancel := context.WithTimeout(t.Context(), startWait)
	defer cancel()

	running := new(servers)
	check(running.prepare(t.TempDir(), 3))
	defer running.stop()

	started, err := natsKind(true, true)(ctx, &settings{}, running)
	check(err)
	conn := started.other.(*natsServers).admin

	var published uint64
	wantEnd := func() {
		reader, err := conn.Subscribe(ctx, true)
		if err != nil {
			t.Error(err)
		} else if left := reader.(*natsReader).left; left != published {
			t.Errorf("a reader would end after %d of %d records", left, published)
		}
	}

	for range bursts {
		check(conn.sendFast(ctx, slices.Repeat([][]byte{make([]byte, 256)}, records)))
		published += records

		var all sync.WaitGroup
		for range readers {
			all.Go(wantEnd)
		}
		all.Wait()
	}
}
