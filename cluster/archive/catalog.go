package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/storage/bucket"
)

// ErrNotRestorable means that the archive lacks what a restore to an entry or a time needs.
var ErrNotRestorable = errors.New("cannot be restored")

// Reader reads the archives in a bucket.
type Reader struct {
	Bucket bucket.Bucket
	Keys   Keys
	Trust  identity.SignerTrust
	Ignore []string // objects that count as missing: their names, or the WriterSuffix of bases and log objects
}

// Catalog is the archive of one cluster, as the names of its objects describe it. An object is verified only when it
// is read.
type Catalog struct {
	Reader
	Cluster string
	Periods []Period // oldest first; there is a gap between two of them
	Newest  uint64   // the last entry that a name mentions
	History string   // the history that Choose has selected; "" if it had nothing to leave out

	whole   *Catalog               // the catalog with all histories; nil if that is this one
	revoked []certstate.Revocation // the revocations that RefuseRevoked has put into Trust
	bases   []Base                 // sorted by Index; Segments is not filled in
	logs    []Log                  // sorted by First
	runs    []Log                  // unbroken ranges of entries, merged from logs; these are not real objects
}

// Period says that each of the entries First to Last can be restored.
type Period struct {
	First, Last     uint64
	FirstMs, LastMs int64 // log time, unix ms
}

func (p Period) String() string {
	return fmt.Sprintf("entries %d to %d (%s to %s)", p.First, p.Last, timeText(p.FirstMs), timeText(p.LastMs))
}

func timeText(ms int64) string { return time.UnixMilli(ms).UTC().Format("2006-01-02T15:04:05.000Z") }

// Catalogs lists the archive of one cluster, or of all if cluster is "". It leaves out folders without a base or a log.
func (r Reader) Catalogs(ctx context.Context, cluster string) (list []*Catalog, err error) {
	for after := ""; ; {
		folder := cluster
		if cluster == "" {
			if folder, err = r.nextFolder(ctx, after); err != nil || folder == "" {
				return list, err
			}
			after = folder + "/\x7f" // sorts after every name in the folder
		}

		c := &Catalog{Reader: r, Cluster: folder}
		if err := c.list(ctx); err != nil {
			return nil, err
		}
		if c.Newest > 0 {
			list = append(list, c)
		}
		if cluster != "" {
			return list, nil
		}
	}
}

// nextFolder returns the first top-level folder that has a base or a log object whose name sorts after the given one.
// It returns "" if there is none.
func (r Reader) nextFolder(ctx context.Context, after string) (string, error) {
	for o, err := range r.Bucket.List(ctx, "", after) {
		folder, _, _ := strings.Cut(o.Name, "/")
		if folder == "tier" { // skip tiered storage, which may have millions of objects
			return r.nextFolder(ctx, folder+"/\x7f")
		}
		if err != nil || strings.HasPrefix(o.Name, BasePrefix(folder)) || strings.HasPrefix(o.Name, LogPrefix(folder)) {
			return folder, err
		}
	}
	return "", nil
}

// list reads the names of the bases and log objects. Bases are listed first: a leader may still be writing, and this
// way no base is newer than the list of log objects.
func (c *Catalog) list(ctx context.Context) (err error) {
	if c.bases, err = listAs(ctx, c, BasePrefix(c.Cluster), ParseBase); err != nil {
		return err
	}
	if c.logs, err = listAs(ctx, c, LogPrefix(c.Cluster), ParseLog); err != nil {
		return err
	}
	c.findPeriods()
	return nil
}

// findPeriods computes runs, Periods and Newest from the log objects and the bases.
func (c *Catalog) findPeriods() {
	// Merge log objects that touch or overlap into runs.
	for _, l := range c.logs {
		if n := len(c.runs) - 1; n < 0 || l.First > c.runs[n].Last+1 {
			c.runs = append(c.runs, l)
		} else if l.Last > c.runs[n].Last {
			c.runs[n].Last = l.Last
			c.runs[n].TimeMs = l.TimeMs
		}
		c.Newest = max(c.Newest, l.Last)
	}

	// Each base restores the entries up to the end of its run. Merge those periods in the same way.
	byFrom := func(a, b Base) int { return cmp.Compare(a.From, b.From) }
	for _, b := range slices.SortedFunc(slices.Values(c.bases), byFrom) {
		c.Newest = max(c.Newest, b.From)
		p := c.periodOf(b)
		n := len(c.Periods) - 1
		switch {
		case p.Last < p.First: // the base lacks the log that it needs
		case n < 0 || p.First > c.Periods[n].Last+1:
			c.Periods = append(c.Periods, p)
		case p.Last > c.Periods[n].Last:
			c.Periods[n].Last = p.Last
			c.Periods[n].LastMs = p.LastMs
		}
	}
}

