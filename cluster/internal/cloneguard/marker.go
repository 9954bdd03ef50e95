package cloneguard

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/storage/bucket"
)

// Prefix begins the names of the markers for a cluster ID.
func Prefix(cluster string) string { return cluster + "/doubt/" }

// marker holds the fields in the name of a marker. A marker needs no signature, because it can only stop deletions.
type marker struct {
	index      uint64 // the last entry that its writer had applied
	intervalMs uint32 // the time until its writer's next marker
	random     uint32
	writer     tierstate.WriterID
}

func (n marker) name(cluster string) string {
	return fmt.Sprintf("%s%020d-%d-%08x%s", Prefix(cluster), n.index, n.intervalMs, n.random,
		archive.WriterSuffix(n.writer))
}

func parseMarker(cluster, name string) (n marker, ok bool) {
	rest, writer := archive.CutWriter(strings.TrimPrefix(name, Prefix(cluster)))
	n.writer = writer
	_, _ = fmt.Sscanf(rest, "%d-%d-%x", &n.index, &n.intervalMs, &n.random) // the comparison below catches every error

	return n, n.name(cluster) == name
}

// putMarker writes a marker, and returns its name. Only people read the reason.
func (g *Guard) putMarker(ctx context.Context, view *state.View, reason string) (string, error) {
	n := marker{index: view.Applied(), intervalMs: uint32(g.Interval().Milliseconds()), random: rand.Uint32(),
		writer: view.Writers().Current()}
	name := n.name(view.ClusterID())
	text := "A Waxwing cluster suspects another one with its ID in this bucket, and deletes nothing. " + reason + "\n"

	err := g.Bucket.Put(ctx, name, strings.NewReader(text))
	if errors.Is(err, bucket.ErrExists) { // The name is random, so this is a retry whose first answer was lost.
		return name, nil
	}

	return name, err
}

// readMarkers returns the first marker that the last resume does not cover. If it covers all, readMarkers returns
// the longest interval that they name.
func (g *Guard) readMarkers(ctx context.Context) (open bucket.Object, longest time.Duration, _ error) {
	cluster := g.View().ClusterID()

	for o, err := range g.Bucket.List(ctx, Prefix(cluster), "") {
		if err != nil || !g.isResolved(o) {
			return o, 0, err
		}

		n, _ := parseMarker(cluster, o.Name)
		longest = max(longest, min(time.Duration(n.intervalMs)*time.Millisecond, intervalMax))
	}

	return bucket.Object{}, longest, nil
}

// isResolved reports whether the last resume covers an object, so that the object no longer causes a conflict.
func (g *Guard) isResolved(o bucket.Object) bool {
	view := g.View()
	resumed := view.Writers().Resumed
	if resumed.Index == 0 {
		return false
	}

	// This cluster's last marker may have reached the bucket after the resume, so its own markers are judged by their
	// index instead of their time.
	n, isMarker := parseMarker(view.ClusterID(), o.Name)
	if isMarker && n.index < resumed.Index && n.writer != 0 && view.Writers().Explains(n.writer, n.index) {
		return true
	}

	return o.Modified.UnixMilli() <= resumed.StoredMs
}
