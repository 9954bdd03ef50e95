package segmentsync

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/storage"
)

// While no node can help with a repair, the pause between attempts doubles from repairPause up to repairPauseMax.
const (
	repairPause    = 10 * time.Second
	repairPauseMax = 5 * time.Minute
)

// Repairer fetches damaged and missing segments from other members, one at a time, and compares the sealed segments of
// this node with theirs.
type Repairer struct {
	options Options
	install *Installer
	log     *storage.Log

	reported bool            // the log already says that no node can help
	differ   map[string]bool // the pairs of segment and node whose difference was logged
}

// NewRepairer makes a repairer that has the options of an installer. The installer must be able to fetch.
func NewRepairer(in *Installer) *Repairer {
	return &Repairer{options: in.options, install: in, log: in.options.Log}
}

// Run repairs and compares until ctx ends or the installer closes.
func (r *Repairer) Run(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.install.ctx, cancel)()

	timer := time.NewTimer(0)
	defer timer.Stop()

	compared := time.Now()
	backoff := tick.Backoff{Min: repairPause, Max: repairPauseMax}
	for {
		select {
		case <-timer.C:
		case <-r.log.Repairer.Signal(): // new damage: try at once, and report it anew
			r.reported = false
			backoff.Reset()
		case <-ctx.Done():
			return
		}

		needed := r.needed()
		due := time.Since(compared) >= r.options.CompareEvery
		if (needed || due) && !r.install.isInstalling() { // the install replaces what is missing
			r.round(ctx)
			compared = time.Now()
		} else if due {
			compared = time.Now() // Skip this comparison, or the loop would spin until the install ends.
		}

		// Sleep until the next comparison, or for the back-off if damage remains.
		wait := r.options.CompareEvery - time.Since(compared)
		if r.needed() {
			wait = min(wait, backoff.Next())
		}
		timer.Reset(max(wait, 0))
	}
}

// source is a member and the list of its sealed segments.
type source struct {
	raft.Server
	listing *storage.Listing
}

// needed says whether something is damaged or missing. If not, it deletes what was fetched for repairs.
func (r *Repairer) needed() bool {
	if r.log.Repairer.NeedsRepair() {
		r.log.Repairer.FindMissingRanges()
		if r.log.Repairer.NeedsRepair() { // missing records may have been trimmed
			return true
		}
	}
	if err := r.log.Repairer.DeleteUnusedRepairs(); err != nil {
		r.options.Logger.Warn("cannot delete the files fetched for a repair; they only take up disk space; if this "+
			"repeats, check the disk", "error", err)
	}
	return false
}

// round compares this node's segments with those of each member, and repairs what one of them can repair.
func (r *Repairer) round(ctx context.Context) {
	var sources []source
	var listings []*storage.Listing
	var errs []error
	for _, s := range r.options.sources(r.options.Node.Servers()) {
		var listing *storage.Listing
		err := r.options.connect(ctx, s, func(c *client) (err error) {
			listing, err = c.listing()
			return err
		})
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", s.ID, err))
			continue
		}
		sources = append(sources, source{s, listing})
		listings = append(listings, listing)
	}

	if ctx.Err() != nil {
		return
	}

	disputed := r.compare(ctx, sources)

	// Only if all members have answered is it certain that none of them has a segment. Merges whose output no node has are
	// then planned anew.
	if len(errs) == 0 {
		r.log.Repairer.NoteUnavailable(listings)
	}

	// Ask all members for the output of a merge first. Only then fall back on its inputs, which must be merged again.
	for _, inputs := range []bool{false, true} {
		for _, s := range sources {
			if err := r.repairAllFrom(ctx, s, inputs, disputed); err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", s.ID, err))
			}
		}
	}

	if r.needed() && r.log.Scrubber.CheckSegments() != nil && !r.reported && ctx.Err() == nil {
		r.reported = true
		r.options.Logger.Error("no node can repair the corruption now; retrying; start any stopped nodes, which may have "+
			"an intact copy, and see: waxwing storage status", "every", repairPauseMax,
			"damage", r.log.Scrubber.CheckSegments(), "error", errors.Join(errs...))
	}
}

// repairAllFrom tries each repair that a member allows once, including those that another repair makes possible.
func (r *Repairer) repairAllFrom(ctx context.Context, s source, inputs bool, disputed map[string]bool) error {
	var errs []error
	tried := map[string]bool{}
	for ctx.Err() == nil {
		list := r.log.Repairer.Repairs(s.listing, inputs)
		i := slices.IndexFunc(list, func(repair *storage.Repair) bool { return !tried[repair.Want()[0].Name()] })
		if i < 0 {
			break
		}
		tried[list[i].Want()[0].Name()] = true
		errs = append(errs, r.repairFrom(ctx, s, list[i], disputed))
	}

	return errors.Join(errs...)
}

