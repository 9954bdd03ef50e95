package cluster

import (
	"context"
	"log/slog"
	"net"
	"os"
	"time"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/internal/logtime"
	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/cluster/internal/retention"
	"github.com/waxwing-mq/waxwing/cluster/internal/segmentsync"
	"github.com/waxwing-mq/waxwing/cluster/internal/transport"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// RaftStore is raft's log and stable store as a replica uses it.
type RaftStore interface {
	raft.LogStore
	raft.StableStore
	IsMonotonic() bool
	Close() error
}

// OpenRaftStore opens the store of a folder.
func OpenRaftStore(dir string, fail func(error)) (RaftStore, error) {
	return openTestStore(dir, func() (storage.Head, bool) { return storage.Head{}, false }, fail)
}

func openTestStore(dir string, sealed func() (storage.Head, bool), fail func(error)) (RaftStore, error) {
	if names, err := os.ReadDir(dir); err == nil && len(names) == 0 {
		if err := raftlog.Create(dir); err != nil { // as when a data folder is created
			return nil, err
		}
	}
	s, err := raftlog.Open(raftlog.Options{Dir: dir, Sealed: sealed, Logger: slog.New(slog.DiscardHandler),
		FileBytes: int(storage.LogFileBytes(storage.SegmentBytesMin)), OnFatal: fail})
	if err != nil {
		return nil, err
	}
	return s, s.CheckAndSync()
}

// OpenWAL opens the raft log of a stopped node without any check.
func OpenWAL(dir string) (*wal.WAL, error) {
	return wal.Open(dir, wal.WithMetaStore(new(raftlog.MetaStore)))
}

// OutcomeOf converts an error of raft to an answer.
func OutcomeOf(err error) error { return outcomeOf(err) }

// Snapshots is raft's view of a log's sealed segments.
func Snapshots(log *storage.Log) raft.SnapshotStore { return segmentsync.SnapshotStore{Log: log} }

// OpenRaftStoreOf is OpenRaftStore beside the segments of a log.
func OpenRaftStoreOf(dir string, log *storage.Log, fail func(error)) (RaftStore, error) {
	return openTestStore(dir, log.Head, fail)
}

// Hang makes it look as if a write of the raft log had begun now and not returned, until release.
func (r *Replica) Hang() (release func()) {
	number := r.log.Writes.Begin()
	return func() { r.log.Writes.End(number) }
}

// SetPeers makes a node one of several: it speaks over t, fetches segments over links that segments opens, and servers
// are the first members.
func (o *Options) SetPeers(t raft.Transport, servers []raft.Server,
	segments func(context.Context, raft.Server) (net.Conn, error)) {
	o.peers = &peers{t, servers, segments}
}

// ToFetch is how many bytes of segments a node must fetch before it can follow the log.
func (r *Replica) ToFetch() uint64 {
	_, bytes, _ := r.installer.Missing()
	return bytes
}

// ServeSegments serves a link over which another node copies segments.
func (r *Replica) ServeSegments(c net.Conn) { r.segments.Handle("", c) }

// Raft is the replica's raft.
func (r *Replica) Raft() *raft.Raft { return r.node.Raft() }

// Store is the replica's log.
func (r *Replica) Store() RaftStore { return r.log }

// Digest is that of the state machine. Nothing may be applied meanwhile.
func (r *Replica) Digest() [32]byte { return r.fsm.machine.Digest() }

// RaftConfig is how raft is set up.
func RaftConfig(node string) *raft.Config { return raftConfig(node) }

// LogWindow is how many entries stay below the sealed point.
const LogWindow = plan.LogWindow

// NewFSM is a state machine on a log, for what raft does with one offline.
func NewFSM(dir *datadir.Dir, log *storage.Log) raft.FSM {
	return &fsm{dir: dir,
		machine: state.New(apply.Limits{}), log: log, active: retention.NewActiveSegment(1 << 40),
		fail:  func(error) {},
		clock: new(logtime.Clock), leads: func() bool { return false }}
}

// Hints is how often the node started an early election.
func (r *Replica) Hints() int {
	registry := prometheus.NewRegistry()
	registry.MustRegister(r.metrics.hints)
	families, err := registry.Gather()
	if err != nil {
		panic(err)
	}
	return int(families[0].GetMetric()[0].GetCounter().GetValue())
}

// Turn is the node's rank among the leader's possible successors.
func (r *Replica) Turn(leader string) int { return r.network.early.Rank(leader, time.Minute) }

// Links are the replica's links to other nodes.
func (r *Replica) Links() *peer.Links { return r.network.links }

// OverALink is an answer at the other end of a link from node n1.
func OverALink(r *apply.Result, index uint64, err error) (uint64, error, error) {
	a := propose.EncodeAnswer(r, index, err)
	_, err, bad := propose.DecodeAnswer("n1", &a)
	return a.Index, err, bad
}

// SetVersionMax makes a node say that it can work in another cluster version.
func (p *PeerOptions) SetVersionMax(v format.ClusterVersion) { p.versionMax = v }

// TicketSecrets are the ticket keys that this node can decrypt, the newest first.
func (r *Replica) TicketSecrets() (secrets []identity.TicketSecret) {
	for _, shared := range r.network.tickets.Decrypt(r.View()) {
		secrets = append(secrets, shared.Secret)
	}
	return secrets
}

// HoldChanges keeps this node, as leader, from changing members until release.
func (r *Replica) HoldChanges() (release func()) {
	r.changes <- struct{}{}
	return r.changes.Release
}

// SetLog wraps the raft log.
func (p *PeerOptions) SetLog(f func(raft.LogStore) raft.LogStore) { p.logs = f }

// SetIntercept lets f delay and lose the requests of this node, and their answers.
func (p *PeerOptions) SetIntercept(f transport.Intercept) { p.intercept = f }

// SetNoExtender leaves the timeout of elections to raft alone.
func (p *PeerOptions) SetNoExtender(off bool) { p.noExtender = off }

// Transport is the replica's transport.
func (r *Replica) Transport() *transport.Transport { return r.network.transport }

// ProposeUnchecked is Propose without the check of the command.
func ProposeUnchecked(g *Replica, cmd []byte, done propose.Done) {
	a := appender{node: g.node, view: g.View, clock: &g.clock, stall: g.stall, queue: g.queue, metrics: g.metrics,
		room: &g.room}
	wait := a.append([][]byte{cmd})
	go func() {
		r := wait()[0]
		done(r.Result, r.Index, r.Err)
	}()
}

// ApplyRetention applies the limits of topics now.
func (r *Replica) ApplyRetention(ctx context.Context) error { return r.retention.Apply(ctx) }

// Compact proposes and carries out all merges that are due.
func (r *Replica) Compact(ctx context.Context) error {
	for {
		generation := r.View().Layout().Generation
		if err := r.options.Log.Compact(ctx); err != nil {
			return err
		}
		if more, err := r.merger.Step(ctx); err != nil || !more && generation == r.View().Layout().Generation {
			return err
		}
	}
}

// NewUnchecked returns the method add of a new unchecked.
func NewUnchecked() func(bytes uint64) bool { return new(uncheckedBytes).add }
