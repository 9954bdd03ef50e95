package state

import (
	"fmt"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
)

// undoneFencesMax is how many undone fences a cluster remembers.
const undoneFencesMax = 256

// Fencing is what a cluster knows about clusters that replace each other (docs/internals/recovery.md). Its lists are
// never changed in place.
type Fencing struct {
	Offers     []FenceOffer // the fences for the ancestors that this cluster replaces, the oldest first
	ReplacedBy string       // the ID of the cluster that replaces this one; empty if this one is not fenced

	epoch  Epoch    // the epoch of the cluster ReplacedBy
	undone []string // the clusters whose fences were undone; they cannot fence this one again
}

// FenceOffer is a fence for an ancestor.
type FenceOffer struct {
	protocol.Fence
	Confirmed bool // The ancestor has committed the fence.
	Gone      bool // An administrator has declared that the ancestor will never confirm it.
}

// Fencing returns the fences of this cluster.
func (v *View) Fencing() *Fencing { return &v.fencing }

func fenceFields(f *codec.Fields, s *protocol.Fence) {
	codec.Str(f, &s.Old, clusterIDBytesMax)
	codec.Str(f, &s.New, clusterIDBytesMax)
	codec.UintMax(f, &s.Epoch, uint64(RecoverEpochMax))
	f.Bin(&s.Signer, protocol.FenceSignerBytesMax)
	f.Bin(&s.Signature, protocol.FenceSignatureMax)
}

func (f *Fencing) item(fields *codec.Fields) {
	codec.Structs(fields, &f.Offers, protocol.FencesMax, func(o *FenceOffer, fields *codec.Fields) {
		fenceFields(fields, &o.Fence)
		fields.Bool(&o.Confirmed)
		fields.Bool(&o.Gone)
	})
	codec.Str(fields, &f.ReplacedBy, clusterIDBytesMax)
	codec.UintMax(fields, &f.epoch, uint64(RecoverEpochMax))
	codec.List(fields, &f.undone, undoneFencesMax, func(fields *codec.Fields, id *string) {
		codec.Str(fields, id, clusterIDBytesMax)
	})
}

// writeFencing writes the fences. It writes no chunk if it would be empty.
func (v *View) writeFencing(w *chunkWriter) {
	if s := v.fencing; len(s.Offers) > 0 || s.ReplacedBy != "" || len(s.undone) > 0 {
		w.begin(chunkFencing)
		w.put(s.item)
	}
}

func (r *restorer) readFencing(c *codec.Cursor) error {
	read(c, r.m.next.fencing.item)
	return nil
}

// AddFence is applied by both clusters that a fence names. The old cluster becomes fenced. The new cluster keeps the
// fence as an offer, which replaces an earlier offer for the same ancestor. The proposer has checked the signature.
type AddFence struct {
	protocol.Fence
	By string // the signer
}

func (c *AddFence) fields(f *codec.Fields) {
	fenceFields(f, &c.Fence)
	codec.Str(f, &c.By, principalBytesMax)
}

func (m *Machine) onAddFence(c *AddFence, e *Effects) Result {
	v := &m.next
	fencing := &m.next.fencing
	isAncestor := slices.ContainsFunc(v.ancestors, func(a *Ancestor) bool { return a.Cluster == c.Old })

	switch {
	case c.Old == c.New || c.New == "":
		return Result{Status: StatusInvalid, Text: "a fence needs two clusters"}
	case c.Old == v.clusterID && slices.Contains(fencing.undone, c.New):
		return Result{Status: StatusConflict, Text: fmt.Sprintf("an administrator has undone the fence of cluster %s", c.New)}
	case c.Old == v.clusterID:
		fencing.ReplacedBy = c.New
		fencing.epoch = max(fencing.epoch, Epoch(c.Epoch))
	case c.New != v.clusterID || !isAncestor:
		return Result{Status: StatusConflict, Text: fmt.Sprintf(
			"this is cluster %s, but the fence is for cluster %s and its successor %s; connect to one of those",
			v.clusterID, c.Old, c.New)}
	default:
		others := slices.DeleteFunc(slices.Clone(fencing.Offers), func(o FenceOffer) bool { return o.Old == c.Old })
		fencing.Offers = append(others[max(len(others)+1-protocol.FencesMax, 0):], FenceOffer{Fence: c.Fence})
	}

	e.Change |= ChangedMembers
	return Result{}
}

// SettleFence notes that an ancestor has confirmed its fence, or that it is gone.
type SettleFence struct {
	Old  string
	Gone bool
}

func (c *SettleFence) fields(f *codec.Fields) {
	codec.Str(f, &c.Old, clusterIDBytesMax)
	f.Bool(&c.Gone)
}

func (m *Machine) onSettleFence(c *SettleFence, _ *Effects) Result {
	offers := slices.Clone(m.next.fencing.Offers)
	i := slices.IndexFunc(offers, func(o FenceOffer) bool { return o.Old == c.Old })
	if i < 0 {
		return Result{Status: StatusNotFound, Text: fmt.Sprintf("this cluster has no fence for cluster %q", c.Old)}
	}

	offers[i].Confirmed = offers[i].Confirmed || !c.Gone
	offers[i].Gone = c.Gone
	m.next.fencing.Offers = offers
	return Result{}
}

// Unfence lets a fenced cluster serve again. Clients may come back from the cluster that had replaced it. So this
// cluster begins an epoch above the epoch of that cluster, as after a recovery.
type Unfence struct{ By string }

func (c *Unfence) fields(f *codec.Fields) { codec.Str(f, &c.By, principalBytesMax) }

func (m *Machine) onUnfence(_ *Unfence, e *Effects) Result {
	fencing := &m.next.fencing
	if fencing.ReplacedBy == "" {
		return Result{Status: StatusConflict, Text: fmt.Sprintf("cluster %s is not fenced", m.next.clusterID)}
	}

	least := fencing.epoch + 1
	if m.next.Has(feature.KafkaLeaders) {
		least = max(least, m.next.NextEpoch(time.UnixMilli(m.next.timeMs), least))
	}

	m.beginEpoch(least, e)
	dropped := max(len(fencing.undone)+1-undoneFencesMax, 0)
	fencing.undone = append(slices.Clip(fencing.undone[dropped:]), fencing.ReplacedBy)
	fencing.ReplacedBy = ""
	fencing.epoch = 0
	e.Change |= ChangedMembers
	return Result{}
}