// listAs lists the objects of one kind.
func listAs[T any](ctx context.Context, c *Catalog, prefix string, parse func(string) (T, bool)) (list []T, err error) {
	for o, err := range c.Bucket.List(ctx, prefix, "") {
		if err != nil {
			return nil, err
		}
		if v, ok := parse(o.Name); ok && !c.ignores(o.Name) {
			list = append(list, v)
		}
	}
	return list, nil
}

func (r Reader) ignores(name string) bool {
	_, writer := CutWriter(name)
	return slices.Contains(r.Ignore, name) || writer != 0 && slices.Contains(r.Ignore, WriterSuffix(writer))
}

// periodOf returns what can be restored from a base. It is empty if the log does not reach From.
func (c *Catalog) periodOf(b Base) Period {
	p := Period{b.From, b.Index, b.TimeMs, b.TimeMs}
	for _, run := range c.runs {
		if run.First <= b.Index+1 && run.Last > b.Index {
			p.Last = run.Last
			p.LastMs = max(run.TimeMs, b.TimeMs)
		}
	}
	return p
}

// Restores reports whether the archive has a base, and the log from there to an entry.
func (c *Catalog) Restores(b Base, index uint64) bool {
	p := c.periodOf(b)
	return p.First <= index && index <= p.Last &&
		slices.ContainsFunc(c.bases, func(o Base) bool { return o.Name("") == b.Name("") })
}

// BaseFor returns the newest base from which an entry can be restored, or an error that wraps ErrNotRestorable.
func (c *Catalog) BaseFor(index uint64) (Base, error) {
	for _, b := range slices.Backward(c.bases) {
		if p := c.periodOf(b); p.First <= index && index <= p.Last {
			return b, nil
		}
	}
	return Base{}, c.notRestorable(fmt.Sprintf("entry %d", index))
}

func (c *Catalog) notRestorable(what string) error {
	if len(c.Periods) == 0 {
		return fmt.Errorf("%s %w: the archive has no base (full backup) with the log entries that belong to it; if the "+
			"cluster runs, see: waxwing cluster status", what, ErrNotRestorable)
	}
	return fmt.Errorf("%s %w: the archive has %s", what, ErrNotRestorable, strings.Trim(fmt.Sprint(c.Periods), "[]"))
}

// Stranded reports whether the archive has log entries after the last period. They cannot be restored, because a gap
// comes before them or their base is missing.
func (c *Catalog) Stranded() bool {
	return len(c.runs) > 0 && (len(c.Periods) == 0 || c.runs[len(c.runs)-1].Last > c.Periods[len(c.Periods)-1].Last)
}

// Latest returns the last entry that can be restored. If the log goes on after a gap, it returns an error that wraps
// ErrNotRestorable instead, so that nobody loses those entries unawares.
func (c *Catalog) Latest() (uint64, error) {
	if len(c.Periods) == 0 {
		return 0, c.notRestorable("the cluster")
	}
	last := c.Periods[len(c.Periods)-1]
	if c.Stranded() {
		return 0, fmt.Errorf("the newest entry, %d, %w: the log has a gap after entry %d (%s), and no base (full backup) "+
			"follows it; to give up everything later, use --before %d",
			c.Newest, ErrNotRestorable, last.Last, timeText(last.LastMs),
			last.Last+1)
	}
	return last.Last, nil
}

// At returns the last entry at or before a log time in unix ms. It reads a log object or two.
func (c *Catalog) At(ctx context.Context, ms int64) (uint64, error) {
	i := slices.IndexFunc(c.Periods, func(p Period) bool { return p.FirstMs <= ms && ms <= p.LastMs })
	if i < 0 {
		return 0, c.notRestorable("the time " + timeText(ms))
	}

	p := c.Periods[i]
	for e, err := range c.entries(ctx, p.First, p.Last, func(l Log) bool { return l.TimeMs > ms }, nil) {
		if err != nil {
			return 0, err
		}
		if e.Applies() && state.EntryTimeMs(e.Data) > ms {
			return e.Index - 1, nil
		}
	}

	return p.Last, nil
}

// Change is an administrative change in the archive.
type Change struct {
	Index uint64    `json:"index"`
	Time  time.Time `json:"time"`
	state.DescribedChange
}

// Changes returns the administrative changes that a restore within p can undo, from a log time in unix ms on. It reads
// only the log objects that have some.
func (c *Catalog) Changes(ctx context.Context, p Period, sinceMs int64) ([]Change, error) {
	return c.ReadableChanges(ctx, p, sinceMs, nil)
}

