package session

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/importstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const (
	// importHeadroomMax caps the space above the disk guard that an import leaves to the publishers of other topics.
	// Otherwise that is a quarter of the guard.
	importHeadroomMax = 256 << 20

	// importSpaceWait is how long an import is told to try again before its disk counts as full. Merges and the trimming
	// of the raft log free space meanwhile.
	importSpaceWait = 10 * time.Second
)

// FindImport returns the import that a request names, which may be done, and a view that has it. It compares the name
// too, because the caller's rights were checked on that.
func FindImport(c *Caller, name string, id uint64) (*state.View, *importstate.Import, *apierror.Error) {
	// After a reconnect, this node may not have applied the beginning yet.
	if c.Node.Replica.View().ImportByID(topic.Incarnation(id)) == nil {
		if fail := c.After(protocol.AfterLinearizable); fail != nil {
			return nil, nil, fail
		}
	}

	view := c.Node.Replica.View()
	imp := view.Import(topic.Name(name))
	if imp == nil || uint64(imp.ID) != id || imp.By != string(c.Peer.Principal) {
		return nil, nil, apierror.Rejected(protocol.CodeNotFound, fmt.Sprintf("you have no such restore of topic %s: it "+
			"was aborted, or dropped after a day without progress; start it again", name))
	}

	return view, imp, nil
}

// importAppend is an IMPORT_APPEND on its way into the log.
type importAppend struct {
	caller  *Caller
	request *protocol.ImportAppend
	batches []batch.Batch // parsed, but their records are not validated yet
	size    int           // the sum of their batch.ImportSize
	records int           // the unpacked bytes of their records
	tiered  bool
}

// AppendImport is Caller.Publish for the batches of an import. It has the same order, window and quotas.
func AppendImport(c *Caller, id uint64, m *protocol.ImportAppend) error {
	a := &importAppend{caller: c, request: m}
	if fail := a.parse(); fail != nil {
		c.Answer(id, nil, fail.WithOutcome(protocol.OutcomeRejected))
		return nil
	}

	if err := c.PaceBacklog(topic.Name(m.Name), a.records); err != nil {
		return err
	}

	// The state machine writes the caller's identity into every batch.
	size := state.PublishOverheadBytes + a.size + len(a.batches)*len(c.Peer.Principal)
	p := &publication{caller: c, imported: topic.Name(m.Name)}

	return p.propose(id, &protocol.Publish{}, size, a.records, a.command, a.answer)
}

// parse reads the headers of the batches, and stops at the limit of a frame.
func (a *importAppend) parse() *apierror.Error {
	var b batch.Batch
	for rest := a.request.Batches; len(rest) > 0; {
		var err error
		rest, err = batch.Parse(rest, &b)
		if err != nil {
			return apierror.Invalid("batch %d of the frame: %v", len(a.batches), err)
		}

		a.size += batch.ImportSize(&b)
		a.records += batch.UnpackedLen(b.Records)
		a.batches = append(a.batches, b)

		if len(a.batches) > 1 && a.size > protocol.ImportBytes {
			return apierror.From(a.caller.Node.Logger,
				&batch.LimitError{What: "bytes of the batches in a frame", Got: a.size, Max: protocol.ImportBytes})
		}
		if most := a.caller.Node.Limits.BatchBytes; batch.UnpackedLen(b.Records) > most {
			return a.refusal(&b, &batch.LimitError{What: "batch bytes", Got: batch.UnpackedLen(b.Records), Max: most})
		}
	}

	if len(a.batches) == 0 {
		return apierror.Invalid("the frame needs at least one batch")
	}

	return nil
}

