package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/clustertest"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// replicaSet is several replicas in one process, with real raft, raft-wal, state machine and storage. Only the network
// is in memory. Use it in a synctest bubble.
type replicaSet struct {
	t     *testing.T
	root  string
	ids   []raft.ServerID
	nodes map[raft.ServerID]*member
	apart map[raft.ServerID]bool // isolated nodes

	transport func(raft.ServerID) raft.Transport // nil = raft's own in memory
	segments  segmentNet
	suffrage  map[raft.ServerID]raft.ServerSuffrage
	fail      func(id raft.ServerID, err error) // of a fail-stop; nil = the test fails
	change    func(*cluster.Options)            // nil = as they are
	side      map[raft.ServerID]int             // each node's side of a network partition; 0 = no partition
	guard     uint64                            // of the disks; 0 = the least
}

// segmentNet has the links for segments of a replicaSet.
type segmentNet struct {
	mu   sync.Mutex
	dial func(ctx context.Context, from raft.ServerID, to raft.Server) (net.Conn, error) // Guarded by mu. nil = pipes.
	// Guarded by mu. Reachable nodes.
	nodes map[raft.ServerID]*cluster.Replica
	// Guarded by mu. nil = as it is.
	wrap func(to raft.ServerID, c net.Conn) net.Conn
	// Guarded by mu. Bytes that a node read from others.
	read map[raft.ServerID]int64
	work sync.WaitGroup
}

// connect opens a link from a node to another.
func (s *segmentNet) connect(ctx context.Context, from raft.ServerID, to raft.Server) (net.Conn, error) {
	s.mu.Lock()
	dial := s.dial
	s.mu.Unlock()

	if dial != nil {
		return dial(ctx, from, to)
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	g := s.nodes[to.ID]
	if g == nil || s.nodes[from] == nil {
		return nil, fmt.Errorf("%s cannot be reached", to.ID)
	}

	a, b := net.Pipe()
	s.work.Go(func() {
		defer b.Close()
		g.ServeSegments(b)
	})

	var c net.Conn = &counted{a, s, from}
	if s.wrap != nil {
		c = s.wrap(to.ID, c)
	}
	return c, nil
}

// counted counts what a node reads.
type counted struct {
	net.Conn
	net  *segmentNet
	node raft.ServerID
}

func (c *counted) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	c.net.read[c.node] += int64(n)
	return n, err
}

// fetched is what a node read so far.
func (s *segmentNet) fetched(id raft.ServerID) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.read[id]
}

func (s *segmentNet) setDial(dial func(ctx context.Context, from raft.ServerID, to raft.Server) (net.Conn, error)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dial = dial
}

func (s *segmentNet) setWrap(wrap func(to raft.ServerID, c net.Conn) net.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wrap = wrap
}

// member is one node of a replicaSet.
type member struct {
	id      raft.ServerID
	Replica *cluster.Replica
	Log     *storage.Log
	lock    *datadir.Dir // nil = the replica has taken it
	link    *link
	stop    func() error
}

// link is a member's network.
type link struct {
	*raft.InmemTransport
	installs atomic.Int64 // snapshots that it tried to send
	size     atomic.Int64 // of the last one's stream
}

// AppendEntriesPipeline refuses, so raft sends one request at a time over this link.
func (l *link) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

func (l *link) InstallSnapshot(id raft.ServerID, to raft.ServerAddress, args *raft.InstallSnapshotRequest,
	resp *raft.InstallSnapshotResponse, data io.Reader) error {
	l.installs.Add(1)
	l.size.Store(args.Size)
	return l.InmemTransport.InstallSnapshot(id, to, args, resp, data)
}

// newReplicaSet starts nodes that know each other.
func newReplicaSet(t *testing.T, ids ...raft.ServerID) *replicaSet {
	return newReplicaSetOver(t, nil, ids...)
}

// newReplicaSetOver starts nodes over a network of the test's own.
func newReplicaSetOver(t *testing.T, transport func(raft.ServerID) raft.Transport, ids ...raft.ServerID) *replicaSet {
	return newReplicaSetIn(t, t.TempDir(), transport, ids...)
}

