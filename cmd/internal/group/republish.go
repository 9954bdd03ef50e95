package group

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const (
	// unpurgedMax is how many dead letters are published before they are purged. After a crash, a late repeat can double
	// that many.
	unpurgedMax = 100

	// lastPurgeTimeout is how long a command that fails or is interrupted tries to purge what it has published.
	lastPurgeTimeout = 5 * time.Second
)

// republisher publishes the selected dead letters whose originals are gone, and then purges them
// (docs/internals/groups.md).
type republisher struct {
	*deadSelection
	targets map[string]*republishTarget // by name, the topics that check has accepted

	published uint64
	repeated  uint64 // how many of those an earlier run had published already
}

// republishTarget is a topic that gets records again.
type republishTarget struct {
	client.TopicInfo

	// By partition: the records that the limits must keep, and at least their bytes.
	records, bytes map[uint32]uint64
}

// isOrphan reports whether a record can run again only if its dead letter is published.
func isOrphan(r *client.DeadRecord) bool { return r.Gone && r.DeadLetterTopic != "" }

// check returns an error unless all the dead letters may be published and purged, and the group would get them.
func (p *republisher) check(ctx context.Context) error {
	group, err := p.client.Groups().Get(ctx, p.group)
	if err != nil {
		return err
	}

	var items []*client.DeadRecord
	checkPurge := func() error {
		if err := p.client.Groups().CheckPurge(ctx, p.group, items...); err != nil {
			return fmt.Errorf("--republish also purges the dead letters from topic %s: %w", group.DeadLetter, err)
		}
		return nil
	}

	for r, err := range p.stillDead(p.client.Groups().PeekDeadRecords(ctx, p.group)) {
		switch {
		case err != nil:
			return err
		case !isOrphan(r):
			continue
		}

		if p.targets[r.Topic] == nil {
			if p.targets[r.Topic], err = p.checkTopic(ctx, &group, r.Topic); err != nil {
				return err
			}
		}
		if err := p.targets[r.Topic].reserve(r); err != nil {
			return err
		}

		items = append(items, withoutBody(r))
		if len(items) == deadChunk {
			if err := checkPurge(); err != nil {
				return err
			}
			items = nil
		}
	}

	return checkPurge()
}

// withoutBody returns only what a purge needs, so that a list of records takes little memory.
func withoutBody(r *client.DeadRecord) *client.DeadRecord {
	return &client.DeadRecord{DeadRecord: protocol.DeadRecord{Item: r.Item}}
}

// checkTopic returns a topic if the caller may publish to it, and the group consumes it.
func (p *republisher) checkTopic(ctx context.Context, group *client.GroupInfo, name string) (*republishTarget, error) {
	if !group.Matches(topic.Name(name)) {
		return nil, fmt.Errorf("group %s does not consume %s any more, and would not get its records; add the topic "+
			"with 'waxwing group alter', or choose another with --topic", p.group, name)
	}

	decision, err := admin.New(p.client).Policy().Explain(ctx, "", policy.Publish.String(), name)
	if err != nil {
		return nil, err
	}
	if !decision.Allow {
		return nil, &cli.ExitError{Code: cli.ExitDenied,
			Err: fmt.Errorf("--republish needs publish on %s; ask an admin for that permission", name)}
	}

	// A removed topic is not created automatically, because it would come back with other settings.
	info, err := p.client.Topics().Get(ctx, name)
	if err != nil {
		return nil, err
	}
	if slices.Contains(group.Unattached, name) {
		return nil, fmt.Errorf("the queue %s keeps no records for group %s; first attach the group by starting a worker",
			name, p.group)
	}

	target := &republishTarget{TopicInfo: info, records: map[uint32]uint64{}, bytes: map[uint32]uint64{}}
	for _, stored := range info.Offsets {
		count := p.needed(group, &info, stored)
		if count == 0 {
			continue
		}

		// The broker does not say how many bytes a partition has, so all those of the topic count.
		target.records[stored.Partition] = count
		target.bytes[stored.Partition] = info.Bytes + info.TieredBytes
	}
	return target, nil
}

// needed returns how many records of a partition, at most, its limits must keep.
func (p *republisher) needed(group *client.GroupInfo, t *client.TopicInfo, stored protocol.PartitionInfo) uint64 {
	all := uint64(stored.Next - stored.Low)

	// A queue counts the unfinished jobs of all its groups. The broker tells their number only for the whole topic.
	if t.Queue {
		var unfinished uint64
		for _, g := range t.Attached {
			unfinished += g.Pending + g.Dead
		}
		return min(all, unfinished)
	}

	// A plain topic counts every record after the group's oldest job. Parked and replayed jobs may lie anywhere, and so
	// may those that this command is about to replay.
	replaysOriginals := p.orphans < p.count
	for _, position := range group.Positions {
		isHere := position.Topic == t.Name && position.Partition == stored.Partition
		if isHere && position.Parked == 0 && position.Replayed == 0 && !replaysOriginals {
			return uint64(max(stored.Next-position.AckFloor, 0))
		}
	}
	return all
}

