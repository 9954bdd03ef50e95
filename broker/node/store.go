package node

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"sync"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/storage"
)

// Store is the lower half of a node: its segments and its replica of the log.
type Store struct {
	Log     *storage.Log
	Replica *cluster.Replica

	lock   *datadir.Dir
	logger *slog.Logger
}

// OpenStore locks the data folder o.Dir, and opens the segments and the replica in it. The replica is usable once its
// WaitReady returns, for which Run must be running.
func OpenStore(ctx context.Context, s storage.Options, o cluster.Options) (*Store, error) {
	// Take the lock first, because storage deletes unsealed segments when it opens.
	lock, err := datadir.Lock(o.Dir, o.NodeID)
	if err != nil {
		return nil, err
	}

	s.Dir = filepath.Join(o.Dir, "storage")
	log, err := storage.Open(s)
	if err != nil {
		return nil, errors.Join(err, lock.Close())
	}

	o.Lock, o.Log = lock, log
	replica, err := cluster.Open(ctx, o)
	if err != nil {
		return nil, errors.Join(err, log.Close(), lock.Close())
	}

	logger := cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	return &Store{Log: log, Replica: replica, lock: lock, logger: logger}, nil
}

// Run does the background work until ctx ends. To stop a store: shut the replica down, end Run, call close.
func (s *Store) Run(ctx context.Context) {
	var loops sync.WaitGroup
	loops.Go(func() { logEnd(s.logger, "storage", s.Log.Run(ctx)) })
	loops.Go(func() { logEnd(s.logger, "replica", s.Replica.Run(ctx)) })
	loops.Wait()
}

// Start runs the background work on goroutines of its own. stop shuts everything down.
func (s *Store) Start() (stop func() error) {
	stopLoops := tick.Start(context.Background(), s.Run)
	return func() error {
		err := s.Replica.Shutdown(context.Background())
		stopLoops()
		return errors.Join(err, s.close())
	}
}

// close closes the segments, and only then lets another process have the data folder.
func (s *Store) close() error { return errors.Join(s.Log.Close(), s.lock.Close()) }

// logEnd logs that a part of the node ended with an error, which none should.
func logEnd(log *slog.Logger, part string, err error) {
	if err != nil {
		log.Error("part ended", "part", part, "error", err)
	}
}
