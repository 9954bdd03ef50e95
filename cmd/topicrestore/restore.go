package topicrestore

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/topicimport"
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/bucket"
)

// abortTimeout limits the attempt to drop an import that has failed. It is long enough for an election.
const abortTimeout = 30 * time.Second

var (
	// ErrNeedsNewName means that the topic can return only as a copy.
	ErrNeedsNewName = errors.New("restore a copy under a new name, with --as NEW")
	// ErrUnfinished is part of every error after which the import still exists.
	ErrUnfinished = errors.New("the name stays reserved for a day: run the command again to resume, or give up with " +
		"--abort")
)

// Options say what to restore. They need Topic, and either Archive or Snapshot.
type Options struct {
	Topic string // the name in the archive or the snapshot
	As    string // the name of a copy; "" restores the topic itself

	Archive      func(context.Context) (*archive.Catalog, error) // lists the bucket again at each call
	TrustRevoked []string                                        // as in recovery.ArchiveOptions
	Removal      uint64                                          // the entry of the removal; 0 if there is only one
	Entry        uint64                                          // if not 0, the topic as it was after this entry

	Snapshot func() (io.Reader, error) // returns the decrypted snapshot from its start
	Bucket   bucket.Bucket             // has the tiered records that the snapshot lacks; may be nil

	Settings        protocol.TopicSpec // new values for the settings in Changed
	Changed         []string
	RepeatForGroups bool   // accepts that existing groups match a copy
	Scratch         string // the folder for a temporary file; "" is that of the system

	// Confirm is called before any record is written, and again if the plan changes. Its error ends the restore. It may
	// be nil.
	Confirm func(*Result) error

	// Progress says what the restore does now. total is 0 if the step has no measure. It may be nil.
	Progress func(step string, done, total uint64)
}

// restore is one call of Run.
type restore struct {
	Options
	client *client.Client
	name   string // the name that the topic gets

	source  *recovery.TopicSource
	history recovery.TopicHistory // empty unless the source is a removal
	spec    protocol.TopicSpec    // the settings of the source, with the operator's changes
	begun   *protocol.ImportBegun
	stored  uint64 // how many offsets the import has, including those of earlier runs
	result  Result

	laterGroupRemovals []archive.Change // between the removal and the reservation; proveNameUnused finds them

	declined    bool   // the operator has not accepted the plan
	sizeWarning string // what max_bytes means for the restored records; "" if there is no such limit
}

// Run restores a topic, or resumes an earlier restore of it by the same identity. It goes on through elections. If it
// succeeds, the topic is in use.
//
// It drops the import if the source is damaged or a disk is full. After other errors it keeps the records that it has
// written, and the error wraps ErrUnfinished. With several removals and no choice, the error is a *ChoiceError.
func Run(ctx context.Context, c *client.Client, o Options) (*Result, error) {
	r := &restore{Options: o, client: c, name: cmp.Or(o.As, o.Topic)}
	if r.Progress == nil {
		r.Progress = func(string, uint64, uint64) {}
	}

	if err := r.openSource(ctx); err != nil {
		return nil, r.withEarlierImport(ctx, err)
	}
	if err := r.begin(ctx); err != nil {
		return nil, err
	}
	if r.begun.Done {
		return &r.result, nil
	}

	if err := r.complete(ctx); err != nil {
		return nil, r.dropOrKeep(ctx, err)
	}

	return &r.result, nil
}

func (r *restore) isCopy() bool { return r.name != r.Topic }

