package segmentsync

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/storage"
)

// errNoInstall refuses snapshots on a single node, which needs none.
var errNoInstall = errors.New("this node takes no snapshots: it is a single node")

// SnapshotStore shows raft the newest sealed segment as its only snapshot, with the members as of its end. raft never
// takes a snapshot itself (docs/internals/storage.md, rules 2 and 3). The stream of a snapshot is a list of
// segments, never their contents.
type SnapshotStore struct {
	Log       *storage.Log
	Installer *Installer // nil = snapshots are neither sent nor received
	Pin       *Pin       // protects what other nodes copy; nil if Installer is nil
}

// Create begins an install. raft calls it for nothing else.
func (s SnapshotStore) Create(_ raft.SnapshotVersion, index, term uint64, c raft.Configuration, configured uint64,
	_ raft.Transport) (raft.SnapshotSink, error) {
	if s.Installer == nil || !s.Installer.CanFetch() {
		return nil, errNoInstall
	}
	return s.Installer.create(index, term, c, configured)
}

// List returns the newest sealed segment or, while other nodes copy, the one that they were offered.
func (s SnapshotStore) List() ([]*raft.SnapshotMeta, error) {
	if s.Installer != nil {
		if o := s.Pin.current(); o != nil && s.Installer.options.RaftLog.Contains(o.meta.Index) {
			m := o.meta
			return []*raft.SnapshotMeta{&m}, nil
		}
	}

	h, ok := s.Log.Head()
	if !ok {
		return nil, nil
	}

	m, err := metaOf(&h)
	if err != nil {
		return nil, err
	}
	return []*raft.SnapshotMeta{m}, nil
}

func metaOf(h *storage.Head) (*raft.SnapshotMeta, error) {
	m, c, err := raftnode.ParseMembers(h.Point.Meta)
	if err != nil {
		return nil, err
	}
	return &raft.SnapshotMeta{Version: 1, ID: fmt.Sprintf("segment-%d", h.Number), Index: h.Point.Index,
		Term: h.Point.Term, Configuration: c, ConfigurationIndex: m.Index}, nil
}

// Open returns the list of segments, for a node that is too far behind. At a start and in an install the state machine
// ignores the stream, and reads its state from the segment.
func (s SnapshotStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	if s.Installer != nil && s.Installer.isReady(id) {
		return &raft.SnapshotMeta{Version: 1, ID: id}, io.NopCloser(bytes.NewReader(nil)), nil
	}

	list, err := s.List()
	if err != nil {
		return nil, nil, err
	}
	if len(list) == 0 || list[0].ID != id {
		return nil, nil, fmt.Errorf("there is no sealed segment %q", id)
	}
	if s.Installer == nil || s.Installer.options.Node.Running() == nil { // raft restores its own state at a start
		return list[0], io.NopCloser(bytes.NewReader(nil)), nil
	}

	o, err := s.Pin.open(list[0])
	if err != nil {
		return nil, nil, err
	}

	m := o.meta
	return &m, io.NopCloser(bytes.NewReader(o.stream)), nil
}
