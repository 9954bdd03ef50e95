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
	"github.com/waxwing-mq/waxwing/storage"
)

// Store is the lower half of a node: its segments and its replica of the log.
type Store struct {
	Log     *storage.Log
	Replica *cluster.Replica

	logger *slog.Logger
}

// OpenStore locks the data folder o.Dir, and opens the segments and the replica in it. The replica is usable once its
// WaitReady returns, for which Run must be running.
func OpenStore(ctx context.Context, s storage.Options, o cluster.Options) (*Store, error) {
	lock, err := datadir.Lock(o.Dir, o.NodeID) // first: storage deletes unsealed segments when it opens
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
		return nil, errors.Join(err, log.Close())
	}
	logger := cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	return &Store{Log: log, Replica: replica, logger: logger}, nil
}

// Run does the background work until ctx ends. To stop a store: shut the replica down, end Run, close the log.
func (s *Store) Run(ctx context.Context) {
	var loops sync.WaitGroup
	loops.Go(func() { logEnd(s.logger, "storage", s.Log.Run(ctx)) })
	loops.Go(func() { logEnd(s.logger, "replica", s.Replica.Run(ctx)) })
	loops.Wait()
}

// Start runs the background work on goroutines of its own. stop shuts everything down, at most until its ctx ends.
func (s *Store) Start() (stop func(context.Context) error) {
	background, cancel := context.WithCancel(context.Background())
	var loops sync.WaitGroup
	loops.Go(func() { s.Run(background) })
	return func(ctx context.Context) error {
		err := s.Replica.Shutdown(ctx)
		cancel()
		loops.Wait()
		return errors.Join(err, s.Log.Close())
	}
}

// logEnd logs that a part of the node ended with an error, which none should.
func logEnd(log *slog.Logger, part string, err error) {
	if err != nil {
		log.Error("part ended", "part", part, "error", err)
	}
}
