package offloader

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/storage/bucket"
)

// A restored cluster reads the objects of its ancestors where they are. With a fence for an ancestor it also claims
// them, by a write that only one cluster can win. That stops the sweeps of the ancestor, even if the fence never
// reaches it. A claim needs no signature: alone it allows nothing, and whoever can forge it can also delete objects.

// ownership says whose objects this cluster may delete.
type ownership struct {
	claimed   []string // this cluster, and the ancestors whose successor it is
	deletable []string // the claimed clusters whose objects no other cluster or archive needs
	advice    []string // for each other ancestor with objects, why these may not be deleted
}

// ownership claims the objects of every ancestor that this cluster has fenced, and returns whose objects it may delete.
// An ancestor is a cluster from which this one was restored or recovered, and a fence declares it replaced. ownership
// returns an error if this cluster was itself replaced, or if a request to the bucket fails.
func (o *Offloader) ownership(ctx context.Context) (own ownership, _ error) {
	view := o.View()
	self := view.ClusterID()
	if err := o.checkMarker(ctx); err != nil {
		return own, err
	}

	switch successor, epoch, err := o.successor(ctx, self); {
	case err != nil:
		return own, err
	case successor != "" && epoch >= view.Epoch():
		return own, fmt.Errorf("cluster %.64q has taken over tiered storage, so this cluster deletes no tiered records "+
			"from the bucket; run only one of the two; if the other is gone permanently, delete %s from the bucket",
			successor, tier.SuccessorPrefix(self))
	case view.Fencing().ReplacedBy != "":
		return own, errors.New("this cluster is fenced (replaced by another one), so it deletes no tiered records from " +
			"the bucket; use the other cluster")
	case successor != "" && successor != self:
		// The claim is from an earlier epoch, so this cluster's fence was undone. A newer claim takes the objects back, and
		// stops the sweeps of the other cluster. A claim is named after the epoch that it replaces. For example, a successor
		// in epoch 4 has written claim 3, and state.Unfence has moved this cluster beyond it, to epoch 5. Claim 4 then sorts
		// after the old one, and is still too low for the case above that reports a takeover.
		if err := o.putClaim(ctx, claimName(self, view.Epoch()-1), self); err != nil {
			return own, err
		}
	}

	own.claimed = []string{self}
	own.deletable = []string{self}

	// Go from the parent to the oldest ancestor. An archive that can still be restored needs the objects of its own
	// cluster and of all older ones, so restorable stays set once such an archive is found.
	restorable := ""
	for _, a := range slices.Backward(view.Ancestors()) {
		// IDs can repeat: state.Unfence begins an epoch under the same ID, which makes a cluster its own ancestor.
		if slices.Contains(own.claimed, a.Cluster) {
			continue
		}

		why, err := o.claim(ctx, view, a, own.claimed)
		if err != nil {
			return own, err
		} else if why == "" {
			own.claimed = append(own.claimed, a.Cluster)
		}

		base, err := o.oldestBase(ctx, a.Cluster)
		if err != nil {
			return own, err
		}
		if base > 0 && restorable == "" {
			restorable = a.Cluster
		}

		if why == "" && restorable != "" {
			why = fmt.Sprintf("the archive of cluster %s may need them; delete its directory %[1]s/ from the bucket once you "+
				"no longer need to restore from that archive",
				restorable)
		}

		if why == "" {
			own.deletable = append(own.deletable, a.Cluster)
			continue
		}

		// Advice is only useful if the ancestor has objects.
		name, err := o.firstName(ctx, tier.Prefix(a.Cluster))
		if err != nil {
			return own, err
		}
		if name != "" {
			own.advice = append(own.advice,
				fmt.Sprintf("the objects of cluster %s, in tier/%[1]s/, are not cleaned up: %s", a.Cluster, why))
		}
	}

	return own, nil
}