// begin reserves the name, or learns how far an earlier run has come.
func (r *restore) begin(ctx context.Context) (err error) {
	s := r.source
	r.spec, err = setting.Topic.Alter(&s.Topic.Spec, &r.Settings, r.Changed, format.Latest)
	if err != nil {
		return fmt.Errorf("change the settings: %w", err)
	}

	request := &protocol.ImportBegin{Name: r.name, Spec: r.spec, Source: protocol.ImportSource{
		Cluster:     s.View.ClusterID(),
		Index:       s.Index,
		Chain:       uint64(s.Chain),
		Topic:       r.Topic,
		Incarnation: uint64(s.Topic.Incarnation),
	}}
	request.AddedMs = s.Topic.AddedMs // Groups need these times to keep the order of a key that has changed partitions.
	if !r.isCopy() {
		request.CreatedMs = s.Topic.CreatedMs
	}
	for _, p := range s.Partitions {
		request.Ranges = append(request.Ranges, protocol.ImportRange{From: int64(p.Low), End: int64(p.Next)})
		r.result.Offsets += uint64(p.Next - p.Low)
	}

	r.begun, err = ask[*protocol.ImportBegun](ctx, r, request)

	// If the name was purged since its removal, the operator wants to undo that, and an earlier restore is no success.
	inUse := errors.Is(err, client.ErrExists) || err == nil && r.begun.Done
	if advice := purgeAdvice(r.history.Purges, s.Index); inUse && advice != "" && !r.isCopy() {
		return fmt.Errorf("topic %s %w; %s; to undo the earlier removal, %w", r.name, client.ErrExists, advice,
			ErrNeedsNewName)
	}
	if errors.Is(err, client.ErrExists) && !r.isCopy() && r.hasEmptySuccessor(ctx) {
		return fmt.Errorf("topic %s %w, but has never had a record; to get the name back, stop its publishers, run "+
			"'waxwing topic rm %[1]s', and restore again with --removal %[3]d; or %[4]w", r.name, client.ErrExists, s.Index,
			ErrNeedsNewName)
	}
	if errors.Is(err, client.ErrExists) {
		return fmt.Errorf("topic %s %w; leave it as it is, and %w", r.name, client.ErrExists, ErrNeedsNewName)
	}
	if err != nil {
		return err
	}

	if r.begun.Done && r.isCopy() {
		if err := r.checkEarlierCopy(ctx); err != nil {
			return err
		}
	}

	if !r.begun.Done {
		if len(r.begun.Next) != len(s.Partitions) {
			return fmt.Errorf("the broker reports %d partitions instead of %d; report this bug", len(r.begun.Next),
				len(s.Partitions))
		}
		for i, p := range s.Partitions {
			r.stored += uint64(topic.Offset(r.begun.Next[i]) - p.Low)
		}
	}

	r.result.Name = r.name
	r.result.Cluster = s.View.ClusterID()
	r.result.Index = s.Index
	r.result.Time = time.UnixMilli(s.View.TimeMs()).UTC()
	r.result.Partitions = len(s.Partitions)
	r.result.ResumedAt = r.stored
	r.result.AlreadyDone = r.begun.Done
	return nil
}

// checkEarlierCopy fails if the copy that an earlier run has made lacks records by now. It asks the cluster, because
// the source has only the history of the original.
func (r *restore) checkEarlierCopy(ctx context.Context) error {
	info, err := r.client.Topics().Get(ctx, r.name)
	if err != nil {
		return err
	}

	for i, p := range r.source.Partitions {
		if i >= len(info.Offsets) || topic.Offset(info.Offsets[i].Low) > p.Low {
			return fmt.Errorf("topic %s %w from an earlier run, but a purge or its retention has deleted records since; %w",
				r.name, client.ErrExists, ErrNeedsNewName)
		}
	}

	return nil
}

// hasEmptySuccessor reports whether the topic that has the name now has given out no offset.
func (r *restore) hasEmptySuccessor(ctx context.Context) bool {
	info, err := r.client.Topics().Get(ctx, r.name)
	for _, p := range info.Offsets {
		if p.Next > 0 {
			return false
		}
	}

	return err == nil
}

