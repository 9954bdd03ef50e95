package segmentsync

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/keyring"
)

// Options of an Installer and its Repairer.
type Options struct {
	Log     *storage.Log
	RaftLog *raftlog.Log
	Node    *raftnode.Node
	Applied func() uint64 // the last entry that the state machine has applied
	TrimLog func()        // deletes the entries of the raft log that this node does not need itself

	CheckInstall func() error // says why no install may begin

	// Dial opens a link to another node's Server; nil = this node neither installs nor repairs segments.
	Dial   func(ctx context.Context, to raft.Server) (net.Conn, error)
	Logger *slog.Logger

	CompareEvery time.Duration        // interval for comparing sealed segments with other nodes
	Divergent    *prometheus.GaugeVec // segments that differ
}

// Installer brings this node up to date when it is too far behind the leader's raft log. The leader's snapshot is a
// list of sealed segments. raft stands still while it receives a snapshot, so the missing segments are fetched in the
// background, and each attempt of the leader is refused until they are here (docs/internals/storage.md, rule 7).
// The attempt that finds all of them makes the list ready, and the state machine installs it (Take).
type Installer struct {
	options Options

	ctx  context.Context // bounds all fetches; it ends with Close
	stop context.CancelCauseFunc
	work sync.WaitGroup

	far atomic.Bool // the last link that was opened has a long round trip

	warned time.Time // Owned by fetchLoop. When it last logged a failure.

	mu       sync.Mutex
	wanted   *storage.Listing        // Guarded by mu. The newest list that is being fetched.
	fetching bool                    // Guarded by mu. fetchLoop runs.
	missing  []storage.ListedSegment // Guarded by mu. Segments of the list that are not here.
	problem  error                   // Guarded by mu. The error of the last fetch, or nil.
	ready    *storage.Listing        // Guarded by mu. All of it is here, and raft is about to restore from it.
}

// NewInstaller makes an installer.
func NewInstaller(o Options) *Installer {
	in := &Installer{options: o}
	in.ctx, in.stop = context.WithCancelCause(context.Background())
	return in
}

// CanFetch says whether this node can get segments from other nodes.
func (in *Installer) CanFetch() bool { return in.options.Dial != nil }

// Close stops the fetch.
func (in *Installer) Close() {
	in.mu.Lock()
	in.stop(propose.ErrShutdown) // under mu, so that offer starts no fetch after it
	in.mu.Unlock()
	in.work.Wait()
}

// Refusals of an install; the leader tries again.
var (
	errBehind   = errors.New("the snapshot is not ahead of this node")
	errFetching = errors.New(raftlog.Fetching)
)

// create begins to receive a snapshot of the leader, if it is ahead of everything that is known here to be committed
// (docs/internals/storage.md, rule 6). raft itself does not check that.
func (in *Installer) create(index, term uint64, c raft.Configuration, configured uint64) (*sink, error) {
	if err := in.checkAhead(index); err != nil {
		return nil, err
	}
	return &sink{in: in, index: index, term: term,
		members: raftnode.Members{Index: configured, Encoded: raft.EncodeConfiguration(c)}}, nil
}

// checkAhead says why an install up to index is refused, or nil.
func (in *Installer) checkAhead(index uint64) error {
	r := in.options.Node.Running()
	if r == nil {
		return errors.New("this node has not started yet")
	}

	known := max(r.AppliedIndex(), r.CommitIndex())
	h, _ := in.options.Log.Head()
	_, last, err := in.options.RaftLog.Bounds()
	switch {
	case err != nil:
		return err
	case index == h.Point.Index && h.Installed && known <= index && last == 0:
		return nil // just installed: the answer was lost on its way, and the leader asks again
	case index <= max(known, h.Point.Index):
		return fmt.Errorf("%w: entry %d; entry %d is committed, the segments end at entry %d", errBehind, index, known,
			h.Point.Index)
	}

	return nil
}

