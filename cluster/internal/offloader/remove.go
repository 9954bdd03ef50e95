package offloader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/internal/archive"
	"github.com/waxwing-mq/waxwing/internal/bucket"
	"github.com/waxwing-mq/waxwing/internal/tier"
)

const (
	quietMarks = 2               // a cluster that has missed so many marks counts as stopped
	removeFor  = 5 * time.Second // in one call, so that its request is answered in time
)

// ErrUnknownCluster refuses to remove the objects of a cluster of which the bucket has none.
var ErrUnknownCluster = errors.New("the bucket has no objects of this cluster")

// RemoveCluster deletes the objects of a stopped cluster that was restored from this one, or from one that this one has
// replaced. It works for some seconds, and reports whether there is more to do. Any node may call it.
func (o *Offloader) RemoveCluster(ctx context.Context, cluster string, withArchive bool) (deleted uint64, more bool,
	_ error) {
	r := &removal{Offloader: o, cluster: cluster}
	if err := r.check(ctx, withArchive); err != nil {
		return 0, false, err
	}

	// Without its bases, nothing can be restored that needs the rest. The lineage lets a later call go on.
	r.until = time.Now().Add(removeFor)
	prefixes := []string{archive.BasePrefix(cluster), cluster + "/", tier.Prefix(cluster), tier.HeirPrefix(cluster),
		lineagePrefix(cluster)}

	for _, prefix := range prefixes {
		more, err := r.deleteFolder(ctx, prefix)
		if more || err != nil {
			return r.deleted.Load(), more, err
		}
	}

	return r.deleted.Load(), false, nil
}

// removal is one call of RemoveCluster.
type removal struct {
	*Offloader
	cluster string
	quiet   time.Duration // for which the cluster must have written nothing
	now     time.Time     // by the clock of the bucket
	until   time.Time     // when the call ends
	deleted atomic.Uint64
}

// check returns why the objects must stay.
func (r *removal) check(ctx context.Context, withArchive bool) error {
	if err := r.checkKinship(ctx); err != nil {
		return err
	}
	if err := r.Guard.MayDelete(ctx); err != nil {
		return err
	}

	archived, err := r.first(ctx, r.cluster+"/")
	if err != nil {
		return err
	}
	if archived != "" && !withArchive {
		return fmt.Errorf("its archive, %s/, may need them; to delete that too, add --with-archive", r.cluster)
	}

	return r.checkStopped(ctx)
}

// checkKinship makes sure that no other cluster reads the objects, and that this one is in charge of them.
func (r *removal) checkKinship(ctx context.Context) error {
	if r.cluster == r.View().ClusterID() {
		return errors.New("it is this cluster")
	}
	if slices.Contains(r.ancestors(), r.cluster) {
		return fmt.Errorf("this cluster comes from it, and may need them; to have the others swept, run: waxwing cluster "+
			"fence --old %s, and follow waxwing cluster status", r.cluster)
	}

	all, err := r.lineages(ctx)
	if err != nil {
		return err
	}

	from := r.branchPoint(all[r.cluster])
	if from == "" {
		return r.whyUnrelated(ctx)
	}

	for id, other := range all {
		if id != r.cluster && slices.Contains(other.ancestors, r.cluster) {
			return fmt.Errorf("cluster %s was restored from it, and may need them; remove that one first", id)
		}
	}

	own, err := r.ownership(ctx)
	if err != nil {
		return err
	}
	if !slices.Contains(own.claimed, from) {
		return fmt.Errorf("it was restored from cluster %s, which this one has not replaced", from)
	}

	r.quiet = quietMarks * max(r.markEvery(), all[r.cluster].markEvery)
	return nil
}

func (r *removal) whyUnrelated(ctx context.Context) error {
	for _, prefix := range []string{tier.Prefix(r.cluster), r.cluster + "/"} {
		name, err := r.first(ctx, prefix)
		if err != nil {
			return err
		}
		if name != "" {
			return errors.New("the bucket does not say that it is related to this cluster")
		}
	}

	return ErrUnknownCluster
}

// checkStopped looks at all that a running cluster writes at intervals, or when it starts.
func (r *removal) checkStopped(ctx context.Context) error {
	name, err := r.probe(ctx)
	if err != nil {
		return err
	}

	probe, err := bucket.Stat(ctx, r.Log.Store.Bucket, name)
	if err != nil {
		return err
	}
	r.now = probe.Modified
	_ = r.Log.Store.Bucket.Delete(ctx, name) // It is tiny, and a cluster with a tier sweeps it anyway.

	for _, prefix := range []string{lineagePrefix(r.cluster), tier.PartitionPrefix(r.cluster, 0)} {
		if _, err := r.checkFolder(ctx, prefix, ""); err != nil {
			return err
		}
	}

	name, err = r.checkFolder(ctx, archive.BasePrefix(r.cluster), "")
	newest, ok := archive.ParseBase(name)
	if err != nil || !ok {
		return err
	}

	_, err = r.checkFolder(ctx, archive.LogPrefix(r.cluster), archive.LogsAfter(r.cluster, newest.Index))
	return err
}

// checkFolder is checkAge for the objects after a name. It returns the last name.
func (r *removal) checkFolder(ctx context.Context, prefix, after string) (last string, _ error) {
	var newest bucket.Object
	for object, err := range r.Log.Store.Bucket.List(ctx, prefix, after) {
		if err != nil {
			return "", err
		}

		last = object.Name
		if object.Modified.After(newest.Modified) {
			newest = object
		}
	}

	return last, r.checkAge(newest)
}

func (r *removal) checkAge(object bucket.Object) error {
	if age := r.now.Sub(object.Modified); age < r.quiet {
		return fmt.Errorf("it has written %s only %v ago, and may still run; stop it, and try again %v later", object.Name,
			max(age, 0).Round(time.Second), r.quiet)
	}

	return nil
}

// deleteFolder deletes the objects with a prefix, and reports whether the time was too short for all.
func (r *removal) deleteFolder(ctx context.Context, prefix string) (more bool, _ error) {
	var stopped error
	objects := func(yield func(string) bool) {
		for object, err := range r.Log.Store.Bucket.List(ctx, prefix, "") {
			stopped = cmp.Or(err, r.checkAge(object))
			more = r.deleted.Load() > 0 && time.Now().After(r.until)
			if stopped != nil || more || !yield(object.Name) {
				return
			}
		}
	}

	err := each(ctx, r.Uploads, objects, func(name string) error {
		err := r.Log.Store.Bucket.Delete(ctx, name)
		if err == nil {
			r.deleted.Add(1)
		}
		return err
	})
	if errors.Is(err, bucket.ErrLocked) {
		return false, fmt.Errorf("%w; try again when the locks have ended", err)
	}

	return more, cmp.Or(stopped, err)
}
