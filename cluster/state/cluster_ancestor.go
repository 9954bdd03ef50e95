package state

import (
	"cmp"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const (
	ancestorsMax = 32 // Beyond this number, the oldest ancestor is forgotten.

	// ancestorEndsMax keeps repeated imports from growing an ancestor for ever. That many end offsets take 16 MiB.
	ancestorEndsMax = 1 << 20
)

// Ancestor is a cluster from which this one was recovered or restored, as of the last entry that both have. The
// ancestor may have had later entries, which are called the lost tail.
type Ancestor struct {
	Cluster string
	Epoch   timeline.Epoch
	Index   uint64
	Chain   timeline.Chain
	TimeMs  int64                // log time, unix ms
	Members []memberstate.Member // its nodes, except removed ones and standbys; only the fields of SetMember are set

	ends []topic.Position // the end offsets of its partitions and of their restored successors, sorted by partition id
}

// End returns the offset after the last record of a partition that this cluster has inherited from the ancestor. It
// returns false if the ancestor did not have the partition.
func (a *Ancestor) End(id topic.PartitionID) (topic.Offset, bool) {
	i, ok := slices.BinarySearchFunc(a.ends, id, func(p topic.Position, id topic.PartitionID) int {
		return cmp.Compare(p.Partition, id)
	})
	if !ok {
		return 0, false
	}
	return a.ends[i].Offset, true
}

// Ancestors lists the latest 32 ancestors, the oldest first.
func (v *View) Ancestors() []*Ancestor { return v.ancestors }

// EndOfEpoch returns the highest epoch of this cluster and its ancestors that is not above e, and where it ends in a
// partition. A reader that got to a later offset in epoch e has read records that this cluster does not have. For an
// epoch before all that are remembered it returns e and 0.
func (v *View) EndOfEpoch(id topic.PartitionID, e timeline.Epoch) (timeline.Epoch, topic.Offset) {
	if e >= v.Epoch() {
		return v.Epoch(), v.NextOffset(id)
	}
	for _, a := range slices.Backward(v.ancestors) {
		if a.Epoch <= e {
			end, _ := a.End(id)
			return a.Epoch, end
		}
	}
	return e, 0
}

// inheritedEnd returns where a partition ended at the last recovery, or 0 if it is newer.
func (v *View) inheritedEnd(id topic.PartitionID) (end topic.Offset) {
	if len(v.ancestors) > 0 {
		end, _ = v.ancestors[len(v.ancestors)-1].End(id)
	}
	return end
}

// epochOf returns the epoch in which an offset was assigned. For a future offset, that is the current epoch.
func (v *View) epochOf(id topic.PartitionID, at topic.Offset) timeline.Epoch {
	for _, a := range v.ancestors {
		if end, _ := a.End(id); at < end {
			return a.Epoch
		}
	}
	return v.Epoch()
}

// addAncestor records the cluster as it was before the current entry.
func (m *Machine) addAncestor() {
	old := m.View()
	a := &Ancestor{Cluster: m.next.clusterID, Epoch: m.next.Epoch(), Index: old.Applied(), Chain: old.chain,
		TimeMs: old.TimeMs()}
	for _, member := range old.Members() {
		if !member.Removed && !member.Standby {
			a.Members = append(a.Members,
				memberstate.Member{Node: member.Node, Disk: member.Disk, Peer: member.Peer, Client: member.Client,
					Software: member.Software})
		}
	}

	for p := range old.Partitions() {
		a.ends = append(a.ends, topic.Position{Partition: p.ID, Offset: p.Next})
	}

	kept := m.next.ancestors[max(len(m.next.ancestors)+1-ancestorsMax, 0):]
	m.next.ancestors = append(slices.Clone(kept), a)
}

// Tags of items in a chunk of ancestors.
const (
	ancestorTag    = 0
	ancestorEndTag = 1
)

func (a *Ancestor) item(f *codec.Fields) {
	checkpoint.Tag(f, ancestorTag)
	codec.Str(f, &a.Cluster, field.ClusterIDBytesMax)
	codec.UintMax(f, &a.Epoch, math.MaxInt32)
	codec.Uint(f, &a.Index)
	codec.Uint(f, &a.Chain)
	codec.UintMax(f, &a.TimeMs, field.TimeMsMax)
	codec.Packed(f, &a.Members, memberstate.MembersMax, (*memberstate.Member).Fields)
}

func ancestorEndItem(end *topic.Position) checkpoint.Item {
	return func(f *codec.Fields) { checkpoint.Tag(f, ancestorEndTag); field.Position(end, f) }
}

// writeAncestors writes each ancestor, followed by its end offsets. It writes no chunk if there are no ancestors.
func (v *View) writeAncestors(w *checkpoint.Writer) {
	if len(v.ancestors) > 0 {
		w.Begin(checkpoint.Ancestors)
	}
	for _, a := range v.ancestors {
		w.Add(a.item)
		checkpoint.AddAll(w, checkpoint.Ancestors, slices.Values(a.ends),
			func(end topic.Position) checkpoint.Item { return ancestorEndItem(&end) })
	}
}

// readAncestor reads an ancestor, or an end offset of the ancestor that was read last.
func (r *restorer) readAncestor(c *codec.Cursor) error {
	v := &r.m.next
	n := len(v.ancestors)
	if n == 0 || checkpoint.TagOf(*c) == ancestorTag {
		a := new(Ancestor)
		if checkpoint.Read(c, a.item) {
			inOrder := a.Epoch < v.Epoch() && (n == 0 || a.Epoch > v.ancestors[n-1].Epoch)
			if n == ancestorsMax || !inOrder {
				return checkpoint.Errorf("ancestor %q is out of order, or one too many", a.Cluster)
			}
		}
		v.ancestors = append(v.ancestors, a)
		return nil
	}

	var end topic.Position
	a := v.ancestors[n-1]
	if checkpoint.Read(c, ancestorEndItem(&end)) && len(a.ends) > 0 && end.Partition <= a.ends[len(a.ends)-1].Partition {
		return checkpoint.Errorf("partition %d of ancestor %q is out of order", end.Partition, a.Cluster)
	}

	a.ends = append(a.ends, end)
	return nil
}

// inheritEpochs gives the partitions of a restored topic the end offsets that its former partitions have in each
// ancestor. Otherwise a Kafka consumer whose last record is from an earlier epoch would go back to the first offset.
func (m *Machine) inheritEpochs(former []topic.PartitionID, t *topicstate.Topic) {
	view := &m.next
	view.ancestors = slices.Clone(view.ancestors)

	for i, a := range view.ancestors {
		var added []topic.Position
		for index, id := range former {
			// The former ids are the importer's word, so an end must not lie beyond the restored partition.
			part := m.topics.Find(t.Partitions[index])
			end, had := a.End(id)
			_, known := a.End(part.ID())
			if had && !known {
				added = append(added, topic.Position{Partition: part.ID(), Offset: min(end, part.Next())})
			}
		}
		if len(added) == 0 || len(a.ends) >= ancestorEndsMax {
			continue
		}

		changed := *a
		changed.ends = slices.Concat(a.ends, added)
		slices.SortFunc(changed.ends, func(x, y topic.Position) int { return cmp.Compare(x.Partition, y.Partition) })
		view.ancestors[i] = &changed
	}
}