// command checks rights, space and records, and encodes the command.
func (a *importAppend) command(auth cluster.AuthVersion) ([]byte, *apierror.Error) {
	c, m := a.caller, a.request
	if _, fail := c.Authorize(Importing, m); fail != nil {
		return nil, fail
	}

	view, imp, fail := FindImport(c, m.Name, m.ID)
	if fail != nil {
		return nil, fail
	}

	t := view.TopicByIncarnation(imp.ID)
	a.tiered = t.Spec.Tiered
	if fail := a.checkSpace(); fail != nil {
		return nil, fail
	}

	// After a gap in the archive, no topic that was removed before it could get its old name back.
	if c.Node.Replica.ArchiveNeedsPause(c.ctx) {
		return nil, apierror.New(protocol.CodeOverloaded,
			"the restore waits for the archive to catch up; if that lasts, see: waxwing cluster status")
	}

	convert := batch.Import{From: imp.Source.Topic, To: imp.Name, Partition: m.Partition, Limits: c.Node.batchLimits(t)}
	managed := a.managedGroups(view, imp)
	stored := make([]byte, 0, a.size)

	for i := range a.batches {
		b := &a.batches[i]
		header, err := convert.Header(b)
		if err == nil && b.IsDeadLetterIn(convert.From) {
			err = checkOrigin(b.Origin)
		}
		if err != nil {
			return nil, a.refusal(b, err)
		}

		// The epoch of a dead letter is the ID of the group that lists it, and that can replay its origin.
		_, isManaged := slices.BinarySearch(managed, topic.GroupID(b.Epoch))
		if isManaged && header.IsDeadLetterIn(imp.Name) {
			header.Epoch = b.Epoch
		}

		stored = batch.Append(stored, &header, b.Records)
	}

	if fail := c.Node.checkStorage(imp.Name, len(stored)); fail != nil {
		return nil, fail
	}

	return state.Encode(&state.AppendImport{ID: imp.ID, Partition: m.Partition, Batches: stored,
		By: string(c.Peer.Principal), SPKI: c.Peer.SPKI, PolicyVersion: auth.Policy,
		Linked: managed[:min(len(managed), importstate.LinkedGroupsMax)]}), nil
}

// checkOrigin refuses an origin that no broker can have given a dead letter. Readers print its topic as it is, and
// Python has no time after the year 9999.
func checkOrigin(o *batch.Origin) error {
	if _, err := topic.ParseName(o.Topic); err != nil {
		return fmt.Errorf("its origin: %w", err)
	}

	if o.Partition >= setting.PartitionsMax || o.TimeMs < 0 || time.UnixMilli(o.TimeMs).UTC().Year() > 9999 {
		return errors.New("the partition or the time of its origin is out of range")
	}

	return nil
}

// managedGroups returns, in order, the groups that send their dead letters to an imported topic, and on which the
// caller has manage. A copy has none.
func (a *importAppend) managedGroups(view *state.View, imp *importstate.Import) (managed []topic.GroupID) {
	if imp.Name != imp.Source.Topic {
		return nil
	}

	groups := slices.AppendSeq(slices.Collect(view.Groups("")), maps.Values(view.RevivedGroups(imp.ID)))
	for _, g := range groups {
		if g.Spec.DeadLetterTopic() == imp.Name && ManagingGroup.Decide(a.caller.Subject(), g.Name).Allow {
			managed = append(managed, g.ID)
		}
	}
	slices.Sort(managed)

	return managed
}

// refusal says which batch is invalid or too large.
func (a *importAppend) refusal(b *batch.Batch, err error) *apierror.Error {
	text := fmt.Sprintf("offset %d of partition %d: %v", b.BaseOffset, a.request.Partition, err)
	if _, large := errors.AsType[*batch.LimitError](err); large {
		return apierror.New(protocol.CodeTooLarge, text+"; give all nodes the limits and the memory that they had when "+
			"this was published")
	}

	return apierror.Invalid("%s", text)
}

// checkSpace stops an import before this node's disk reaches its guard, which would stop the publishers of all topics.
func (a *importAppend) checkSpace() *apierror.Error {
	c := a.caller
	space := c.Node.Replica.Space()
	needed := space.Guard + min(space.Guard/4, importHeadroomMax)

	if space.Free >= needed {
		c.importBlocked = time.Time{}
		if err := c.Node.Replica.CheckSpace(); err != nil {
			return a.diskFull(err.Error())
		}

		return nil
	}

	text := fmt.Sprintf("a node's disk has %d MiB free, and a restore leaves %d MiB to the other topics; free space, or "+
		"restore the topic as a tiered one", space.Free>>20, needed>>20)

	c.importBlocked = cmp.Or(c.importBlocked, time.Now())
	if time.Since(c.importBlocked) < importSpaceWait {
		return apierror.New(protocol.CodeOverloaded, text)
	}

	return a.diskFull(text)
}

// diskFull returns the error for a full disk. A tiered topic frees space by itself, so its client should try again.
func (a *importAppend) diskFull(text string) *apierror.Error {
	if a.tiered {
		return apierror.Rejected(protocol.CodeOverloaded,
			"a disk is full until records have moved to the bucket; if that lasts, see: waxwing cluster status")
	}

	return apierror.Rejected(protocol.CodeFull, text)
}

// answer converts the outcome of the command.
func (a *importAppend) answer(_ *apply.Result, index uint64, fail *apierror.Error) (protocol.Message, *apierror.Error) {
	switch {
	case fail == nil:
		return &protocol.OK{Applied: index}, nil
	case fail.Code() == protocol.CodeFull: // The leader has refused the command of a follower.
		return nil, a.diskFull(fail.Text())
	}

	return nil, fail
}
