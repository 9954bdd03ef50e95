package offloader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/storage/bucket"
)

const (
	quietIntervals = 2               // a cluster that has missed this many GC snapshots counts as stopped
	removeFor      = 5 * time.Second // how long one call deletes, so that its request is answered in time
)

// ErrUnknownCluster means that the bucket has no objects of the cluster to remove.
var ErrUnknownCluster = errors.New("the bucket has no objects of a cluster with that ID; 'waxwing cluster status' " +
	"names the leftover ones")

// RemoveCluster deletes the objects of a stopped cluster that was restored from this one, or from one that this one has
// replaced. It works for some seconds, and reports whether there is more to do. Any node may call it.
func (o *Offloader) RemoveCluster(ctx context.Context, cluster string, withArchive bool) (deleted uint64, more bool,
	_ error) {
	r := &removal{Offloader: o, cluster: cluster}
	if err := r.check(ctx, withArchive); err != nil {
		return 0, false, err
	}

	// The bases go first, so that no restore can begin that needs the rest. The ancestry goes last, because the checks of
	// the next call need it.
	r.until = time.Now().Add(removeFor)
	prefixes := []string{archive.BasePrefix(cluster), cluster + "/", tier.Prefix(cluster), tier.SuccessorPrefix(cluster),
		ancestryPrefix(cluster)}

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
	quiet   time.Duration // how long the cluster must have written nothing
	now     time.Time     // the current time by the clock of the bucket
	until   time.Time     // when the call ends
	deleted atomic.Uint64
}

// check returns an error that says why the objects must stay, or nil if they may be deleted.
func (r *removal) check(ctx context.Context, withArchive bool) error {
	if err := r.checkAncestry(ctx); err != nil {
		return err
	}
	if err := r.Guard.MayDelete(ctx); err != nil {
		return err
	}

	archived, err := r.firstName(ctx, r.cluster+"/")
	if err != nil {
		return err
	}
	if archived != "" && !withArchive {
		return fmt.Errorf("a restore from the archive of that cluster, in %s/, may need its tiered records; to delete the "+
			"archive too, add --with-archive", r.cluster)
	}

	return r.checkStopped(ctx)
}

// checkAncestry makes sure that no other cluster reads the objects, and that this one is in charge of them. That holds
// only for a cluster that was restored from this one, or from an ancestor that this one has replaced, and has no
// descendants itself. The check may write claims to the bucket (see ownership). It also sets r.quiet, the time for
// which the cluster must have written nothing.
func (r *removal) checkAncestry(ctx context.Context) error {
	if r.cluster == r.View().ClusterID() {
		return errors.New("that is the ID of the cluster to which you are connected")
	}
	if slices.Contains(r.ancestors(), r.cluster) {
		return fmt.Errorf("your cluster was restored from that one, and may still read its tiered records; if yours "+
			"replaces it for good, run 'waxwing cluster fence --old %s', which stops writes to the old cluster; 'waxwing "+
			"cluster status' then shows how to free the space", r.cluster)
	}

	all, err := r.ancestries(ctx)
	if err != nil {
		return err
	}

	from := r.branchPoint(all[r.cluster])
	if from == "" {
		return r.whyUnrelated(ctx)
	}

	for id, other := range all {
		if id != r.cluster && slices.Contains(other.ancestors, r.cluster) {
			return fmt.Errorf("cluster %s was restored from the cluster to remove, and may still read its tiered records; "+
				"first run: waxwing tier rm %[1]s", id)
		}
	}

	own, err := r.ownership(ctx)
	if err != nil {
		return err
	}
	if !slices.Contains(own.claimed, from) {
		return fmt.Errorf("that cluster was restored from cluster %s, which yours has not replaced; run the command "+
			"against cluster %[1]s, or against the one that has replaced it", from)
	}

	// Anybody with access to the bucket can write an ancestry, so it can only lengthen the wait.
	r.quiet = quietIntervals * max(r.gcSnapshotEvery(), all[r.cluster].writesEvery)
	return nil
}

// whyUnrelated returns the error for a cluster that has no ancestor in common with this one.
func (r *removal) whyUnrelated(ctx context.Context) error {
	for _, prefix := range []string{tier.Prefix(r.cluster), r.cluster + "/"} {
		name, err := r.firstName(ctx, prefix)
		if err != nil {
			return err
		}
		if name != "" {
			return errors.New("the bucket does not say that the cluster to remove is related to yours; run the command " +
				"against the cluster from which it was restored")
		}
	}

	return ErrUnknownCluster
}

// checkStopped returns an error if the cluster has written something recently. It looks at the objects that a cluster
// writes at its start or at intervals: its ancestry, GC snapshots, bases, and the log after the newest base.
func (r *removal) checkStopped(ctx context.Context) error {
	// The times of objects come from the bucket's clock, which only a new object can tell.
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

	for _, prefix := range []string{ancestryPrefix(r.cluster), tier.PartitionPrefix(r.cluster, 0)} {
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

// checkFolder applies checkAge to the newest object with a prefix whose name sorts after after. It returns the last
// name.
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

// checkAge returns an error if an object is so new that its cluster may still run.
func (r *removal) checkAge(object bucket.Object) error {
	if age := r.now.Sub(object.Modified); age < r.quiet {
		return fmt.Errorf("that cluster has written %s only %v ago, and may still run; stop it, and try again %v later",
			object.Name,
			max(age, 0).Round(time.Second), r.quiet)
	}

	return nil
}

// deleteFolder deletes the objects with a prefix. more reports that the call's time ran out before all were deleted.
func (r *removal) deleteFolder(ctx context.Context, prefix string) (more bool, _ error) {
	// Many deletions at once are what makes S3 ask for a pause.
	store := bucket.Retrying(r.Log.Store.Bucket, removeFor, nil)

	var stopped error
	objects := func(yield func(string) bool) {
		for object, err := range store.List(ctx, prefix, "") {
			// Stop at a recent object, in case the cluster runs after all. Stop for time only after the first deletion, so that
			// each call makes progress.
			stopped = cmp.Or(err, r.checkAge(object))
			more = r.deleted.Load() > 0 && time.Now().After(r.until)
			if stopped != nil || more || !yield(object.Name) {
				return
			}
		}
	}

	err := forEachParallel(ctx, r.Uploads, objects, func(name string) error {
		err := store.Delete(ctx, name)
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
