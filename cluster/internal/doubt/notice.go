package doubt

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/storage/bucket"
)

// Prefix begins the names of the notices for a cluster ID.
func Prefix(cluster string) string { return cluster + "/doubt/" }

// notice holds the fields in the name of a notice. A notice needs no signature, because it can only stop deletions.
type notice struct {
	index      uint64 // the last entry that its writer had applied
	intervalMs uint32 // the time until its writer's next notice
	random     uint32
	writer     state.WriterID
}

func (n notice) name(cluster string) string {
	return fmt.Sprintf("%s%020d-%d-%08x%s", Prefix(cluster), n.index, n.intervalMs, n.random,
		archive.WriterSuffix(n.writer))
}

func parseNotice(cluster, name string) (n notice, ok bool) {
	rest, writer := archive.CutWriter(strings.TrimPrefix(name, Prefix(cluster)))
	n.writer = writer
	_, _ = fmt.Sscanf(rest, "%d-%d-%x", &n.index, &n.intervalMs, &n.random) // the comparison below catches every error

	return n, n.name(cluster) == name
}

// putNotice writes a notice, and returns its name. Only people read the reason.
func (g *Guard) putNotice(ctx context.Context, view *state.View, reason string) (string, error) {
	n := notice{index: view.Applied(), intervalMs: uint32(g.Interval().Milliseconds()), random: rand.Uint32(),
		writer: view.Writers().Current()}
	name := n.name(view.ClusterID())
	text := "A Waxwing cluster suspects another one with its ID in this bucket, and deletes nothing. " + reason + "\n"

	err := g.Bucket.Put(ctx, name, strings.NewReader(text))
	if errors.Is(err, bucket.ErrExists) { // The name is random, so this is a retry whose first answer was lost.
		return name, nil
	}

	return name, err
}

// readNotices returns the first notice that the last resumption does not cover. If it covers all, readNotices returns
// the longest interval that they name.
func (g *Guard) readNotices(ctx context.Context) (open bucket.Object, longest time.Duration, _ error) {
	cluster := g.View().ClusterID()

	for o, err := range g.Bucket.List(ctx, Prefix(cluster), "") {
		if err != nil || !g.isResolved(o) {
			return o, 0, err
		}

		n, _ := parseNotice(cluster, o.Name)
		longest = max(longest, min(time.Duration(n.intervalMs)*time.Millisecond, intervalMax))
	}

	return bucket.Object{}, longest, nil
}

// isResolved reports whether the last resumption covers an object, so that the object no longer causes doubt.
func (g *Guard) isResolved(o bucket.Object) bool {
	view := g.View()
	resumed := view.Writers().Resumed
	if resumed.Index == 0 {
		return false
	}

	// This cluster's last notice may have reached the bucket after the resumption, so its own notices are judged by their
	// index instead of their time.
	n, isNotice := parseNotice(view.ClusterID(), o.Name)
	if isNotice && n.index < resumed.Index && n.writer != 0 && view.Writers().Explains(n.writer, n.index) {
		return true
	}

	return o.Modified.UnixMilli() <= resumed.StoredMs
}
