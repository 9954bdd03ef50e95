package offloader

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/storage/bucket"
)

// A cluster knows its ancestors, but not the clusters that were restored from it. So each restored cluster lists its
// ancestors in an object, one on each line, before it writes anything else to the bucket.

const ancestryBytesMax = 8 << 10

// ancestry is the content of a restored cluster's object under tier.AncestryPrefix.
type ancestry struct {
	ancestors   []string      // the oldest first
	writesEvery time.Duration // the longest time for which it may write nothing while it runs
}

func ancestryPrefix(cluster string) string { return tier.AncestryPrefix + cluster + "/" }

// ancestors returns the IDs of the clusters that this one comes from, the oldest first.
func (o *Offloader) ancestors() (ids []string) {
	view := o.View()
	for _, a := range view.Ancestors() {
		if a.Cluster != view.ClusterID() && !slices.Contains(ids, a.Cluster) { // Undoing a fence repeats an ID.
			ids = append(ids, a.Cluster)
		}
	}

	return ids
}

// WriteAncestry lists this cluster's ancestors in the bucket. It does nothing if there are none, or if the tier is in
// another bucket.
func (o *Offloader) WriteAncestry(ctx context.Context) error {
	view := o.View()
	ancestors := o.ancestors()
	if len(ancestors) == 0 {
		return nil
	}

	err := o.checkMarker(ctx)
	if errors.Is(err, tier.ErrNoMarker) {
		return nil
	} else if err != nil {
		return err
	}

	name := ancestryPrefix(view.ClusterID()) + strconv.FormatInt(o.gcSnapshotEvery().Milliseconds(), 10)
	if _, err := bucket.Stat(ctx, o.Log.Store.Bucket, name); !errors.Is(err, bucket.ErrNotFound) {
		return err
	}

	return o.putClaim(ctx, name, strings.Join(ancestors, "\n")+"\n")
}

// heartbeatLoop makes a restored cluster write to the bucket regularly, even if it writes no GC snapshots, so that
// RemoveCluster does not take it for stopped. It proposes an empty command, which the archiver uploads.
func (o *Offloader) heartbeatLoop(ctx context.Context) {
	for range tick.Every(ctx, o.gcSnapshotEvery()) {
		view := o.View()
		writesSnapshots := view.Tiering().ID != "" && view.Fencing().ReplacedBy == ""
		if !writesSnapshots && len(o.ancestors()) > 0 {
			_, _, _ = o.Propose(ctx, state.Encode(&state.Trim{})) // If it fails, the next leader uploads something.
		}
	}
}

// ancestries returns the restored clusters of the bucket, by ID.
func (o *Offloader) ancestries(ctx context.Context) (map[string]ancestry, error) {
	all := map[string]ancestry{}

	for object, err := range o.Log.Store.Bucket.List(ctx, tier.AncestryPrefix, "") {
		if err != nil {
			return nil, err
		}

		cluster, interval, _ := strings.Cut(strings.TrimPrefix(object.Name, tier.AncestryPrefix), "/")
		ms, err := strconv.ParseUint(interval, 10, 32)
		if err != nil || !isClusterID(cluster) {
			continue
		}

		text, err := o.readText(ctx, object.Name, ancestryBytesMax)
		if err != nil {
			return nil, err
		}

		// A cluster has several of these objects if its interval has changed. The longest interval is the safe one.
		all[cluster] = ancestry{ancestors: strings.Fields(text),
			writesEvery: max(all[cluster].writesEvery, time.Duration(ms)*time.Millisecond)}
	}

	return all, nil
}

// isClusterID keeps a forged ancestry from naming a folder such as tier/ or tier/marker/.
func isClusterID(id string) bool {
	const shortest = 16
	return len(id) >= shortest && !strings.ContainsFunc(id, func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r)
	})
}

// readText returns the beginning of an object.
func (o *Offloader) readText(ctx context.Context, name string, maxBytes int64) (string, error) {
	body, err := o.Log.Store.Bucket.Get(ctx, name, 0, maxBytes)
	if err != nil {
		return "", err
	}
	defer body.Close()

	text, err := io.ReadAll(body)
	return string(text), err
}

// branchPoint returns the last ancestor of another cluster that is this cluster or one of its ancestors, or "".
func (o *Offloader) branchPoint(other ancestry) string {
	line := o.ancestorsAndSelf()
	for _, id := range slices.Backward(other.ancestors) {
		if slices.Contains(line, id) {
			return id
		}
	}

	return ""
}

// ancestorsAndSelf returns this cluster's ancestors, and then the cluster itself.
func (o *Offloader) ancestorsAndSelf() []string { return append(o.ancestors(), o.View().ClusterID()) }

// advise updates the status lines about clusters whose objects no sweep deletes. It ignores errors, which the archiver
// and the next sweep report.
func (o *Offloader) advise(ctx context.Context) {
	restored, err := o.ancestries(ctx)
	if err != nil {
		return
	}

	var own ownership
	if len(restored) > 0 {
		own, err = o.ownership(ctx)
	}
	if err != nil || ctx.Err() != nil {
		return
	}

	advice := slices.Compact(append(own.advice, o.adviseOnBranches(restored, own)...))

	o.mu.Lock()
	defer o.mu.Unlock()
	o.advice = advice[:min(len(advice), adviceMax)]
}

// adviseOnBranches names the clusters that were restored from one that this cluster owns. Nothing sweeps their objects
// once they have stopped.
func (o *Offloader) adviseOnBranches(all map[string]ancestry, own ownership) (advice []string) {
	for _, id := range slices.Sorted(maps.Keys(all)) {
		from := o.branchPoint(all[id])
		if slices.Contains(own.claimed, from) && !slices.Contains(o.ancestorsAndSelf(), id) {
			advice = append(advice, fmt.Sprintf("the objects of cluster %s, in tier/%[1]s/ and %[1]s/, are not cleaned up: "+
				"it was restored from cluster %s; if the restored cluster is gone for good, "+
				"run: waxwing tier rm %[1]s --with-archive", id, from))
		}
	}

	return advice
}