// repairFrom fetches the segments of one repair from a member, and swaps them in. disputed names the segments in which
// other nodes differ from each other.
func (r *Repairer) repairFrom(ctx context.Context, s source, repair *storage.Repair, disputed map[string]bool) error {
	repair.SetRepairing(true)
	defer repair.SetRepairing(false)

	want := repair.Want()
	names := make([]string, len(want))
	for i := range want {
		names[i] = want[i].Name()

		// Without a copy of its own to compare with, this node cannot tell which of the other nodes is right.
		if _, err := r.log.Segment(names[i]); err != nil && disputed[names[i]] {
			return fmt.Errorf("segment %s: %w: two other nodes have other batches in it, and this one has none",
				names[i], storage.ErrSegmentsDiffer)
		}
	}

	begin := time.Now()
	err := r.fetch(ctx, s.Server, repair)
	if err == nil {
		err = repair.Swap()
	}

	if err != nil {
		if !r.reported {
			r.options.Logger.Warn("segments were not fetched from a node; retrying the repair, also from other nodes; if this "+
				"repeats, check the network and the disks of both nodes",
				"segments", names, "from", s.ID, "error", err)
		}
		return err
	}

	r.reported = false
	text := "corrupt or missing segments repaired: their records were fetched from another node, compared, and can be " +
		"read again"
	if repair.Routine() {
		text = "merged segments fetched from another node"
	}

	r.options.Logger.Info(text, "segments", strings.Join(names, " "), "from", s.ID,
		"took", time.Since(begin).Round(time.Millisecond))
	return nil
}

// fetch copies the segments that a repair needs and that are not here yet.
func (r *Repairer) fetch(ctx context.Context, from raft.Server, repair *storage.Repair) error {
	return r.options.connect(ctx, from, func(c *client) error {
		// Check the small descriptions first, so that nothing large is copied for a repair that cannot work.
		var sealed [][]byte
		for _, want := range repair.Want() {
			text, err := c.sealedFile(want.Name())
			if err != nil {
				return err
			}
			sealed = append(sealed, text)
		}

		if err := repair.CheckFits(sealed); err != nil {
			return err
		}

		for _, want := range repair.Want() {
			if repair.Received(want) {
				continue
			}
			if err := c.fetch(ctx, repair.Receive(want), want, true); err != nil {
				return err
			}
		}

		return nil
	})
}

// compare logs segments that cover the same entries as on another node, but have different content. It returns the
// segments in which two other nodes differ from each other. Intact copies are never replaced: a difference means a bug,
// and a repair would destroy the evidence (docs/internals/storage.md).
func (r *Repairer) compare(ctx context.Context, sources []source) (disputed map[string]bool) {
	own, _ := r.log.Exporter.Listing()
	differ := map[string]bool{}
	segments := map[string]bool{}
	for _, s := range sources {
		for _, d := range own.Differences(s.listing) {
			key := d.Segment + " " + string(s.ID)
			differ[key] = true
			segments[d.Segment] = true
			if r.differ[key] {
				continue // logged in an earlier round
			}

			agree := agreeing(own, sources, &d)

			// Read the local copy again. If it turns out to be damaged, it gets repaired.
			st, err := r.log.Scrubber.VerifySegment(ctx, d.Segment, storage.ScrubBytesPerSecondDefault)
			r.options.Logger.Error("a segment differs from that of another node: one of them is wrong", "segment",
				d.Segment, "state_differs", d.States, "digest", d.Own.String(), "node", s.ID, "its_digest",
				d.Other.String(),
				"nodes_as_that_one", agree, "damaged_here", st.Error, "error", err, "do",
				"keep the data directories of all nodes, and report this bug")
		}
	}

	r.differ = differ
	if len(sources) > 0 { // without a comparison, a zero would claim that all is well
		r.options.Divergent.WithLabelValues().Set(float64(len(segments)))
	}

	disputed = map[string]bool{}
	for i, a := range sources {
		for _, b := range sources[i+1:] {
			for _, d := range a.listing.Differences(b.listing) {
				disputed[d.Segment] = true
			}
		}
	}
	return disputed
}

// agreeing returns the members whose segment has the same digest, which differs from this node's.
func agreeing(own *storage.Listing, sources []source, d *storage.Difference) (list []raft.ServerID) {
	for _, s := range sources {
		if slices.ContainsFunc(own.Differences(s.listing), func(o storage.Difference) bool { return o == *d }) {
			list = append(list, s.ID)
		}
	}
	return list
}