// reserve counts a record towards the limits of the topic. Beyond those, retention would delete jobs whose dead letters
// are purged by then.
func (t *republishTarget) reserve(r *client.DeadRecord) error {
	partition := t.partitionOf(r)
	t.records[partition]++
	t.bytes[partition] += uint64(len(r.Encoded))

	var limit string
	switch {
	case t.RefusesWhenFull: // The publish waits for room.
		return nil
	case t.MaxRecords > 0 && t.records[partition] > t.MaxRecords:
		limit = "max_records"
	case t.MaxBytes > 0 && t.bytes[partition] > t.MaxBytes:
		limit = "max_bytes"
	default:
		return nil
	}

	return fmt.Errorf("partition %d of %s could exceed its %s, and delete records before they run; raise that limit, "+
		"take fewer at a time with -n, or first replay without --republish and let the workers catch up",
		partition, t.Name, limit)
}

// partitionOf returns the partition of the original, which its publisher may have chosen by a rule of its own. In a
// topic that was created again, that number means nothing, so the key decides.
func (t *republishTarget) partitionOf(r *client.DeadRecord) uint32 {
	isNewTopic := t.Created.After(r.Died) || r.Partition >= t.Partitions
	if isNewTopic && r.Key != nil {
		return topic.PartitionFor(r.Key, t.Partitions)
	}
	return r.Partition % t.Partitions
}

// warn says how publishing differs from a replay. It asks only if that can replace newer records.
func (p *republisher) warn() error {
	p.a.Warnf("warning: publishing %s anew; other groups and subscribers of the topic will get them, too",
		cli.Plural(int(p.orphans), "dead letter"))
	p.a.Warnf("warning: if this command does not finish, run it again within ten minutes and as the same identity; " +
		"otherwise records may be published twice")

	for _, name := range slices.Sorted(maps.Keys(p.targets)) {
		if !p.targets[name].Compact {
			continue
		}

		p.a.Warnf("warning: %s is compacted, so each record replaces the latest one of its key, even a newer one", name)
		if err := p.a.Confirm("Publish to " + name + "?"); err != nil {
			return err
		}
	}

	return nil
}

// run publishes the dead letters one after the other, which keeps their order, and purges those that are acknowledged.
func (p *republisher) run(ctx context.Context) error {
	unpurged, err := p.publishAll(ctx)

	// This purge is tried even after an interrupt, so that a later run cannot double these records.
	if err != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), lastPurgeTimeout)
		defer cancel()
	}

	_, purgeErr := p.client.Groups().Purge(ctx, p.group, unpurged...)
	if purgeErr != nil {
		p.a.Warnf("warning: published, but perhaps still listed as dead: %s; to avoid duplicates, "+
			"run this command again within ten minutes", cli.Plural(len(unpurged), "record"))
	}
	if p.repeated > 0 {
		p.a.Infof("an earlier run had published %d of them, so they were only purged", p.repeated)
	}

	return errors.Join(err, purgeErr)
}

// publishAll publishes the dead letters, and purges them now and then. It returns those that are still to be purged.
func (p *republisher) publishAll(ctx context.Context) (unpurged []*client.DeadRecord, _ error) {
	progress := p.a.StartProgress("republishing")
	defer progress.Stop()

	var refused int
	var firstRefusal error

	for r, err := range p.stillDead(p.client.Groups().PeekDeadRecords(ctx, p.group)) {
		if err != nil {
			return unpurged, err
		}

		// A topic is missing if its originals were still there during the check.
		target := p.targets[r.Topic]
		if !isOrphan(r) || target == nil {
			continue
		}

		err := p.publish(ctx, target, r)
		if concernsOneRecord(err) {
			refused++
			if firstRefusal == nil {
				firstRefusal = fmt.Errorf("%s/%d@%d stays dead: %w", r.Topic, r.Partition, r.Offset, err)
			}
			continue
		}
		if err != nil {
			return unpurged, fmt.Errorf("%w; to go on, run this command again", err)
		}

		unpurged = append(unpurged, withoutBody(r))
		if len(unpurged) == unpurgedMax {
			if _, err := p.client.Groups().Purge(ctx, p.group, unpurged...); err != nil {
				return unpurged, err
			}
			unpurged = nil
			progress.Setf("republished %d of %d", p.published, p.orphans)
		}
	}

	if refused > 0 {
		return unpurged, fmt.Errorf("the broker has refused %s; %w", cli.Plural(refused, "record"), firstRefusal)
	}
	return unpurged, nil
}

// publish publishes one dead letter, unless the caller has done that in the last ten minutes.
func (p *republisher) publish(ctx context.Context, target *republishTarget, r *client.DeadRecord) error {
	key := fmt.Sprintf("dead-letter/%d/%d/%d", r.GroupID, r.Item.DeadLetterID, r.Item.DeadLetterOffset)

	// As in a replay, the job must not expire before a worker gets it. It will be the last copy.
	record := r.Record
	record.TTL = 0

	ack, err := p.client.Publish(ctx, target.Name, record, client.IdempotencyKey(key),
		client.ToPartition(target.partitionOf(r)), client.ExpectIncarnation(target.Incarnation))
	if errors.Is(err, client.ErrConflict) {
		return fmt.Errorf("an earlier run has published it, and the topic has changed since; to publish it once more, "+
			"wait ten minutes: %w", err)
	}
	if err != nil {
		return err
	}

	p.published++
	if ack.Duplicate {
		p.repeated++
	}
	return nil
}

// concernsOneRecord reports whether a publish was refused for a reason that other records may not share.
func concernsOneRecord(err error) bool {
	rejected, ok := errors.AsType[*client.RejectedError](err)
	codes := []protocol.Code{protocol.CodeTooLarge, protocol.CodeInvalid, protocol.CodeConflict}
	return ok && slices.Contains(codes, rejected.Code)
}
