package manage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/storage"
)

// Limits of snapshots. An open snapshot keeps its data from being deleted, so their number and time are limited.
const (
	SnapshotsMax        = 2                // per node
	snapshotIdle        = 60 * time.Second // a snapshot that is not read for this long ends
	snapshotOpenTimeout = 2 * time.Minute  // for rotating and sealing the active segment
	snapshotPartBytes   = 512 << 10        // maximum size of one SNAPSHOT_DATA
)

// Snapshots are the open snapshots of a caller.
type Snapshots struct {
	caller *session.Caller

	mu    sync.Mutex
	ended bool                     // Guarded by mu. The connection is ending, so no snapshot can be opened.
	next  uint64                   // Guarded by mu. The latest token.
	open  map[uint64]*openSnapshot // Guarded by mu. By token.
}

// NewSnapshots returns an empty set of snapshots for a caller.
func NewSnapshots(c *session.Caller) *Snapshots {
	return &Snapshots{caller: c, open: map[uint64]*openSnapshot{}}
}

// openSnapshot is a snapshot being read.
type openSnapshot struct {
	token uint64
	idle  *time.Timer
	once  sync.Once // makes Snapshots.end run only once

	mu     sync.Mutex // held while a part is read and put in the outbox
	export *storage.Export
	stream io.Reader // the export, which may be encrypted
	offset uint64    // Guarded by mu. Where the next part starts.
}

// Open starts a new segment, and opens a snapshot of everything before it. It refuses if some records are only in the
// bucket, unless m.WithoutTier accepts that the snapshot lacks them.
func (s *Snapshots) Open(_ uint64, m *protocol.SnapshotOpen) (protocol.Message, *apierror.Error) {
	c := s.caller

	// Without recipients in the request, the snapshot is encrypted for those of the archive, if there are any.
	recipients, err := archive.ParseRecipients(m.Recipients)
	if len(m.Recipients) == 0 {
		recipients = c.Node.Replica.ArchiveRecipients()
	} else if err != nil {
		return nil, apierror.Invalid("recipients: %v", err)
	}

	if recipients == nil && c.Node.Replica.Encrypts() && !m.AllowPlaintext {
		return nil, apierror.Invalid("this node encrypts its data, and the snapshot would not be encrypted; give a " +
			"public key from 'waxwing archive keygen' with --recipient (HTTPS: ?recipient=KEY), or accept that with " +
			"--allow-plaintext (HTTPS: ?allow_plaintext)")
	}

	// Take one of the node's slots. Every failure below must free it; after success, end does that.
	select {
	case c.Node.Snapshots <- struct{}{}:
	default:
		return nil, apierror.New(protocol.CodeLimit,
			fmt.Sprintf("the node has %d open snapshots, which is the limit; try again when one has ended",
				SnapshotsMax)).WithLimit("snapshots")
	}

	ctx, cancel := context.WithTimeout(c.Context(), snapshotOpenTimeout)
	defer cancel()

	export, err := c.Node.Replica.Snapshot(ctx, c.Node.Version)
	if err != nil {
		<-c.Node.Snapshots
		return nil, snapshotError(c, err)
	}

	head := export.Head()
	snapshot := &openSnapshot{export: export.Export, stream: export}

	// A backup must not silently lack records.
	if export.TieredRecords > 0 && !m.WithoutTier {
		err = apierror.Invalid("a snapshot would lack the tiered records that only the bucket has (%d); use the "+
			"archive, or accept that with 'waxwing snapshot save --without-tier' (HTTPS: ?without_tier). A client "+
			"without that option needs an upgrade", export.TieredRecords)
	} else if recipients != nil {
		w := archive.Writer{Cluster: head.Cluster, Node: head.Node, Recipients: recipients, Signer: c.Node.Identity.Signer()}
		snapshot.stream, err = w.Snapshot(head.Index, export)
	}

	if err == nil && !s.add(snapshot) {
		err = storage.ErrClosed
	}

	if err != nil {
		export.Close()
		<-c.Node.Snapshots
		return nil, snapshotError(c, err)
	}

	records, bytes := head.Totals()
	c.Node.Logger.Info("snapshot opened", "by", c.Peer.Principal, "index", head.Index, "segments", len(head.Segments),
		"bytes", bytes)
	return &protocol.Snapshot{Token: snapshot.token, Index: head.Index, Records: records, Bytes: bytes,
		TieredRecords: export.TieredRecords}, nil
}

// add registers a snapshot. It returns false if the connection has ended.
func (s *Snapshots) add(snapshot *openSnapshot) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended {
		return false
	}
	s.next++
	snapshot.token = s.next
	snapshot.idle = time.AfterFunc(snapshotIdle, func() { s.end(snapshot, "nobody read it") })
	s.open[snapshot.token] = snapshot
	return true
}

// find returns an open snapshot.
func (s *Snapshots) find(token uint64) *openSnapshot {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.open[token]
}

