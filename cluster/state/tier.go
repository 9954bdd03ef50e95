package state

import (
	"fmt"
	"math"
	"strings"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// BeginTiering ties the cluster to the bucket whose marker object has this ID. It fails while records of the cluster
// are in another bucket.
type BeginTiering struct{ ID string }

func (c *BeginTiering) Fields(f *codec.Fields) { codec.Str(f, &c.ID, field.ClusterIDBytesMax) }

func (m *Machine) onBeginTiering(c *BeginTiering, _ *apply.Effects) apply.Result {
	if c.ID == m.next.Tiering().ID {
		return apply.Result{}
	}
	for part := range m.topics.All() {
		if part.Tier() != nil {
			return apply.Result{Status: apply.StatusConflict, Text: "another bucket has records of this cluster"}
		}
	}

	m.tier.Begin(c.ID)
	return apply.Result{}
}

// ChangeTiers updates the tiers of partitions, after their new objects were uploaded. Where a tier grows, the disks
// drop the records. A change is left out if its partition is gone, has another tier than expected, or is no longer
// tiered. Result.Count is the number of changes that were applied.
type ChangeTiers struct {
	ID      string // must equal Tiering.ID
	At      uint64 // TierObject.At of the new objects; the command fails if a GCSnapshot is newer
	Changes []tierstate.TierChange
}

func (c *ChangeTiers) Fields(f *codec.Fields) {
	codec.Str(f, &c.ID, field.ClusterIDBytesMax)
	codec.Uint(f, &c.At)
	codec.Packed(f, &c.Changes, tierstate.TierChangesMax, func(c *tierstate.TierChange, f *codec.Fields) {
		codec.Uint(f, &c.Partition)
		f.Fixed(c.Key[:])
		codec.UintMax(f, &c.Before, math.MaxInt64)
		codec.UintMax(f, &c.Low, math.MaxInt64)
		tierstate.TierLinksFields(f, &c.Objects, tierstate.TierObjectsMax)
		tierstate.TierLinksFields(f, &c.Replaced, 1)
		codec.Uint(f, &c.Bytes)
		codec.UintMax(f, &c.Counted, math.MaxInt64)
		codec.UintMax(f, &c.FirstMs, field.TimeMsMax)
	})
}

func (m *Machine) onChangeTiers(c *ChangeTiers, e *apply.Effects) (r apply.Result) {
	if !m.tier.AcceptChange(c.ID, c.At, m.next.Applied()) {
		return apply.Result{Status: apply.StatusConflict, Text: "the objects are in another bucket, or may have been swept"}
	}

	for i := range c.Changes {
		change := &c.Changes[i]
		part := m.topics.Find(change.Partition)
		if part == nil || !m.mayChangeTier(part, change) {
			continue
		}

		// Storage sees an ordinary trim, but the partition's low offset stays: readers get the records from the bucket.
		changed := change.Changed(part.Tier())
		if changed.End > part.Local() {
			e.Trimmed = append(e.Trimmed, topicstate.LowOffset{Partition: part.ID(), Low: changed.End})
		}

		// Retention may have raised the low offset during the upload, so the new tier is trimmed to the current one.
		m.trim(part, change.Low, e)
		m.topics.SetTier(part, changed.Trimmed(part.Low()))
		r.Count++
	}

	m.thinTiers()
	return r
}

// mayChangeTier reports whether a change was prepared for the partition's current tier, and leaves no gap in it.
func (m *Machine) mayChangeTier(part *topicstate.LivePartition, c *tierstate.TierChange) bool {
	switch {
	case c.Low > part.Local(): // The change would delete records that are only on the disks.
		return false
	case part.Tier() == nil && c.Before != 0:
		return false
	case part.Tier() != nil && (c.Before != part.Tier().End || c.Key != part.Tier().Key):
		return false
	case len(c.Objects) == 0: // The change only trims the tier, or corrects its size.
		return part.Tier() != nil
	case c.ReplacesFirst():
		return c.Objects[0].Base == c.Low && c.Low < c.Objects[0].Next
	}

	end := max(c.Before, c.Low)
	for _, object := range c.Objects {
		if object.Base != end || object.Next <= end {
			return false
		}
		end = object.Next
	}

	// Records of open transactions must stay on the disks, because their outcome is not known yet.
	tiered := m.next.TopicByIncarnation(part.Incarnation()).Spec.Tiered
	return tiered && end > part.Local() && end <= m.next.Stable(part.ID())
}

// thinTiers keeps the links of all partitions within the budget.
func (m *Machine) thinTiers() {
	var tiered []*topicstate.LivePartition
	for part := range m.topics.All() {
		if part.Tier() != nil {
			tiered = append(tiered, part)
		}
	}

	for _, part := range tiered {
		limit := tierstate.LinksFor(len(tiered))
		if len(part.Tier().Links) > limit {
			m.topics.SetTier(part, part.Tier().Thinned(limit))
		}
	}
}

// GiveUpRecords declares a range of tiered records lost, so that readers skip it. The proposer has checked that none of
// them can be read from the bucket.
type GiveUpRecords struct {
	Name      topic.Name // used only by DescribeChanges
	Partition topic.PartitionID
	Range     topic.OffsetRange
	By        string
}

func (c *GiveUpRecords) Fields(f *codec.Fields) {
	codec.Str(f, &c.Name, topic.MaxBytes)
	codec.Uint(f, &c.Partition)
	field.OffsetRange(&c.Range, f)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
}

func (m *Machine) onGiveUpRecords(c *GiveUpRecords, _ *apply.Effects) apply.Result {
	part := m.topics.Find(c.Partition)
	if part == nil || c.Range.IsEmpty() || c.Range.End <= part.Low() || c.Range.End > part.Local() {
		return apply.Result{Status: apply.StatusConflict, Text: "these records are deleted, or not in the bucket"}
	}

	tier := *part.Tier()
	tier.Lost = tierstate.WithRange(tier.Lost, c.Range)
	if len(tier.Lost) > tierstate.TierLostMax {
		return apply.Result{Status: apply.StatusConflict,
			Text: fmt.Sprintf("%d ranges of this partition are given up already; purge the oldest records",
				tierstate.TierLostMax)}
	}

	m.topics.SetTier(part, &tier)
	return apply.Result{}
}

// BeginWriter sets the writer ID for all later objects.
type BeginWriter struct{ ID tierstate.WriterID }

func (c *BeginWriter) Fields(f *codec.Fields) { codec.Uint(f, &c.ID) }

func (m *Machine) onBeginWriter(c *BeginWriter, _ *apply.Effects) apply.Result {
	m.tier.BeginWriter(c.ID, m.next.Applied())
	return apply.Result{}
}

// ResumeDeletions records a DeletionsResumed.
type ResumeDeletions struct {
	StoredMs int64
	By       string
}

func (c *ResumeDeletions) Fields(f *codec.Fields) {
	codec.UintMax(f, &c.StoredMs, math.MaxInt64)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
}

func (m *Machine) onResumeDeletions(c *ResumeDeletions, _ *apply.Effects) apply.Result {
	m.tier.ResumeDeletions(tierstate.DeletionsResumed{Index: m.next.Applied(), TimeMs: m.next.TimeMs(),
		StoredMs: c.StoredMs})
	return apply.Result{}
}

// checkTiered checks a topic's new settings against tiering. partitions are those that the topic has so far.
func (k *checker) checkTiered(name topic.Name, partitions []topic.PartitionID, spec *protocol.TopicSpec) error {
	if spec.Tiered && strings.HasPrefix(string(name), "$") {
		return fmt.Errorf("topic %s belongs to the broker, and cannot be tiered", name)
	}

	for _, id := range partitions {
		if (spec.Compact || spec.Queue) && k.parts.Find(id).Tier() != nil {
			return fmt.Errorf("topic %s has records in the bucket, so it can be neither compacted nor a queue; purge "+
				"them first, or copy it to a new topic", name)
		}
	}
	return nil
}

// TierBytes returns the size of the records that only the bucket has, and the number of partitions with such records.
func (v *View) TierBytes() (bytes uint64, partitions int) {
	if v.Tiering().ID == "" { // This saves a walk over all partitions.
		return 0, 0
	}
	return v.SumTiers()
}

func (m *Machine) onChangeGCSnapshots(c *tierstate.ChangeGCSnapshots, _ *apply.Effects) apply.Result {
	if !m.tier.ChangeGCSnapshots(c, m.next.Applied()) {
		return apply.Result{Status: apply.StatusConflict, Text: "the tier has changed meanwhile"}
	}
	return apply.Result{}
}
