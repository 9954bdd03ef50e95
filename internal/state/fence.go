package state

import (
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
)

// spentMax is how many clusters are remembered whose fences were undone.
const spentMax = 256

// Fencing is what a cluster knows about clusters that replace each other (docs/decisions/0692). Its lists are never
// changed in place.
type Fencing struct {
	Offers     []FenceOffer // for the ancestors that this cluster replaces, the oldest first
	ReplacedBy string       // the ID of the cluster that replaces this one; "" = this one is not fenced

	epoch Epoch    // of ReplacedBy
	spent []string // clusters that cannot fence this one any more
}

// FenceOffer is a fence for an ancestor.
type FenceOffer struct {
	protocol.Fence
	Confirmed bool // the ancestor has committed it
	Gone      bool // an administrator has said that it never will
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
	codec.List(fields, &f.spent, spentMax, func(fields *codec.Fields, id *string) { codec.Str(fields, id, clusterIDBytesMax) })
}

// fencing writes no chunk if it would be empty.
func (c *Checkpoint) fencing(w *chunkWriter) {
	if s := c.view.fencing; len(s.Offers) > 0 || s.ReplacedBy != "" || len(s.spent) > 0 {
		w.begin(chunkFencing)
		w.put(s.item)
	}
}

func (r *restorer) fencing(c *codec.Cursor) error {
	read(c, r.m.next.fencing.item)
	return nil
}

// AddFence fences this cluster if it is the old one. If it is the new one, it keeps the fence, in place of an earlier
// one for the same ancestor. The proposer has checked the signature.
type AddFence struct {
	protocol.Fence
	By string // the signer
}

func (c *AddFence) fields(f *codec.Fields) {
	fenceFields(f, &c.Fence)
	codec.Str(f, &c.By, principalBytesMax)
}

func (m *Machine) onAddFence(c *AddFence, e *Effects) Result {
	v, s := &m.next, &m.next.fencing
	isAncestor := slices.ContainsFunc(v.ancestors, func(a *Ancestor) bool { return a.Cluster == c.Old })
	switch {
	case c.Old == c.New || c.New == "":
		return Result{Status: StatusInvalid, Text: "a fence needs two clusters"}
	case c.Old == v.clusterID && slices.Contains(s.spent, c.New):
		return Result{Status: StatusConflict, Text: fmt.Sprintf("an administrator has undone the fence of cluster %s", c.New)}
	case c.Old == v.clusterID:
		s.ReplacedBy, s.epoch = c.New, max(s.epoch, Epoch(c.Epoch))
	case c.New != v.clusterID || !isAncestor:
		return Result{Status: StatusConflict, Text: fmt.Sprintf(
			"this is cluster %s: neither %s, nor %s recovered from it", v.clusterID, c.Old, c.New)}
	default:
		others := slices.DeleteFunc(slices.Clone(s.Offers), func(o FenceOffer) bool { return o.Old == c.Old })
		s.Offers = append(others[max(len(others)+1-protocol.FencesMax, 0):], FenceOffer{Fence: c.Fence})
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

// Unfence lets a fenced cluster serve again. Clients may come from the cluster that had replaced it, so it begins an
// epoch above that one's, as after a recovery.
type Unfence struct{ By string }

func (c *Unfence) fields(f *codec.Fields) { codec.Str(f, &c.By, principalBytesMax) }

func (m *Machine) onUnfence(_ *Unfence, e *Effects) Result {
	s := &m.next.fencing
	if s.ReplacedBy == "" {
		return Result{Status: StatusConflict, Text: fmt.Sprintf("cluster %s is not fenced", m.next.clusterID)}
	}
	m.beginEpoch(s.epoch+1, e)
	s.spent = append(slices.Clip(s.spent[max(len(s.spent)+1-spentMax, 0):]), s.ReplacedBy)
	s.ReplacedBy, s.epoch = "", 0
	e.Change |= ChangedMembers
	return Result{}
}