// Read sends the next part.
func (s *Snapshots) Read(id uint64, m *protocol.SnapshotRead) (protocol.Message, *apierror.Error) {
	c := s.caller
	snapshot := s.find(m.Token)
	if snapshot == nil {
		return nil, apierror.New(protocol.CodeNotFound,
			fmt.Sprintf("this connection has no open snapshot %d; snapshots end with their connection, or when they are "+
				"not read for %v; open a new one", m.Token, snapshotIdle))
	}

	last, err := snapshot.send(c, id, m)
	switch {
	case err != nil:
		s.end(snapshot, "it could not be read")
		return nil, snapshotError(c, err)
	case last != nil:
		s.end(snapshot, "it was read completely")
		return last, nil
	}

	return nil, nil
}

// send answers a SNAPSHOT_READ. It first waits for space in the outbox, and holds the snapshot's lock until the answer
// is queued. So parts are sent in order, and no faster than the client reads them. It does not send the last part, but
// returns it, so that Read can end the snapshot before the client has that part.
func (s *openSnapshot) send(c *session.Caller, id uint64, m *protocol.SnapshotRead) (*protocol.SnapshotData, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	// The snapshot is not idle while this read waits.
	s.idle.Stop()
	defer s.idle.Reset(snapshotIdle)

	// The stream cannot seek. A wrong request is answered here, because a returned error would end the snapshot.
	if m.Offset != s.offset || m.Max == 0 {
		c.Answer(id, nil,
			apierror.Invalid("the next offset of the snapshot is %d, so %d bytes at offset %d cannot be read",
				s.offset, m.Max, m.Offset))
		return nil, nil
	}

	if err := c.Output.WaitRoom(c.Context()); err != nil {
		return nil, err
	}

	part := &protocol.SnapshotData{Data: make([]byte, min(m.Max, snapshotPartBytes))}
	n, err := io.ReadFull(s.stream, part.Data)
	part.Last = err == io.EOF || err == io.ErrUnexpectedEOF // An error that only wraps these is a failure.
	if err != nil && !part.Last {
		return nil, err
	}

	part.Data = part.Data[:n]
	s.offset += uint64(n)
	c.Node.Metrics.SnapshotBytes.Add(float64(n))
	if part.Last {
		return part, nil
	}

	c.Answer(id, part, nil)
	return nil, nil
}

// Close ends a snapshot.
func (s *Snapshots) Close(_ uint64, m *protocol.SnapshotClose) (protocol.Message, *apierror.Error) {
	if snapshot := s.find(m.Token); snapshot != nil {
		s.end(snapshot, "the client closed it")
	}
	return &protocol.OK{}, nil
}

// end closes a snapshot and unpins its segments.
func (s *Snapshots) end(snapshot *openSnapshot, why string) {
	c := s.caller
	snapshot.once.Do(func() {
		s.mu.Lock()
		delete(s.open, snapshot.token)
		s.mu.Unlock()

		snapshot.mu.Lock()
		defer snapshot.mu.Unlock()

		snapshot.idle.Stop()
		snapshot.export.Close()
		<-c.Node.Snapshots
		c.Node.Logger.Info("snapshot ended", "by", c.Peer.Principal, "index", snapshot.export.Head().Index,
			"sent_bytes", snapshot.offset, "why", why)
	})
}

// End ends all snapshots of the connection.
func (s *Snapshots) End() {
	s.mu.Lock()
	s.ended = true
	list := slices.Collect(maps.Values(s.open))
	s.mu.Unlock()
	for _, snapshot := range list {
		s.end(snapshot, "its connection ended")
	}
}

// snapshotError returns the reason why a snapshot cannot be opened or read. It has no outcome, because a snapshot
// writes nothing that a client could see.
func snapshotError(c *session.Caller, err error) *apierror.Error {
	var outcome *cluster.OutcomeError
	switch {
	case errors.Is(err, storage.ErrCorrupt):
		c.Node.Logger.Error("snapshot failed: stored data is corrupt; a cluster repairs itself, a single node does not; "+
			"try again once 'waxwing storage status' shows no corruption", "error", err)
		return apierror.New(protocol.CodeCorrupt,
			"stored data is corrupt, so the snapshot is incomplete; the broker's log has the location")
	case durable.IsDiskFull(err):
		return apierror.New(protocol.CodeFull, "the disk has no room to seal the active segment; free some space, or "+
			"save the snapshot from another node")
	case errors.Is(err, storage.ErrInstalled):
		return apierror.New(protocol.CodeNotCaughtUp, storage.ErrInstalled.Error())
	case errors.Is(err, storage.ErrClosed), c.Context().Err() != nil:
		return apierror.ErrShutdown
	case errors.Is(err, context.DeadlineExceeded), errors.As(err, &outcome) && outcome.Outcome == cluster.Unknown:
		return apierror.New(protocol.CodeTimeout,
			fmt.Sprintf("the active segment was not sealed within %v; nothing was changed; try again",
				snapshotOpenTimeout))
	}

	return apierror.From(c.Node.Logger, err)
}
