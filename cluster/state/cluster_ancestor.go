package state

import (
	"cmp"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Epoch distinguishes a cluster from its ancestors. A recovery, a restore or an Unfence raises it; an election does
// not. Kafka clients get it as the leader epoch of all records (docs/internals/recovery.md).
type Epoch uint32

const (
	// FirstEpoch is not 0, because some Kafka clients send 0 when they mean none.
	FirstEpoch Epoch = 1

	// RecoverEpochMax is the highest epoch that a Recover can ask for. It leaves room for later recoveries within Kafka's
	// 31 bits.
	RecoverEpochMax Epoch = 2_000_000_000

	ancestorsMax = 32 // Beyond this number, the oldest ancestor is forgotten.

	// ancestorEndsMax keeps repeated imports from growing an ancestor for ever. That many end offsets take 16 MiB.
	ancestorEndsMax = 1 << 20
)

// Ancestor is a cluster from which this one was recovered or restored, as of the last entry that both have. The
// ancestor may have had later entries, which are called the lost tail.
type Ancestor struct {
	Cluster string
	Epoch   Epoch
	Index   uint64
	Chain   Chain
	TimeMs  int64    // log time, unix ms
	Members []Member // its nodes, except removed ones and standbys; only the fields of SetMember are set

	ends []Position // the end offsets of its partitions and of their restored successors, sorted by partition id
}

// End returns the offset after the last record of a partition that this cluster has inherited from the ancestor. It
// returns false if the ancestor did not have the partition.
func (a *Ancestor) End(id topic.PartitionID) (topic.Offset, bool) {
	i, ok := slices.BinarySearchFunc(a.ends, id, func(p Position, id topic.PartitionID) int {
		return cmp.Compare(p.Partition, id)
	})
	if !ok {
		return 0, false
	}
	return a.ends[i].Offset, true
}

// Epoch is the epoch of this cluster.
func (v *View) Epoch() Epoch { return v.epoch }

// Ancestors lists the latest 32 ancestors, the oldest first.
func (v *View) Ancestors() []*Ancestor { return v.ancestors }

// EndOfEpoch returns the highest epoch of this cluster and its ancestors that is not above e, and where it ends in a
// partition. A reader that got to a later offset in epoch e has read records that this cluster does not have. For an
// epoch before all that are remembered it returns e and 0.
func (v *View) EndOfEpoch(id topic.PartitionID, e Epoch) (Epoch, topic.Offset) {
	if e >= v.epoch {
		return v.epoch, v.NextOffset(id)
	}
	for _, a := range slices.Backward(v.ancestors) {
		if a.Epoch <= e {
			end, _ := a.End(id)
			return a.Epoch, end
		}
	}
	return e, 0
}

// epochOf returns the epoch in which an offset was assigned. For a future offset, that is the current epoch.
func (v *View) epochOf(id topic.PartitionID, at topic.Offset) Epoch {
	for _, a := range v.ancestors {
		if end, _ := a.End(id); at < end {
			return a.Epoch
		}
	}
	return v.epoch
}

// addAncestor records the cluster as it was before the current entry.
func (m *Machine) addAncestor() {
	old := m.View()
	a := &Ancestor{Cluster: m.next.clusterID, Epoch: m.next.epoch, Index: old.applied, Chain: old.chain,
		TimeMs: old.timeMs}
	for member := range btree.All(&old.members) {
		if !member.Removed && !member.Standby {
			a.Members = append(a.Members,
				Member{Node: member.Node, Disk: member.Disk, Peer: member.Peer, Client: member.Client, Software: member.Software})
		}
	}

	for p := range old.Partitions() {
		a.ends = append(a.ends, Position{p.ID, p.Next})
	}

	kept := m.next.ancestors[max(len(m.next.ancestors)+1-ancestorsMax, 0):]
	m.next.ancestors = append(slices.Clone(kept), a)
}

// inheritEpochs gives the partitions of a restored topic the end offsets that its former partitions have in each
// ancestor. Otherwise a Kafka consumer whose last record is from an earlier epoch would go back to the first offset.
func (rs offsetRestorer) inheritEpochs(former []topic.PartitionID, t *Topic) {
	view := &rs.m.next
	view.ancestors = slices.Clone(view.ancestors)

	for i, a := range view.ancestors {
		var added []Position
		for index, id := range former {
			// The former ids are the importer's word, so an end must not lie beyond the restored partition.
			part := rs.m.parts[t.Partitions[index]]
			end, had := a.End(id)
			_, known := a.End(part.id)
			if had && !known {
				added = append(added, Position{part.id, min(end, part.next)})
			}
		}
		if len(added) == 0 || len(a.ends) >= ancestorEndsMax {
			continue
		}

		changed := *a
		changed.ends = slices.Concat(a.ends, added)
		slices.SortFunc(changed.ends, func(x, y Position) int { return cmp.Compare(x.Partition, y.Partition) })
		view.ancestors[i] = &changed
	}
}

// Tags of items in a chunk of ancestors.
const (
	ancestorTag    = 0
	ancestorEndTag = 1
)

func (a *Ancestor) item(f *codec.Fields) {
	tag(f, ancestorTag)
	codec.Str(f, &a.Cluster, clusterIDBytesMax)
	codec.UintMax(f, &a.Epoch, math.MaxInt32)
	codec.Uint(f, &a.Index)
	codec.Uint(f, &a.Chain)
	codec.UintMax(f, &a.TimeMs, timeMsMax)
	codec.Packed(f, &a.Members, membersMax, (*Member).fields)
}

func ancestorEndItem(end *Position) itemFields {
	return func(f *codec.Fields) { tag(f, ancestorEndTag); end.fields(f) }
}

// writeAncestors writes each ancestor, followed by its end offsets. It writes no chunk if there are no ancestors.
func (v *View) writeAncestors(w *chunkWriter) {
	if len(v.ancestors) > 0 {
		w.begin(chunkAncestors)
	}
	for _, a := range v.ancestors {
		w.add(a.item)
		addAll(w, chunkAncestors, slices.Values(a.ends), func(end Position) itemFields { return ancestorEndItem(&end) })
	}
}

// readAncestor reads an ancestor, or an end offset of the ancestor that was read last.
func (r *restorer) readAncestor(c *codec.Cursor) error {
	v := &r.m.next
	n := len(v.ancestors)
	if n == 0 || tagOf(*c) == ancestorTag {
		a := new(Ancestor)
		if read(c, a.item) {
			inOrder := a.Epoch < v.epoch && (n == 0 || a.Epoch > v.ancestors[n-1].Epoch)
			if n == ancestorsMax || !inOrder {
				return checkpointError("ancestor %q is out of order, or one too many", a.Cluster)
			}
		}
		v.ancestors = append(v.ancestors, a)
		return nil
	}

	var end Position
	a := v.ancestors[n-1]
	if read(c, ancestorEndItem(&end)) && len(a.ends) > 0 && end.Partition <= a.ends[len(a.ends)-1].Partition {
		return checkpointError("partition %d of ancestor %q is out of order", end.Partition, a.Cluster)
	}

	a.ends = append(a.ends, end)
	return nil
}
