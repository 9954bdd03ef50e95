package state

import (
	"cmp"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Epoch tells a cluster from its ancestors: every recovery and restore raises it, and nothing else does. Kafka clients
// get it as the leader epoch of all partitions (docs/decisions/0700).
type Epoch uint32

const (
	// FirstEpoch is not 0, because some Kafka clients send 0 when they mean none.
	FirstEpoch Epoch = 1
	// RecoverEpochMax is the highest one that a Recover can ask for. It leaves room for later recoveries in 31 bits.
	RecoverEpochMax Epoch = 2_000_000_000

	ancestorsMax = 32 // beyond it, the oldest one is forgotten
)

// Ancestor is a cluster from which this one was recovered or restored, as of the last entry that both have. It may have
// had more entries: the lost tail.
type Ancestor struct {
	Cluster string
	Epoch   Epoch
	Index   uint64
	Chain   Chain
	TimeMs  int64    // log time, unix ms
	Members []Member // that were neither removed nor standbys, with only the fields of SetMember

	ends []Position // of all its partitions, by id
}

// End returns the offset after the last record that this cluster has taken over in a partition, and whether the
// ancestor had the partition.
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

// epochOf returns the epoch in which an offset was given out, or would be.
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
	for k := range old.members.all() {
		if !k.Removed && !k.Standby {
			a.Members = append(a.Members,
				Member{Node: k.Node, Disk: k.Disk, Peer: k.Peer, Client: k.Client, Software: k.Software})
		}
	}

	for p := range old.Partitions() {
		a.ends = append(a.ends, Position{p.ID, p.Next})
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

// ancestors writes no chunk if there are none.
func (c *Checkpoint) ancestors(w *chunkWriter) {
	if len(c.view.ancestors) > 0 {
		w.begin(chunkAncestors)
	}
	for _, a := range c.view.ancestors {
		w.add(a.item)
		addAll(w, chunkAncestors, slices.Values(a.ends), func(end Position) itemFields { return ancestorEndItem(&end) })
	}
}

// ancestor reads an ancestor, or an end of the last one.
func (r *restorer) ancestor(c *codec.Cursor) error {
	v := &r.m.next
	n := len(v.ancestors)
	if n == 0 || tagOf(*c) == ancestorTag {
		a := new(Ancestor)
		if read(c, a.item) && (n == ancestorsMax || a.Epoch >= v.epoch || n > 0 && a.Epoch <= v.ancestors[n-1].Epoch) {
			return checkpointError("ancestor %q is out of order, or one too many", a.Cluster)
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