// newReplicaSetIn starts nodes in folders of a folder.
func newReplicaSetIn(t *testing.T, root string, transport func(raft.ServerID) raft.Transport,
	ids ...raft.ServerID) *replicaSet {
	suite.StartsNode(t)
	c := &replicaSet{t: t, transport: transport, root: root, ids: ids, nodes: map[raft.ServerID]*member{},
		apart: map[raft.ServerID]bool{}}
	c.segments.nodes, c.segments.read = map[raft.ServerID]*cluster.Replica{}, map[raft.ServerID]int64{}
	for _, id := range ids {
		c.start(id)
	}
	t.Cleanup(func() {
		for id := range c.nodes {
			c.stop(id)
		}
		c.segments.work.Wait()
	})
	return c
}

func (s *replicaSet) servers() (list []raft.Server) {
	for _, id := range s.ids {
		address := raft.ServerAddress(id)
		if s.transport != nil {
			address = raftnode.Address(string(id), string(id))
		}
		list = append(list, raft.Server{ID: id, Address: address, Suffrage: s.suffrage[id]})
	}
	return list
}

func (s *replicaSet) dir(id raft.ServerID) string { return filepath.Join(s.root, string(id)) }

// start opens a node on its folder. A fail-stop fails the test.
func (s *replicaSet) start(id raft.ServerID) *member {
	s.t.Helper()
	m, err := s.open(id)
	if err != nil {
		s.t.Fatal(err)
	}
	return m
}

func (s *replicaSet) open(id raft.ServerID) (*member, error) {
	fail := func(err error) {
		if s.fail != nil {
			s.fail(id, err)
			return
		}
		s.t.Errorf("%s: fail-stop: %v", id, err)
	}

	lock, err := datadir.Lock(s.dir(id), string(id))
	if err != nil {
		return nil, err
	}

	m, logger := &member{id: id, lock: lock}, logtest.Logger(s.t, s.t.Output())
	m.Log, err = storage.Open(storage.Options{Dir: filepath.Join(s.dir(id), "storage"), Replicated: true,
		GuardBytes: max(s.guard, storage.GuardMin(storage.SegmentBytesDefault)), OnFatal: fail, Logger: logger})
	if err != nil {
		return nil, errors.Join(err, lock.Close())
	}

	_, inner := raft.NewInmemTransport(raft.ServerAddress(id))
	m.link = &link{InmemTransport: inner}
	var over raft.Transport = m.link
	if s.transport != nil {
		over = s.transport(id)
	}

	o := cluster.Options{Dir: s.dir(id), NodeID: string(id), Lock: lock, Log: m.Log, OnFatal: fail, Logger: logger}
	o.SetPeers(over, s.servers(), func(ctx context.Context, to raft.Server) (net.Conn, error) {
		return s.segments.connect(ctx, id, to)
	})
	if s.change != nil {
		s.change(&o)
	}

	m.Replica, err = cluster.Open(context.Background(), o)
	if err != nil {
		return nil, errors.Join(err, m.Log.Close(), lock.Close())
	}

	m.stop = m.run()
	s.nodes[id] = m
	s.wire()
	return m, nil
}

func (m *member) run() (stop func() error) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { _ = m.Replica.Run(ctx) })
	wg.Go(func() { _ = m.Log.Run(ctx) })
	return sync.OnceValue(func() error {
		err := m.Replica.Shutdown(context.Background())
		cancel()
		wg.Wait()
		err = errors.Join(err, m.Log.Close())
		if m.lock != nil {
			err = errors.Join(err, m.lock.Close())
		}
		return err
	})
}

// stop stops a node cleanly.
func (s *replicaSet) stop(id raft.ServerID) {
	s.t.Helper()
	m := s.nodes[id]
	if err := m.stop(); err != nil {
		s.t.Errorf("stop %s: %v", id, err)
	}
	delete(s.nodes, id)
	s.wire()
}