// complete takes an import from its beginning to its end.
func (r *restore) complete(ctx context.Context) error {
	// The run that wrote the first record has taken these steps.
	if !r.isCopy() && r.stored == 0 {
		if err := r.proveNameUnused(ctx); err != nil {
			return err
		}

		beforeRemoval, err := r.removedDeadLetterTopics(ctx)
		if err != nil {
			return fmt.Errorf("look for removed dead-letter topics: %w", err)
		}

		for i, chunk := range r.source.View.ExportPositions(r.exportedTopic(), beforeRemoval, r.prunedGroups()...) {
			request := &protocol.ImportPositions{Name: r.name, ID: r.begun.ID, Number: uint64(i), Piece: chunk}
			if _, err := topicimport.Step(ctx, r.client, r.name, request); err != nil {
				return err
			}
		}
	}

	plan, err := r.plan(ctx)
	if err != nil {
		return err
	}

	r.source.Scratch = r.Scratch
	if err := r.fitLimits(ctx, plan); err != nil {
		return err
	}
	if err := r.confirm(ctx, plan); err != nil {
		return err
	}

	if err := r.sendRecords(ctx); err != nil {
		return err
	}

	return r.end(ctx, plan)
}

// end makes the topic visible. If groups have changed since the operator saw the plan, the operator is asked again.
func (r *restore) end(ctx context.Context, confirmed *protocol.ImportPlanned) error {
	for {
		request := &protocol.ImportEnd{Name: r.name, ID: r.begun.ID, Spec: r.spec, Digest: confirmed.Digest,
			AllowOthers: r.RepeatForGroups}
		request.Spec.Queue = confirmed.Queue

		_, refusal := topicimport.Step(ctx, r.client, r.name, request)
		if !errors.Is(refusal, client.ErrConflict) {
			return refusal
		}

		plan, err := r.plan(ctx)
		if err != nil {
			return err
		}
		if bytes.Equal(plan.Digest, confirmed.Digest) {
			return refusal
		}

		if err := r.confirm(ctx, plan); err != nil {
			return err
		}
		confirmed = plan
	}
}

// dropOrKeep drops the import unless it is worth resuming after cause. It adds to the error what is left.
func (r *restore) dropOrKeep(ctx context.Context, cause error) error {
	switch {
	case r.declined && r.stored == 0:
	case ctx.Err() != nil: // An interrupted download may look like damage.
		return fmt.Errorf("%w; %w", cause, ErrUnfinished)
	case recovery.IsDamage(cause), errors.Is(cause, client.ErrInvalid), errors.Is(cause, ErrNeedsNewName):
	case errors.Is(cause, recovery.ErrScratch), errors.Is(cause, client.ErrFull):
	case errors.Is(cause, client.ErrNotFound): // Somebody else has dropped it.
		return cause
	default:
		return fmt.Errorf("%w; %w", cause, ErrUnfinished)
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortTimeout)
	defer cancel()

	_, err := topicimport.Step(ctx, r.client, r.name, &protocol.ImportAbort{Name: r.name, ID: r.begun.ID})
	if err != nil {
		return fmt.Errorf("%w; aborting the restore failed, too: %w; %w", cause, err, ErrUnfinished)
	}

	next := "see docs/runbooks/deleted-topic.md"
	switch {
	case errors.Is(cause, client.ErrFull):
		next = "make room on the nodes, and run the command again"
	case errors.Is(cause, client.ErrInvalid):
		next = "if the broker has refused the backup's records, try another backup; " + next
	}
	if !r.isCopy() && !errors.Is(cause, ErrNeedsNewName) {
		next = "do not create or publish to " + r.name + ", or it may return only under another name; " + next
	}

	return fmt.Errorf("%w; nothing was restored; %s", cause, next)
}

// ask sends a step of the import whose answer has the type A.
func ask[A protocol.Message](ctx context.Context, r *restore, step protocol.Message) (A, error) {
	message, err := topicimport.Step(ctx, r.client, r.name, step)

	answer, ok := message.(A)
	if err == nil && !ok {
		err = fmt.Errorf("the broker responded to %v with %v; report this bug", step.Kind(), message.Kind())
	}

	return answer, err
}
