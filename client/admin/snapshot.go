package admin

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/waxwing-mq/waxwing/client/internal/rpc"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/snapshot"
)

// Timeouts of snapshot requests, if the caller sets none.
const (
	snapshotOpenTimeout = 3 * time.Minute // long, because the broker first seals everything published until now
	snapshotReadTimeout = time.Minute
	snapshotPartBytes   = 512 << 10
)

// Snapshot says what a snapshot holds.
type Snapshot struct {
	Cluster string // the ID of the cluster
	Node    string // the node that made the snapshot
	Index   uint64 // Raft index of the last entry in the snapshot
	Taken   time.Time
	Records uint64
	Bytes   uint64 // the length of the stream
	SHA256  string // the digest that ends the stream, in hexadecimal; empty if the snapshot is encrypted

	// TieredRecords counts the records that the snapshot lacks, because only the bucket has them.
	TieredRecords uint64
}

// SnapshotOptions change how a snapshot is saved.
type SnapshotOptions struct {
	// Progress is called after each part with the bytes received so far and the approximate total.
	Progress func(bytes, about uint64)

	// Recipients are up to 16 public keys of age ("age1..."). With them, the node encrypts the snapshot and signs it.
	// The default is the node's archive.recipients, if it has any. The client cannot check such a stream; `waxwing
	// snapshot verify` can. Snapshot.Records then counts deleted records, too, and Node and Taken are not set.
	Recipients []string

	// WithoutTier accepts a snapshot that lacks the records of tiered topics which only the bucket has. Without it, a
	// cluster that has such records refuses with client.ErrInvalid.
	WithoutTier bool

	// AllowPlaintext accepts an unencrypted snapshot from a node that encrypts its data. Without it or any recipients,
	// such a node refuses with client.ErrInvalid.
	AllowPlaintext bool
}

// SaveSnapshot writes a copy of everything the broker has stored to w: records with their publishers, topics, policy,
// revocations, producers. It includes everything acknowledged before the call, except tiered records that only the
// bucket has; see SnapshotOptions.WithoutTier. It needs the permission "backup". It is a backup: `waxwing snapshot
// restore` creates a data directory from it.
//
// Unless it is encrypted, the stream is checked as it arrives: checksums, order, digest, end. After an error discard
// what was written to w. A snapshot belongs to one connection: when that is lost, begin again. The bytes are encrypted
// only with o.Recipients, or if the node has an archive.
func (c *Client) SaveSnapshot(ctx context.Context, w io.Writer, o SnapshotOptions) (Snapshot, error) {
	// The snapshot belongs to one connection, so all requests must use the same.
	s, err := c.caller.Session(ctx)
	if err != nil {
		return Snapshot{}, fmt.Errorf("save snapshot: %w", err)
	}
	defer s.Release()

	opened, err := rpc.Ask[*protocol.Snapshot](ctx, s, "snapshot", snapshotOpenTimeout,
		&protocol.SnapshotOpen{Recipients: o.Recipients, WithoutTier: o.WithoutTier, AllowPlaintext: o.AllowPlaintext})
	if err != nil {
		return Snapshot{}, fmt.Errorf("save snapshot: %w", err)
	}

	stream := &snapshotStream{ctx: ctx, session: s, token: opened.Token, estimatedBytes: opened.Bytes,
		progress: o.Progress}
	saved := Snapshot{Cluster: s.Welcome().Cluster, Index: opened.Index, Records: opened.Records}

	// The first bytes show whether the stream is encrypted; the node may do that without being asked. An encrypted stream
	// can only be copied, while a plain one is checked on its way to w.
	magic := make([]byte, len(snapshot.EncryptedMagic))
	_, err = io.ReadFull(stream, magic)
	switch whole := io.MultiReader(bytes.NewReader(magic), stream); {
	case err != nil:
	case string(magic) == snapshot.EncryptedMagic:
		_, err = io.Copy(w, whole)
		saved.Bytes = stream.offset
	case len(o.Recipients) > 0:
		// Encryption was asked for, so no plain byte may reach w.
		err = errors.New("the broker cannot encrypt snapshots; upgrade it")
	default:
		saved, err = stream.check(io.TeeReader(whole, w))
	}

	if err != nil {
		// Let the broker free the snapshot now, even if ctx has ended. If this fails, the snapshot ends by itself later.
		closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		_, _ = s.Ask(closing, "snapshot", &protocol.SnapshotClose{Token: opened.Token})
		return Snapshot{}, fmt.Errorf("save snapshot: %w", err)
	}

	saved.TieredRecords = opened.TieredRecords
	return saved, nil
}

// snapshotStream reads a snapshot part by part.
type snapshotStream struct {
	ctx            context.Context
	session        rpc.Session
	token          uint64
	estimatedBytes uint64
	progress       func(bytes, about uint64)
	offset         uint64
	part           []byte // unread rest of the last part
	last           bool
	err            error // the first request error
}

// Read implements io.Reader.
func (s *snapshotStream) Read(p []byte) (int, error) {
	for len(s.part) == 0 {
		if s.last {
			return 0, io.EOF
		}

		m, err := rpc.Ask[*protocol.SnapshotData](s.ctx, s.session, "snapshot", snapshotReadTimeout,
			&protocol.SnapshotRead{Token: s.token, Offset: s.offset, Max: snapshotPartBytes})
		if err != nil {
			s.err = err
			return 0, err
		}

		s.part, s.last = m.Data, m.Last
		s.offset += uint64(len(m.Data))
		if s.progress != nil {
			s.progress(s.offset, max(s.estimatedBytes, s.offset))
		}
		if len(m.Data) == 0 && !m.Last {
			return 0, fmt.Errorf("%w: a part of the snapshot is empty, but is not the last one", rpc.ErrUnexpectedResponse)
		}
	}

	n := copy(p, s.part)
	s.part = s.part[n:]
	return n, nil
}

// check reads the whole stream from in, verifies it, and counts its records.
func (s *snapshotStream) check(in io.Reader) (Snapshot, error) {
	r, err := snapshot.NewReader(in)
	records := uint64(0)
	for err == nil {
		var c snapshot.Chunk
		c, err = r.Next()
		if err == nil && c.Kind == snapshot.KindValue {
			err = countRecords(&c, &records)
		}
	}

	if s.err != nil {
		return Snapshot{}, s.err // the reader would mistake a lost connection for the end of the stream
	}
	if err != io.EOF {
		return Snapshot{}, err
	}

	h := r.Head()
	return Snapshot{Cluster: h.Cluster, Node: h.Node, Index: h.Index, Taken: h.Time(), Records: records,
		Bytes: s.offset, SHA256: r.Digest()}, nil
}

// countRecords adds the records of a chunk with batches to n.
func countRecords(c *snapshot.Chunk, n *uint64) error {
	_, _, value, err := c.Value()
	b := new(batch.Batch)
	for err == nil && len(value) > 0 {
		value, err = batch.Parse(value, b)
		*n += uint64(b.Len())
	}
	return err
}
