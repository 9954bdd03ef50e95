package offloader

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/waxwing-mq/waxwing/internal/archive"
	"github.com/waxwing-mq/waxwing/internal/archive/bucket"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/tier"
)

// A restored cluster reads the objects of its ancestors where they are. With a fence for an ancestor it also claims
// them, by a write that only one cluster can win. That stops the sweeps of the ancestor, even if the fence never
// reaches it. A claim needs no signature: alone it allows nothing, and whoever can forge it can also delete objects.

// ownership says whose objects this cluster may delete.
type ownership struct {
	clusters []string
	advice   string // why it may not delete those of an ancestor
}

// ownership claims what the fences allow, and returns what it owns. It fails if it does not even own its own objects.
func (o *Offloader) ownership(ctx context.Context) (own ownership, _ error) {
	view := o.View()
	if err := o.Log.Store.CheckMarker(ctx, view.Tiering().ID); err != nil {
		return own, err
	}
	switch heir, epoch, err := o.heir(ctx, view.ClusterID()); {
	case err != nil:
		return own, err
	case heir != "" && epoch >= view.Epoch(): // undoing a fence raises the epoch
		return own, fmt.Errorf("cluster %.64q has taken over the tier, so this one deletes nothing; if that one is gone "+
			"for good, delete %s from the bucket", heir, tier.HeirPrefix(view.ClusterID()))
	case view.Fencing().ReplacedBy != "":
		return own, errors.New("this cluster is fenced, so it deletes nothing")
	}
	own.clusters = []string{view.ClusterID()}
	claimed, restorable := slices.Clone(own.clusters), ""
	for _, a := range slices.Backward(view.Ancestors()) {
		if slices.Contains(claimed, a.Cluster) {
			continue
		}
		why, err := o.claim(ctx, view, a, claimed)
		if err != nil {
			return own, err
		} else if why == "" {
			claimed = append(claimed, a.Cluster)
		}
		if base, err := o.first(ctx, archive.BasePrefix(a.Cluster)); err != nil {
			return own, err
		} else if base != "" && restorable == "" {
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
		} else if name != "" && own.advice == "" {
			own.advice = fmt.Sprintf("the objects of cluster %s are not swept: %s", a.Cluster, why)
		}
	}
	return own, nil
}

// claim makes one of the clusters that this one has claimed the heir of an ancestor. If it cannot, it says why.
func (o *Offloader) claim(ctx context.Context, view *state.View, a *state.Ancestor, claimed []string) (string, error) {
	offers := view.Fencing().Offers
	i := slices.IndexFunc(offers, func(f state.FenceOffer) bool {
		return f.Old == a.Cluster && slices.Contains(claimed, f.New)
	})
	if i < 0 {
		return "this cluster has no fence for it, and can read them only as long as that one keeps them; if this one " +
			"replaces it, run: waxwing cluster fence", nil
	}
	heir, epoch, err := o.heir(ctx, a.Cluster)
	if err == nil && (heir == "" || epoch < a.Epoch) {
		name := fmt.Sprintf("%s%010d", tier.HeirPrefix(a.Cluster), a.Epoch)
		err = failpoint.Step("tier.claim", func() error {
			return o.Log.Store.Bucket.Put(ctx, name, strings.NewReader(offers[i].New))
		})
		if err == nil || errors.Is(err, bucket.ErrExists) {
			heir, _, err = o.heir(ctx, a.Cluster)
		}
	}
	if err != nil || slices.Contains(claimed, heir) {
		return "", err
	}
	return fmt.Sprintf("cluster %.64q has taken them over; if that one is gone for good, delete %s from the bucket", heir,
		tier.HeirPrefix(a.Cluster)), nil
}

// heir returns the cluster with the newest claim to the objects of another one, or "", and the epoch that it replaces.
func (o *Offloader) heir(ctx context.Context, cluster string) (heir string, _ state.Epoch, _ error) {
	prefix, name := tier.HeirPrefix(cluster), ""
	for object, err := range o.Log.Store.Bucket.List(ctx, prefix, "") {
		if name = object.Name; err != nil {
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
	body, err := o.Log.Store.Bucket.Get(ctx, name, 0, 256)
	if err != nil {
		return "", 0, err
	}
	defer body.Close()
	id, err := io.ReadAll(body)
	return string(id), state.Epoch(epoch), err
}

// first returns the first name with a prefix, or "".
func (o *Offloader) first(ctx context.Context, prefix string) (string, error) {
	for object, err := range o.Log.Store.Bucket.List(ctx, prefix, "") {
		return object.Name, err
	}
	return "", nil
}
