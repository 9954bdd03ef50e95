package archive

import (
	"context"
	"io"
	"iter"
	"sort"
	"sync"

	"github.com/waxwing-mq/waxwing/identity"
)

// readAhead is how many log objects are fetched while an earlier one is used. Most are small, so round trips would
// otherwise dominate.
const readAhead = 7

// Entries yields the entries after one index and up to another, in order and once each. It passes over gaps. An entry
// is yielded only when its whole object is verified. An error ends the iteration.
func (c *Catalog) Entries(ctx context.Context, after, last uint64) iter.Seq2[*Entry, error] {
	return c.entries(ctx, after, last, func(Log) bool { return true }, nil)
}

// entries is like Entries, but reads only the log objects for which wanted returns true. It downloads several at once,
// and yields their entries in order. If unread is not nil, an object that cannot be used is added to it, and is no
// error.
func (c *Catalog) entries(ctx context.Context, after, last uint64, wanted func(Log) bool,
	unread *Unread) iter.Seq2[*Entry, error] {
	type fetch struct {
		log     Log
		done    chan struct{}
		entries []Entry
		err     error
	}

	return func(yield func(*Entry, error) bool) {
		// If the caller stops early, the downloads in flight are cancelled first, and then awaited.
		var work sync.WaitGroup
		defer work.Wait()

		ctx, cancel := context.WithCancel(ctx)
		defer cancel()

		logs := c.cover(after, last, wanted)
		next := after + 1
		var queue []*fetch
		for len(logs)+len(queue) > 0 {
			// Start downloads until the queue is full, then wait for the oldest.
			for ; len(logs) > 0 && len(queue) <= readAhead; logs = logs[1:] {
				f := &fetch{log: logs[0], done: make(chan struct{})}
				queue = append(queue, f)
				work.Go(func() {
					defer close(f.done)
					f.entries, f.err = c.readLog(ctx, f.log)
				})
			}

			f := queue[0]
			queue[0] = nil // lets the entries be freed once they are yielded
			queue = queue[1:]
			<-f.done
			if f.err != nil && unread != nil && ignoreUnusable(f.err) == nil && ctx.Err() == nil {
				unread.add(Period{f.log.First, f.log.Last, c.beginMs(f.log), f.log.TimeMs}, f.err)
				continue
			}
			if f.err != nil {
				yield(nil, f.err)
				return
			}

			// Log objects may overlap, so skip the entries that were already yielded.
			for i := range f.entries {
				if e := &f.entries[i]; next <= e.Index && e.Index <= last {
					next = e.Index + 1
					if !yield(e, nil) {
						return
					}
				}
			}
		}
	}
}

// beginMs returns a log time before the entries of a log object, if there is an earlier object. A name has only the
// time at the end.
func (c *Catalog) beginMs(l Log) int64 {
	at := sort.Search(len(c.logs), func(i int) bool { return c.logs[i].First >= l.First })
	if at > 0 {
		return min(c.logs[at-1].TimeMs, l.TimeMs)
	}
	if len(c.bases) > 0 {
		return min(c.bases[0].TimeMs, l.TimeMs)
	}

	return l.TimeMs
}

// cover returns the wanted log objects for the entries after+1 to last. It leaves out an object if earlier ones have
// all of its entries.
func (c *Catalog) cover(after, last uint64, wanted func(Log) bool) (list []Log) {
	for _, l := range c.logs {
		if after < last && l.Last > after && l.First <= last && wanted(l) {
			list = append(list, l)
			after = l.Last
		}
	}
	return list
}

func (c *Catalog) readLog(ctx context.Context, l Log) ([]Entry, error) {
	_, entries, err := c.readSigned(ctx, l)
	return entries, err
}

// readSigned is like readLog, but also returns an Object that identifies the signer.
func (c *Catalog) readSigned(ctx context.Context, l Log) (*Object, []Entry, error) {
	d, err := c.download(ctx, l.Name(c.Cluster), &c.Trust)
	if err != nil {
		return nil, nil, err
	}
	defer d.Close()

	entries, err := l.read(d.content)
	return d.object.withoutContent(), entries, objectError(d.object.Name, err)
}

// download is an object that is being read from the bucket.
type download struct {
	io.Closer
	object  *Object
	content io.Reader
}

// failure names the object in an error of a reader of the content, and returns nil for nil. If the download itself has
// failed, it reports that instead, because the reader takes a broken connection for damage.
func (d *download) failure(err error) error {
	if err != nil && d.object.err != nil && d.object.err != io.EOF {
		err = d.object.err
	}
	return objectError(d.object.Name, err)
}

// download opens an object, verifies its head and begins to decrypt it. A nil trust accepts any signer.
func (c *Catalog) download(ctx context.Context, name string, trust *identity.SignerTrust) (_ *download, err error) {
	body, err := c.Bucket.Get(ctx, name, 0, -1)
	if err != nil {
		return nil, err
	}

	d := &download{Closer: body}
	d.object, err = openNamed(name, body, trust)
	if err == nil {
		d.content, err = d.object.Decrypt(c.Keys)
	}
	if err != nil {
		_ = body.Close()
		return nil, &ObjectError{name, c.withTrustHint(err)}
	}
	return d, nil
}
