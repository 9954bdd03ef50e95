package offloader

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/waxwing-mq/waxwing/internal/archive"
	"github.com/waxwing-mq/waxwing/internal/bucket"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/tier"
)

// A restored cluster reads the objects of its ancestors where they are. With a fence for an ancestor it also claims
// them, by a write that only one cluster can win. That stops the sweeps of the ancestor, even if the fence never
// reaches it. A claim needs no signature: alone it allows nothing, and whoever can forge it can also delete objects.

// ownership says whose objects this cluster may delete.
type ownership struct {
	claimed  []string // this cluster, and the ancestors whose heir it is
	clusters []string // those of them whose objects no other cluster or archive needs
	advice   []string // why it may not delete those of each other ancestor
}

// ownership claims what the fences allow, and returns what it owns.
func (o *Offloader) ownership(ctx context.Context) (own ownership, _ error) {
	view := o.View()
	self := view.ClusterID()
	if err := o.checkMarker(ctx); err != nil {
		return own, err
	}

	switch heir, epoch, err := o.heir(ctx, self); {
	case err != nil:
		return own, err
	case heir != "" && epoch >= view.Epoch():
		return own, fmt.Errorf("cluster %.64q has taken over the tier, so this one deletes nothing; if that one is gone "+
			"for good, delete %s from the bucket", heir, tier.HeirPrefix(self))
	case view.Fencing().ReplacedBy != "":
		return own, errors.New("this cluster is fenced, so it deletes nothing")
	case heir != "" && heir != self: // undoing its fence has raised the epoch, by two or more
		if err := o.putClaim(ctx, claimName(self, view.Epoch()-1), self); err != nil {
			return own, err
		}
	}

	own.claimed = []string{self}
	own.clusters = []string{self}
	restorable := ""
	for _, a := range slices.Backward(view.Ancestors()) {
		if slices.Contains(own.claimed, a.Cluster) {
			continue
		}

		why, err := o.claim(ctx, view, a, own.claimed)
		if err != nil {
			return own, err
		} else if why == "" {
			own.claimed = append(own.claimed, a.Cluster)
		}

		if base, err := o.oldestBase(ctx, a.Cluster); err != nil {
			return own, err
		} else if base > 0 && restorable == "" {
			restorable = a.Cluster
		}

		if why == "" && restorable != "" {
			why = fmt.Sprintf("the archive of cluster %s may need them; delete its folder %[1]s/ when you no longer do",
				restorable)
		}

		if why == "" {
			own.clusters = append(own.clusters, a.Cluster)
		} else if name, err := o.first(ctx, tier.Prefix(a.Cluster)); err != nil {
			return own, err
		} else if name != "" {
			own.advice = append(own.advice,
				fmt.Sprintf("the objects of cluster %s, in tier/%[1]s/, are not swept: %s", a.Cluster, why))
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

// claim makes one of the clusters that this one has claimed the heir of an ancestor. If it cannot, it says why.
func (o *Offloader) claim(ctx context.Context, view *state.View, a *state.Ancestor, claimed []string) (string, error) {
	offers := view.Fencing().Offers
	i := slices.IndexFunc(offers, func(f state.FenceOffer) bool {
		return f.Old == a.Cluster && slices.Contains(claimed, f.New)
	})
	if i < 0 {
		return "this cluster has no fence for it, and can read them only as long as that one keeps them; if this one " +
			"replaces it, run: waxwing cluster fence --old " + a.Cluster, nil
	}

	heir, epoch, err := o.heir(ctx, a.Cluster)
	if err == nil && (heir == "" || epoch < a.Epoch) {
		if err = o.putClaim(ctx, claimName(a.Cluster, a.Epoch), offers[i].New); err == nil {
			heir, _, err = o.heir(ctx, a.Cluster)
		}
	}

	if err != nil || slices.Contains(claimed, heir) {
		return "", err
	}

	return fmt.Sprintf("cluster %.64q has taken them over; if that one is gone for good, delete %s from the bucket", heir,
		tier.HeirPrefix(a.Cluster)), nil
}

func claimName(cluster string, epoch state.Epoch) string {
	return fmt.Sprintf("%s%010d", tier.HeirPrefix(cluster), epoch)
}

// putClaim writes an object, unless another cluster or an earlier attempt has done so.
func (o *Offloader) putClaim(ctx context.Context, name, text string) error {
	err := failpoint.Step("tier.claim", func() error { return o.Log.Store.Bucket.Put(ctx, name, strings.NewReader(text)) })
	if errors.Is(err, bucket.ErrExists) {
		return nil
	}
	return err
}

// heir returns the cluster with the newest claim to the objects of another one, or "", and the epoch that it replaces.
func (o *Offloader) heir(ctx context.Context, cluster string) (heir string, _ state.Epoch, _ error) {
	prefix := tier.HeirPrefix(cluster)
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
		return "", 0, fmt.Errorf("%.200q is no claim; delete it", name)
	}

	heir, err = o.readText(ctx, name, 256)
	return heir, state.Epoch(epoch), err
}

// oldestBase returns the entry of the oldest base in the archive of a cluster, or 0.
func (o *Offloader) oldestBase(ctx context.Context, cluster string) (uint64, error) {
	for object, err := range o.Log.Store.Bucket.List(ctx, archive.BasePrefix(cluster), "") {
		if base, ok := archive.ParseBase(object.Name); ok || err != nil {
			return base.Index, err
		}
	}
	return 0, nil
}

// first returns the first name with a prefix, or "".
func (o *Offloader) first(ctx context.Context, prefix string) (string, error) {
	for object, err := range o.Log.Store.Bucket.List(ctx, prefix, "") {
		return object.Name, err
	}
	return "", nil
}
