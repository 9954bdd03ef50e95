package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/internal/archiver"
	"github.com/waxwing-mq/waxwing/cluster/internal/cleaner"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/storage"
)

// Defaults of Options.
const (
	AppendEntriesDefault = 64
	CleanerKeysDefault   = cleaner.KeysMaxDefault

	SegmentAgeDefault  = time.Hour
	RetainEveryDefault = 10 * time.Second
	StallRejectDefault = 5 * time.Second
	StallEndDefault    = 10 * time.Second

	ArchiveUploadEveryDefault = archiver.UploadEveryDefault
	ArchiveCheckEveryDefault  = archiver.CheckEveryDefault

	compareEveryDefault = time.Hour
)

// queueDiskDivisor limits the proposal queue to 1/128 of the disk. The command that rotates a segment waits in that
// queue, so a segment can exceed its size by everything that is queued ahead of the command.
const queueDiskDivisor = 128

// ArchiveOptions say where the archive is, who can read it, and how long it keeps what.
type ArchiveOptions = archiver.Settings

// ArchiveKeepMin is the lowest ArchiveOptions.Keep.
const ArchiveKeepMin = archiver.KeepMin

// Options of a Replica. Zero values mean defaults where there is one.
type Options struct {
	Dir        string       // data folder of the node; the raft log goes to Dir/raft
	NodeID     string       // never changes for a data folder
	Lock       *datadir.Dir // the lock of Dir, if the caller owns it; if nil, the replica locks Dir itself
	Log        *storage.Log // where committed batches go
	Limits     apply.Limits
	QueueBytes int // limit for queued commands, beyond which Propose waits (64 MiB)

	// AppendEntries bounds raft's memory. raft sends and caches this many entries at a time, and reads about twice as many
	// ahead of the state machine. A request can have more if they are small. 0 means AppendEntriesDefault, with no limit
	// on reading ahead.
	AppendEntries int
	CleanerKeys   int // keys that one pass of compaction remembers (CleanerKeysDefault)

	LogFileBytes int // size of one file of the raft log (storage.LogFileBytes of SegmentBytes)

	// A segment is rotated when it reaches SegmentBytes (Log.SegmentBytes), or a smaller size that another node asks for.
	// At the latest, it is rotated SegmentAge (1 h) after its first entry.
	SegmentBytes int64
	SegmentAge   time.Duration

	RetainEvery  time.Duration // interval for checking the limits of topics (10 s)
	EraseWithin  time.Duration // deleted records leave the disks within this time; 0 = only on request
	CompareEvery time.Duration // interval for comparing sealed segments with other nodes (1 h)

	// If a write of the raft log takes longer than the first limit (5 s), new commands are refused and waiting ones are
	// answered. After the second limit (10 s) the process ends.
	StallReject, StallEnd time.Duration

	WallClock func() time.Time // this node's wall clock (time.Now); tests set it wrong

	Logger     *slog.Logger
	Registerer prometheus.Registerer
	OnFatal    func(error) // called once when the process must end

	Peers    *PeerOptions    // nil = a single node
	Election time.Duration   // election timeout of a single node (50 ms); PeerOptions has that of a cluster
	NodeInfo func() NodeInfo // describes the running program to other nodes; may be nil

	Archive        *ArchiveOptions // nil = there is no archive
	TierCacheBytes int             // size of the cache for records from the bucket (tier.CacheBytesDefault)
	TierUploads    int             // concurrent uploads, which take 12 MiB each (TierUploadsDefault)

	// Recovering is for cluster/recovery: a pending recovery is no error, and the replica only seals what is in its log.
	Recovering bool

	peers *peers // for tests: raft's transport and the first members
}

// setDefaults validates the options and replaces zero values by defaults. It also lowers explicit values: QueueBytes to
// fit the disk, and RetainEvery to fit EraseWithin.
func (o *Options) setDefaults() error {
	switch {
	case o.Dir == "":
		return errors.New("no data directory")
	case o.NodeID == "":
		return errors.New("no node id")
	case o.Log == nil:
		return errors.New("no storage")
	case o.Archive != nil && o.Archive.Keep < ArchiveKeepMin:
		return fmt.Errorf("the archive must keep at least %v, not %v", ArchiveKeepMin, o.Archive.Keep)
	}

	if o.Peers != nil {
		if err := o.Peers.check(o.NodeID); err != nil {
			return err
		}
	}

	o.QueueBytes = min(cmp.Or(o.QueueBytes, 64<<20), int(o.Log.Space().Total/queueDiskDivisor))
	o.SegmentBytes = cmp.Or(o.SegmentBytes, o.Log.SegmentBytes())
	o.LogFileBytes = cmp.Or(o.LogFileBytes, int(storage.LogFileBytes(o.SegmentBytes)))
	o.SegmentAge = cmp.Or(o.SegmentAge, SegmentAgeDefault)
	o.RetainEvery = cmp.Or(o.RetainEvery, RetainEveryDefault)
	if o.EraseWithin > 0 {
		// A record counts as deleted once it is too old, so retention must notice it early in the time for erasing.
		o.RetainEvery = min(o.RetainEvery, o.EraseWithin/6)
	}

	o.CompareEvery = cmp.Or(o.CompareEvery, compareEveryDefault)
	o.StallReject = cmp.Or(o.StallReject, StallRejectDefault)
	o.StallEnd = cmp.Or(o.StallEnd, StallEndDefault)
	if o.WallClock == nil {
		o.WallClock = time.Now
	}

	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	o.Logger = o.Logger.With("group", peer.GroupName)
	if o.OnFatal == nil {
		o.OnFatal = func(error) {}
	}
	return nil
}
