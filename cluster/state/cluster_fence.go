package state

import (
	"fmt"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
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

	epoch  timeline.Epoch // the epoch of the cluster ReplacedBy
	undone []string       // the clusters whose fences were undone; they cannot fence this one again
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
	codec.Str(f, &s.Old, field.ClusterIDBytesMax)
	codec.Str(f, &s.New, field.ClusterIDBytesMax)
	codec.UintMax(f, &s.Epoch, uint64(timeline.RecoverEpochMax))
	f.Bin(&s.Signer, protocol.FenceSignerBytesMax)
	f.Bin(&s.Signature, protocol.FenceSignatureMax)
}

func (f *Fencing) item(fields *codec.Fields) {
	codec.Structs(fields, &f.Offers, protocol.FencesMax, func(o *FenceOffer, fields *codec.Fields) {
		fenceFields(fields, &o.Fence)
		fields.Bool(&o.Confirmed)
		fields.Bool(&o.Gone)
	})
	codec.Str(fields, &f.ReplacedBy, field.ClusterIDBytesMax)
	codec.UintMax(fields, &f.epoch, uint64(timeline.RecoverEpochMax))
	codec.List(fields, &f.undone, undoneFencesMax, func(fields *codec.Fields, id *string) {
		codec.Str(fields, id, field.ClusterIDBytesMax)
	})
}

// writeFencing writes the fences. It writes no chunk if it would be empty.
func (v *View) writeFencing(w *checkpoint.Writer) {
	if s := v.fencing; len(s.Offers) > 0 || s.ReplacedBy != "" || len(s.undone) > 0 {
		w.Begin(checkpoint.Fencing)
		w.Put(s.item)
	}
}

func (r *restorer) readFencing(c *codec.Cursor) error {
	checkpoint.Read(c, r.m.next.fencing.item)
	return nil
}

// AddFence is applied by both clusters that a fence names. The old cluster becomes fenced. The new cluster keeps the
// fence as an offer, which replaces an earlier offer for the same ancestor. The proposer has checked the signature.
type AddFence struct {
	protocol.Fence
	By string // the signer
}

func (c *AddFence) Fields(f *codec.Fields) {
	fenceFields(f, &c.Fence)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
}

// checkFence returns the fences as the command would leave them. If it returns nil, the Result is the refusal.
func (k *checker) checkFence(c *AddFence) (*Fencing, apply.Result) {
	fencing := k.fencing
	isAncestor := slices.ContainsFunc(k.ancestors, func(a *Ancestor) bool { return a.Cluster == c.Old })

	switch {
	case c.Old == c.New || c.New == "":
		return nil, apply.Result{Status: apply.StatusInvalid, Text: "a fence needs two clusters"}
	case c.Old == k.clusterID && slices.Contains(fencing.undone, c.New):
		return nil, apply.Result{Status: apply.StatusConflict,
			Text: fmt.Sprintf("an administrator has undone the fence of cluster %s", c.New)}
	case c.Old == k.clusterID:
		fencing.ReplacedBy = c.New
		fencing.epoch = max(fencing.epoch, timeline.Epoch(c.Epoch))
	case c.New != k.clusterID || !isAncestor:
		return nil, apply.Result{Status: apply.StatusConflict, Text: fmt.Sprintf(
			"this is cluster %s, but the fence is for cluster %s and its successor %s; connect to one of those",
			k.clusterID, c.Old, c.New)}
	default:
		others := slices.DeleteFunc(slices.Clone(fencing.Offers), func(o FenceOffer) bool { return o.Old == c.Old })
		fencing.Offers = append(others[max(len(others)+1-protocol.FencesMax, 0):], FenceOffer{Fence: c.Fence})
	}

	return &fencing, apply.Result{}
}

func (m *Machine) onAddFence(c *AddFence, e *apply.Effects) apply.Result {
	fencing, r := m.check.checkFence(c)
	if fencing != nil {
		m.next.fencing = *fencing
		e.Change |= apply.ChangedMembers
	}
	return r
}

// SettleFence notes that an ancestor has confirmed its fence, or that it is gone.
type SettleFence struct {
	Old  string
	Gone bool
}

func (c *SettleFence) Fields(f *codec.Fields) {
	codec.Str(f, &c.Old, field.ClusterIDBytesMax)
	f.Bool(&c.Gone)
}

func (m *Machine) onSettleFence(c *SettleFence, _ *apply.Effects) apply.Result {
	offers := slices.Clone(m.next.fencing.Offers)
	i := slices.IndexFunc(offers, func(o FenceOffer) bool { return o.Old == c.Old })
	if i < 0 {
		return apply.Result{Status: apply.StatusNotFound,
			Text: fmt.Sprintf("this cluster has no fence for cluster %q", c.Old)}
	}

	offers[i].Confirmed = offers[i].Confirmed || !c.Gone
	offers[i].Gone = c.Gone
	m.next.fencing.Offers = offers
	return apply.Result{}
}

// Unfence lets a fenced cluster serve again. Clients may come back from the cluster that had replaced it. So this
// cluster begins an epoch above the epoch of that cluster, as after a recovery.
type Unfence struct{ By string }

func (c *Unfence) Fields(f *codec.Fields) { codec.Str(f, &c.By, field.PrincipalBytesMax) }

func (m *Machine) onUnfence(_ *Unfence, e *apply.Effects) apply.Result {
	fencing := &m.next.fencing
	if fencing.ReplacedBy == "" {
		return apply.Result{Status: apply.StatusConflict, Text: fmt.Sprintf("cluster %s is not fenced", m.next.clusterID)}
	}

	least := fencing.epoch + 1
	if m.next.Has(feature.KafkaLeaders) {
		least = max(least, m.next.NextEpoch(time.UnixMilli(m.next.TimeMs()), least))
	}

	m.beginEpoch(least, e)
	dropped := max(len(fencing.undone)+1-undoneFencesMax, 0)
	fencing.undone = append(slices.Clip(fencing.undone[dropped:]), fencing.ReplacedBy)
	fencing.ReplacedBy = ""
	fencing.epoch = 0
	e.Change |= apply.ChangedMembers
	return apply.Result{}
}
