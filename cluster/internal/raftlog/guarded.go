package raftlog

import (
	"io"
	"sync"

	"github.com/hashicorp/raft"
)

// guardedWAL keeps calls of raft-wal from running at the same time as its Close. raft-wal checks that it is open and
// then loads its state, and panics if Close has cleared the state in between. Storage and some goroutines of raft may
// use the log at any time.
type guardedWAL struct {
	closing sync.RWMutex

	// With the type of raft-wal here, each package that can reach a log would compile its generic maps again.
	wal interface {
		raft.LogStore
		raft.StableStore
		io.Closer
	}
}

func (g *guardedWAL) FirstIndex() (uint64, error) {
	g.closing.RLock()
	defer g.closing.RUnlock()
	return g.wal.FirstIndex()
}

func (g *guardedWAL) LastIndex() (uint64, error) {
	g.closing.RLock()
	defer g.closing.RUnlock()
	return g.wal.LastIndex()
}

func (g *guardedWAL) GetLog(index uint64, out *raft.Log) error {
	g.closing.RLock()
	defer g.closing.RUnlock()
	return g.wal.GetLog(index, out)
}

func (g *guardedWAL) StoreLogs(entries []*raft.Log) error {
	g.closing.RLock()
	defer g.closing.RUnlock()
	return g.wal.StoreLogs(entries)
}

func (g *guardedWAL) DeleteRange(from, to uint64) error {
	g.closing.RLock()
	defer g.closing.RUnlock()
	return g.wal.DeleteRange(from, to)
}

func (g *guardedWAL) Get(key []byte) ([]byte, error) {
	g.closing.RLock()
	defer g.closing.RUnlock()
	return g.wal.Get(key)
}

func (g *guardedWAL) GetUint64(key []byte) (uint64, error) {
	g.closing.RLock()
	defer g.closing.RUnlock()
	return g.wal.GetUint64(key)
}

func (g *guardedWAL) Set(key, value []byte) error {
	g.closing.RLock()
	defer g.closing.RUnlock()
	return g.wal.Set(key, value)
}

func (g *guardedWAL) SetUint64(key []byte, value uint64) error {
	g.closing.RLock()
	defer g.closing.RUnlock()
	return g.wal.SetUint64(key, value)
}

func (g *guardedWAL) Close() error {
	g.closing.Lock()
	defer g.closing.Unlock()
	return g.wal.Close()
}