// offer handles the leader's list of segments. It refuses a list that this node must not install. If all segments are
// here and no fetch is running, it makes the list ready for Take and returns nil. Otherwise it starts fetching them and
// returns an error, so that raft goes on and the leader tries again.
func (in *Installer) offer(listing *storage.Listing) error {
	if err := in.checkAhead(listing.Point.Index); err != nil {
		return err
	}
	if err := in.options.CheckInstall(); err != nil {
		return fmt.Errorf("install up to entry %d: %w", listing.Point.Index, err)
	}

	// If the newest segment already ends at that entry, the leader repeats a finished install, and nothing is missing.
	var missing []storage.ListedSegment
	if h, _ := in.options.Log.Head(); h.Point.Index != listing.Point.Index {
		missing = in.options.Log.Importer.MissingSegments(listing)
	}

	in.mu.Lock()
	defer in.mu.Unlock()

	if in.ctx.Err() != nil {
		return propose.ErrShutdown
	}

	// A running fetchLoop may still add or delete received segments, so an install also waits for its end.
	in.missing = missing
	if len(missing) == 0 && !in.fetching {
		in.ready = listing
		return nil
	}

	in.wanted = listing
	if !in.fetching {
		in.fetching = true
		in.work.Go(in.fetchLoop)
	}

	return fmt.Errorf("install up to entry %d: %w: %d of %d are to come", listing.Point.Index, errFetching, len(missing),
		len(listing.Segments))
}

// Missing returns how much this node must fetch before it can follow the log, and what keeps it from doing so.
func (in *Installer) Missing() (segments, bytes uint64, problem error) {
	applied := in.options.Applied()
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.wanted == nil || in.wanted.Point.Index <= applied {
		return 0, 0, nil // the entries came from the log of another leader
	}
	for i := range in.missing {
		bytes += in.missing[i].Disk
	}
	return uint64(len(in.missing)), bytes, in.problem
}

// isInstalling says whether the leader has offered segments that are ahead of this node.
func (in *Installer) isInstalling() bool {
	applied := in.options.Applied()
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.wanted != nil && in.wanted.Point.Index > applied
}

// DeleteUnused deletes the segments that were fetched for an install that is no longer needed, and says whether none
// is left.
func (in *Installer) DeleteUnused() bool {
	if in.isInstalling() {
		return false
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	return !in.fetching && in.options.Log.Importer.DeleteReceived(&storage.Listing{}) == nil
}

// isReady says whether id names the list that is about to be installed.
func (in *Installer) isReady(id string) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.ready != nil && id == (&sink{index: in.ready.Point.Index}).ID()
}

// Take returns the list that is ready to be installed, once; nil = there is none.
func (in *Installer) Take() *storage.Listing {
	in.mu.Lock()
	defer in.mu.Unlock()
	listing := in.ready
	in.ready = nil
	return listing
}

// warnInterval is the least time between two warnings of fetchLoop, which the leader starts several times a second.
const warnInterval = time.Minute

// fetchLoop fetches the missing segments of the newest list. After an error it ends, and the leader's next attempt
// starts it again; segments that were fetched stay.
func (in *Installer) fetchLoop() {
	gone := map[string]error{}
	for {
		in.mu.Lock()
		listing := in.wanted
		in.mu.Unlock()

		more, err := in.fetchNext(listing, gone)
		if err != nil && time.Since(in.warned) >= warnInterval {
			in.warned = time.Now()
			in.options.Logger.Warn("this node could not fetch the segments that it needs to catch up; retrying; if this "+
				"repeats, check its free disk space and its network", "error", err)
		}

		in.mu.Lock()
		in.problem = err

		// A list that has arrived meanwhile needs another round, even if the old one is complete.
		if err != nil || !more && listing == in.wanted {
			in.fetching = false
			in.mu.Unlock()
			return
		}
		in.mu.Unlock()
	}
}

