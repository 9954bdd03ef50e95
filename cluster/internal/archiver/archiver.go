package archiver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/internal/cloneguard"
	"github.com/waxwing-mq/waxwing/cluster/internal/control"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/background"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/bucket"
)

// KeepMin is the lowest Settings.Keep.
const KeepMin = time.Minute

// Defaults of Settings.
const (
	UploadEveryDefault = time.Second
	CheckEveryDefault  = 7 * 24 * time.Hour
)

const (
	retryMin = 250 * time.Millisecond // the pause after a failure; it doubles with each further one
	retryMax = 5 * time.Second
)

// Settings say where the archive is, and who can read it. All fields must be set, except the intervals.
type Settings struct {
	Bucket     bucket.Bucket
	URL        string // the URL of Bucket, without parameters
	Recipients archive.Recipients
	Keep       time.Duration // how far back a restore can go, in log time; at least KeepMin

	UploadEvery time.Duration // the time between two log objects that are not full
	CheckEvery  time.Duration // how often the newest base and its segments are verified

	Identity *identity.Source // signs objects, and checks those of earlier leaders
	Program  string           // the version of this program
}

// Options of an Archiver.
type Options struct {
	Settings
	Node    *raftnode.Node
	Control *control.Client // nil on a single node
	Log     *storage.Log
	RaftLog *raftlog.Log
	Skipped func(*raft.Log) bool // reports whether skip.json lists an entry
	Logger  *slog.Logger

	View         func() *state.View
	NowMs        func() int64 // log time
	Applied      func() uint64
	AppliedBytes func() uint64 // the total size of the entries applied so far
	WaitApplied  func(ctx context.Context, index uint64) error

	Rotate      func(context.Context) error
	ActiveEmpty func() bool // nothing but merges has happened since the last rotation
	ErasureLate func() bool // erasure cannot wait for the archive any longer

	Propose func(ctx context.Context, cmd []byte) (apply.Result, uint64, error)
	Guard   *cloneguard.Guard

	// Prepare must succeed in each term before anything is uploaded.
	Prepare func(context.Context) error
	// Tier writes the tier until its context ends. It runs while this node leads and archives.
	Tier func(context.Context)
}

// Archiver is the part of a replica that writes the archive. Its methods may be used by many goroutines.
type Archiver struct {
	Options
	problems *background.Problems
	calls    chan struct{} // a semaphore for the calls of detach

	mu       sync.Mutex
	progress progress // Guarded by mu.
	damaged  []string // Guarded by mu. Objects that have failed their check since the last base.
}

// The jobs that an archiver does side by side.
const (
	surveying     background.Job = "survey"
	uploadingLog  background.Job = "upload-log"
	uploadingBase background.Job = "upload-base"
	sweeping      background.Job = "sweep"
	scrubbing     background.Job = "scrub"
	locking       background.Job = "extend-locks"
	comparing     background.Job = "compare-nodes"
	following     background.Job = "follow-leader"
)

// leaderJobs are the jobs of a leader, in the order in which the status prefers their errors.
var leaderJobs = []background.Job{surveying, uploadingLog, uploadingBase, sweeping, scrubbing, locking, comparing}

// New makes an archiver.
func New(o Options) *Archiver {
	o.UploadEvery = cmp.Or(o.UploadEvery, UploadEveryDefault)
	o.CheckEvery = cmp.Or(o.CheckEvery, CheckEveryDefault)
	problems := &background.Problems{Logger: o.Logger, Recovered: "archiving recovered",
		Failed: "archiving failed; the node tries again by itself; if this lasts, see docs/runbooks/archive.md"}
	return &Archiver{Options: o, problems: problems, calls: make(chan struct{}, callsMax)}
}

// Run works until ctx ends.
func (a *Archiver) Run(ctx context.Context) {
	now := a.NowMs()
	a.update(func(p *progress) { p.completeMs = now })
	if a.Control != nil {
		defer tick.Start(ctx, a.followLoop)()
	}
	a.Node.Leader().Lead(ctx, a.archive)
}

// archive works for one term, under one writer ID. It surveys the bucket to learn where to continue, and then uploads.
// Whenever the bucket turns out not to be as expected, it surveys again.
func (a *Archiver) archive(ctx context.Context) {
	defer func() {
		a.update(func(p *progress) { p.surveyed, p.idle = false, false })
		a.problems.Clear(leaderJobs...)
		a.problems.Clear(following)
	}()
	if a.Control != nil {
		defer tick.Start(ctx, a.compareLoop)()
	}

	// The names of all objects carry the writer ID, so that comes first. These steps fail only when ctx ends.
	_ = a.retry(ctx, surveying, retryMax, func() error { return a.beginWriter(ctx) })
	_ = a.retry(ctx, surveying, retryMax, func() error { return a.read(ctx, a.Prepare) })
	defer a.startDetached(ctx, a.Guard.Lead)()

	var why error // the reason for the next survey
	for ctx.Err() == nil {
		err := a.retry(ctx, surveying, retryMax, func() error { return a.survey(ctx, errors.Is(why, errSegmentLost)) })
		why = err
		if err == nil {
			why = a.upload(ctx)
		}

		// The loops of upload have ended, and their problems with them.
		a.update(func(p *progress) { p.surveyed, p.idle = false, false })
		a.problems.Clear(uploadingLog, uploadingBase, sweeping, scrubbing, locking)
		a.problems.Report(ctx, surveying, why)
		tick.Pause(ctx, retryMin)
	}
}

// upload runs the loops of a leader until ctx ends or one of them needs a new survey. It returns the reason.
func (a *Archiver) upload(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	// The calls of the other loops end with the cause. It only quotes the reason, or they would take their own objects for
	// missing or damaged.
	restart := func(reason error) { cancel(fmt.Errorf("%v", reason)) }

	defer tick.Start(ctx, func(ctx context.Context) { restart(a.logLoop(ctx)) })()
	defer tick.Start(ctx, func(ctx context.Context) { restart(a.scrubLoop(ctx)) })()
	defer tick.Start(ctx, a.baseLoop)()
	defer tick.Start(ctx, a.lockLoop)()
	defer a.startDetached(ctx, a.watchLoop)()
	defer a.startDetached(ctx, a.Tier)()
	return a.sweepLoop(ctx)
}

// needsSurvey reports whether an error says that the bucket is not as the leader thought.
func needsSurvey(err error) bool {
	return errors.Is(err, errLost) || errors.Is(err, errDamaged) || errors.Is(err, errSignerRevoked)
}

// retry repeats a step until it succeeds, the bucket needs a survey, or ctx ends.
func (a *Archiver) retry(ctx context.Context, job background.Job, pauseMax time.Duration, step func() error) error {
	backoff := tick.Backoff{Min: retryMin, Max: pauseMax}
	for {
		err := step()
		a.problems.Report(ctx, job, err)
		if err == nil || needsSurvey(err) || !tick.Pause(ctx, backoff.Next()) {
			return err
		}
	}
}

func (a *Archiver) cluster() string { return a.View().ClusterID() }

func (a *Archiver) writer() archive.Writer {
	return archive.Writer{Cluster: a.cluster(), ID: a.View().Writers().Current(), Node: a.Node.ID(),
		Recipients: a.Recipients, Signer: a.Identity.Signer()}
}