// wire connects the running nodes that are not isolated.
func (s *replicaSet) wire() {
	s.segments.mu.Lock()
	clear(s.segments.nodes)
	for id, m := range s.nodes {
		if !s.apart[id] {
			s.segments.nodes[id] = m.Replica
		}
	}
	s.segments.mu.Unlock()

	for _, a := range s.nodes {
		for _, id := range s.ids {
			b := s.nodes[id]
			if b == nil || b == a || s.apart[a.id] || s.apart[id] || s.side[a.id] != s.side[id] {
				a.link.Disconnect(raft.ServerAddress(id))
				continue
			}
			a.link.Connect(raft.ServerAddress(id), b.link.InmemTransport)
		}
	}
}

// cutOff takes a node off the network; heal brings it back.
func (s *replicaSet) cutOff(id raft.ServerID) {
	s.apart[id] = true
	s.wire()
}

func (s *replicaSet) heal() {
	clear(s.apart)
	s.side = nil
	s.wire()
}

// leader waits for a node that the connected nodes follow, and that can write.
func (s *replicaSet) leader() *member {
	s.t.Helper()
	for range 600 {
		for _, m := range s.nodes {
			if !s.apart[m.id] && m.Replica.Raft().State() == raft.Leader && m.Replica.Raft().Barrier(0).Error() == nil &&
				m.Replica.View().ClusterID() != "" {
				return m
			}
		}
		time.Sleep(100 * time.Millisecond)
	}

	s.t.Fatal("no leader within a minute")
	return nil
}

// followers are the connected ones that do not lead.
func (s *replicaSet) followers() (list []*member) {
	leader := s.leader()
	for _, id := range s.ids {
		if m := s.nodes[id]; m != nil && m != leader && !s.apart[id] {
			list = append(list, m)
		}
	}
	return list
}

// settle waits until nodes have applied what the leader has, and all are idle.
func (s *replicaSet) settle(nodes ...*member) {
	s.t.Helper()
	last := s.leader().Replica.Raft().LastIndex()
	for _, m := range nodes {
		for wait := 0; m.Replica.Raft().AppliedIndex() < last; wait++ {
			if wait > 1200 {
				s.t.Fatalf("%s has applied entry %d, the leader has %d", m.id, m.Replica.Raft().AppliedIndex(), last)
			}
			time.Sleep(50 * time.Millisecond)
		}
	}
	synctest.Wait()
}

// fill is fillTopic on the leader.
func (m *member) fill(t *testing.T, p topic.PartitionID, from, to int) {
	t.Helper()
	for i := from; i < to; i++ {
		r, _, err := m.Replica.ProposeAndWait(t.Context(), publish(p, 1, uint64(i), smallBody(i)))
		if err != nil || r.Status != apply.StatusOK || r.Offset != topic.Offset(i) {
			t.Fatalf("publish %d: %+v, %v", i, r, err)
		}
	}
}

// seal rotates the active segment and waits until the nodes have sealed it and trimmed their raft logs.
func (s *replicaSet) seal(nodes ...*member) storage.Head {
	s.t.Helper()
	leader := s.leader()
	number := leader.Replica.View().Segment()
	if err := leader.Replica.Rotate(s.t.Context()); err != nil {
		s.t.Fatal(err)
	}

	for _, m := range append(nodes, leader) {
		if err := m.Log.WaitSealed(s.t.Context(), number); err != nil {
			s.t.Fatal(err)
		}
	}

	h, _ := leader.Log.Head()
	return h
}

// installs is how many snapshots anybody tried to send.
func (s *replicaSet) installs() (sum int64) {
	for _, m := range s.nodes {
		sum += m.link.installs.Load()
	}
	return sum
}

// streamed is the size of the largest snapshot of those that were sent last.
func (s *replicaSet) streamed() (most int64) {
	for _, m := range s.nodes {
		most = max(most, m.link.size.Load())
	}
	return most
}

// inReplicaSet runs a test in a bubble.
func inReplicaSet(t *testing.T, ids []raft.ServerID, test func(t *testing.T, c *replicaSet)) {
	synctest.Test(t, func(t *testing.T) { test(t, newReplicaSet(t, ids...)) })
}

func (m *member) pad(t *testing.T, entries int) {
	t.Helper()
	clustertest.Pad(t, m.Replica.Raft(), entries)
}