// From a far node several segments are fetched at once. So the link is busy while one of them waits for round trips or
// is read back, and the window of a single TCP connection is not the limit.
const (
	farDial     = 50 * time.Millisecond // a node is far if opening a link, three round trips, takes this long
	farSegments = 4
)

// fetchNext fetches the first missing segment of a list, or several from a far node. It reports whether any was
// missing. To make room, it trims the raft log, and may delete local segments that the install would replace.
//
// gone collects the errors of segments that other nodes no longer have. They are returned only after all other segments
// are here: a leader that is short of space deletes the oldest ones of each list, and they must not hold up the rest.
func (in *Installer) fetchNext(listing *storage.Listing, gone map[string]error) (bool, error) {
	// Segments that were received for an earlier list, and are not in this one, only take space.
	if err := in.options.Log.Importer.DeleteReceived(listing); err != nil {
		return false, err
	}

	missing := in.options.Log.Importer.MissingSegments(listing)
	in.mu.Lock()
	in.missing = missing
	in.mu.Unlock()

	if len(missing) == 0 {
		return false, nil
	}

	isGone := func(s storage.ListedSegment) bool { return gone[s.Name()] != nil }
	available := slices.DeleteFunc(slices.Clone(missing), isGone)
	if len(available) == 0 {
		return true, gone[missing[0].Name()]
	}

	// No other node needs old entries from a node that is this far behind, so they can make room.
	in.options.TrimLog()
	if err := in.options.Log.Importer.MakeRoom(listing); err != nil {
		return false, fmt.Errorf("the disk cannot hold the segments of the cluster; enlarge it, or shorten retention: %w",
			err)
	}

	in.options.Logger.Info("this node is too far behind the leader's log, or empty: segments are fetched",
		"up_to", listing.Point.Index,
		"segment", available[0].Name(), "bytes", available[0].Disk, "to_come", len(missing))

	errs := make([]error, 1)
	if in.far.Load() {
		errs = make([]error, min(farSegments, len(available)))
	}

	var fetching sync.WaitGroup
	for i := range errs {
		fetching.Go(func() { errs[i] = in.fetch(available[i], listing) })
	}

	fetching.Wait()
	for i, err := range errs {
		if errors.Is(err, errMissing) {
			gone[available[i].Name()] = err
			errs[i] = nil
		}
	}
	return true, errors.Join(errs...)
}

// fetch copies a segment from the leader or, if that fails, from any other member. It first tries to resume a partial
// copy from each of them, and only then starts from scratch.
func (in *Installer) fetch(want storage.ListedSegment, listing *storage.Listing) error {
	// The members come from the list, because this node's own configuration may be outdated or empty.
	_, members, err := raftnode.ParseMembers(listing.Point.Meta)
	if err != nil {
		return err
	}

	errs := []error{fmt.Errorf("fetch segment %s", want.Name())}
	for _, restart := range []bool{false, true} {
		for _, from := range in.options.sources(members.Servers) {
			if err := in.ctx.Err(); err != nil {
				return context.Cause(in.ctx)
			}

			began := time.Now()
			err := in.options.connect(in.ctx, from, func(c *client) error {
				in.far.Store(time.Since(began) >= farDial)
				return c.fetch(in.ctx, in.options.Log.Importer.Receive(want), want, restart)
			})
			if err == nil {
				return nil
			}

			in.options.Logger.Warn("fetching a segment from a node failed; retrying, also from other nodes; no action is "+
				"needed unless this repeats: then check the network and the disks of both nodes", "segment", want.Name(),
				"from", from.ID, "error", err)
			errs = append(errs, fmt.Errorf("from %s: %w", from.ID, err))
		}
	}

	// A missing key is something that the operator must fix, so it is reported alone.
	if i := slices.IndexFunc(errs, func(err error) bool { return errors.Is(err, keyring.ErrNoKey) }); i >= 0 {
		return errs[i]
	}
	return errors.Join(errs...)
}