// ReadableChanges is like Changes, but passes over the objects that it cannot use, and adds them to unread.
func (c *Catalog) ReadableChanges(ctx context.Context, p Period, sinceMs int64,
	unread *Unread) (list []Change, _ error) {
	wanted := func(l Log) bool { return l.Changes && l.TimeMs >= sinceMs }
	for e, err := range c.entries(ctx, p.First, p.Last, wanted, unread) {
		if err != nil {
			return nil, err
		}
		if ms := state.EntryTimeMs(e.Data); e.Applies() && ms >= sinceMs {
			for _, d := range state.DescribeChanges(e.Data) {
				list = append(list, Change{e.Index, time.UnixMilli(ms).UTC(), d})
			}
		}
	}
	return list, nil
}

// PolicyChanges returns the changes of the policy after an entry, including those after gaps in the log. A damaged
// object is not an error, because a restore does not need it; complete is false then.
func (c *Catalog) PolicyChanges(ctx context.Context, after uint64) (list []Change, complete bool, err error) {
	var unread Unread
	list, err = c.ReadableChanges(ctx, Period{First: after, Last: c.Newest}, 0, &unread)
	list = slices.DeleteFunc(list, func(c Change) bool { return c.Action != state.ActionSetPolicy })
	return list, unread.Objects == 0, err
}

// CheckBases verifies the head of every base, and that the segment objects which it names exist. An older base
// that needs another root or key is no error. It returns those as unread.
func (c *Catalog) CheckBases(ctx context.Context) (unread Unread, _ error) {
	// Ignored objects count as present, so that a loss that the operator has accepted is not reported again.
	have := map[string]bool{}
	for _, name := range c.Ignore {
		have[name] = true
	}

	for o, err := range c.Bucket.List(ctx, SegmentPrefix(c.Cluster), "") {
		if err != nil {
			return unread, err
		}
		have[o.Name] = true
	}

	closed := make([]error, len(c.bases)) // why the roots or the keys do not fit a base
	err := c.eachHead(ctx, func(at int, o *Object, err error) error {
		switch {
		case errors.Is(err, ErrUntrusted):
			closed[at] = err
			return nil
		case errors.Is(err, bucket.ErrNotFound):
			return nil // the leader has just deleted it
		case err != nil:
			return err
		}

		if _, err := o.Decrypt(c.Keys); errors.Is(err, ErrWrongKey) {
			closed[at] = &ObjectError{o.Name, err}
		}

		b, err := o.base()
		if i := slices.IndexFunc(b.Segments, func(s Segment) bool { return !have[s.Name] }); i >= 0 {
			return &ObjectError{o.Name, &ObjectError{b.Segments[i].Name, bucket.ErrNotFound}}
		}
		return err
	})

	// In a rolling change, leaders with the old and the new root or key may take turns. So only the newest base must fit.
	for i, b := range c.bases {
		switch {
		case closed[i] == nil:
		case i == len(c.bases)-1:
			err = cmp.Or(err, closed[i])
		default:
			next := c.bases[i+1]
			unread.add(Period{b.From, max(b.From, next.From-1), b.TimeMs, next.TimeMs}, closed[i])
		}
	}

	return unread, err
}

// CheckKeys fails if the keys and roots do not open the newest base.
func (c *Catalog) CheckKeys(ctx context.Context) error {
	if len(c.bases) == 0 {
		return c.notRestorable("the cluster")
	}

	d, err := c.download(ctx, c.bases[len(c.bases)-1].Name(c.Cluster), &c.Trust)
	if err != nil {
		return err
	}
	return d.Close()
}

// eachHead reads and verifies the heads of all bases, and calls visit with the position in c.bases and the head or the
// error. The calls are concurrent. If several fail, it returns the error for the oldest base.
func (c *Catalog) eachHead(ctx context.Context, visit func(i int, o *Object, err error) error) error {
	var work sync.WaitGroup
	errs := make([]error, len(c.bases))
	running := make(chan struct{}, headsAtOnce)
	for i, b := range c.bases {
		running <- struct{}{}
		work.Go(func() {
			defer func() { <-running }()
			var o *Object
			body, err := c.Bucket.Get(ctx, b.Name(c.Cluster), 0, -1)
			if err == nil {
				defer body.Close()
				if o, err = openNamed(b.Name(c.Cluster), body, &c.Trust); err != nil {
					err = &ObjectError{b.Name(c.Cluster), err}
				}
			}
			errs[i] = visit(i, o, err)
		})
	}

	work.Wait()
	return cmp.Or(errs...)
}

// headsAtOnce limits the concurrent requests of eachHead.
const headsAtOnce = 16