// presumedOwnership is for a cluster that cannot prove what it owns. It deletes nothing, but keeps the objects locked.
func (o *Offloader) presumedOwnership() ownership {
	view := o.View()
	own := ownership{claimed: []string{view.ClusterID()}}
	for _, offer := range view.Fencing().Offers {
		own.claimed = append(own.claimed, offer.Old)
	}

	return own
}

// claim tries to take over the objects of an ancestor. That needs a fence in which one of the already claimed clusters
// replaces the ancestor. It returns "" on success, and otherwise the reason, as advice for the operator.
func (o *Offloader) claim(ctx context.Context, view *state.View, a *state.Ancestor, claimed []string) (string, error) {
	offers := view.Fencing().Offers
	i := slices.IndexFunc(offers, func(f state.FenceOffer) bool {
		return f.Old == a.Cluster && slices.Contains(claimed, f.New)
	})
	if i < 0 {
		return "that cluster, from which yours was restored, still owns them, and may delete records that yours reads; if " +
			"yours replaces it for good, stop its writes and take them over with: waxwing cluster fence --old " + a.Cluster, nil
	}

	successor, epoch, err := o.successor(ctx, a.Cluster)
	if err == nil && (successor == "" || epoch < a.Epoch) {
		// Another cluster may win the race for this name, so read back who has.
		err = o.putClaim(ctx, claimName(a.Cluster, a.Epoch), offers[i].New)
		if err == nil {
			successor, _, err = o.successor(ctx, a.Cluster)
		}
	}

	if err != nil || slices.Contains(claimed, successor) {
		return "", err
	}

	return fmt.Sprintf("cluster %.64q has taken them over; if that one is gone for good, delete %s from the bucket",
		successor, tier.SuccessorPrefix(a.Cluster)), nil
}

func claimName(cluster string, epoch timeline.Epoch) string {
	return fmt.Sprintf("%s%010d", tier.SuccessorPrefix(cluster), epoch)
}

// putClaim writes an object, unless another cluster or an earlier attempt has done so.
func (o *Offloader) putClaim(ctx context.Context, name, text string) error {
	err := failpoint.Step("tier.claim", func() error { return o.Log.Store.Bucket.Put(ctx, name, strings.NewReader(text)) })
	if errors.Is(err, bucket.ErrExists) {
		return nil
	}
	return err
}

// successor returns the cluster with the newest claim to a cluster's objects, or "" if there is no claim. It also
// returns the epoch that the claim replaces.
func (o *Offloader) successor(ctx context.Context, cluster string) (successor string, _ timeline.Epoch, _ error) {
	prefix := tier.SuccessorPrefix(cluster)

	// The names sort by epoch, so the last one is the newest.
	name := ""
	for object, err := range o.Log.Store.Bucket.List(ctx, prefix, "") {
		name = object.Name
		if err != nil {
			return "", 0, err
		}
	}

	if name == "" {
		return "", 0, nil
	}

	epoch, err := strconv.ParseUint(name[len(prefix):], 10, 32)
	if err != nil {
		return "", 0, fmt.Errorf("%.200q is not a valid claim (a note of which cluster owns tiered records); "+
			"delete that object from the bucket", name)
	}

	successor, err = o.readText(ctx, name, 256)
	return successor, timeline.Epoch(epoch), err
}

// oldestBase returns the raft index of the oldest base in the archive of a cluster, or 0.
func (o *Offloader) oldestBase(ctx context.Context, cluster string) (uint64, error) {
	for object, err := range o.Log.Store.Bucket.List(ctx, archive.BasePrefix(cluster), "") {
		if base, ok := archive.ParseBase(object.Name); ok || err != nil {
			return base.Index, err
		}
	}
	return 0, nil
}

// firstName returns the name of the first object with a prefix, or "".
func (o *Offloader) firstName(ctx context.Context, prefix string) (string, error) {
	for object, err := range o.Log.Store.Bucket.List(ctx, prefix, "") {
		return object.Name, err
	}
	return "", nil
}
