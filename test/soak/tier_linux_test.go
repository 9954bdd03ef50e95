package soak

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"github.com/waxwing-mq/waxwing/client"
)

// Tiered topics that nobody purges. The followed topics are tiered as well.
const (
	forever = "old.forever"
	bounded = "old.bounded" // has retention

	localAge     = 2 * time.Second
	boundedBytes = 256 << 10
)

// oldBody is the body of the record at an offset.
func oldBody(offset int64) string { return fmt.Sprintf("%01000d", offset) }

// writeOld keeps every record at the offset that its body names.
func writeOld(name string) func(*worker) {
	return func(w *worker) {
		for ctx := range w.every(200 * time.Millisecond) {
			info, err := w.admin.Topics().Get(ctx, name)
			if err == nil {
				next := info.Offsets[0].Next
				_, err = w.native["native"].Publish(ctx, name, client.Record{Body: []byte(oldBody(next))},
					client.ExpectOffset(next))
			}
			w.progress(err)
		}
	}
}

// readOld reads at any offset, and counts only reads that the bucket has served. Retention must keep its limit.
func readOld(name string) func(*worker) {
	return func(w *worker) {
		for ctx := range w.every(time.Second) {
			info, err := w.admin.Topics().Get(ctx, name)
			if err != nil {
				w.progress(err)
				continue
			}

			p := info.Offsets[0]
			if kept := info.Bytes + info.TieredBytes; p.Low > 0 && (name == forever || p.Next-p.Low < boundedBytes/2000) ||
				name == bounded && kept > 100*boundedBytes {
				w.must(fmt.Errorf("%s has the offsets %d to %d, in %d bytes", name, p.Low, p.Next, kept))
			} else if info.TieredBytes > 0 {
				at := p.Low + rand.N(p.Next-p.Low)
				w.progress(w.readOldFrom(ctx, name, at, min(p.Next, at+50)))
			}
		}
	}
}

// readForever reads every record that this and all earlier soaks have written to the topic without retention.
func (l *load) readForever() {
	l.await("read all of "+forever, func(ctx context.Context) error {
		info, err := l.admin.Topics().Get(ctx, forever)
		if err != nil {
			return err
		}
		return l.readOldFrom(l.ctx, forever, 0, info.Offsets[0].Next)
	})
}

func (l *load) readOldFrom(ctx context.Context, name string, at, end int64) error {
	sub, err := l.native["guest"].Subscribe(ctx, client.SubscribeOptions{Topics: []string{name}, From: client.AtOffset(at),
		WindowBytes: 64 << 10})
	if err != nil {
		return err
	}
	defer sub.Close()

	for ; at < end; at++ {
		m, err := sub.Next(ctx)
		if _, gap := errors.AsType[*client.GapEvent](err); gap && name == forever || errors.Is(err, client.ErrCorrupt) {
			l.must(fmt.Errorf("%s at %d: %w", name, at, err))
		} else if err != nil {
			return err
		} else if m.Offset != at || string(m.Body) != oldBody(at) {
			l.must(fmt.Errorf("%s has record %s at %d, where %d should be", name, m.Body, m.Offset, at))
		}
	}

	return nil
}

// linkTier adds the tier's objects of one folder to another. The old cluster outlives the moment of its loss here, and
// goes on sweeping, so the new one gets back what it would have found.
func (s *site) linkTier(from, to string) {
	s.must(filepath.WalkDir(s.File(from+"/tier"), func(path string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			target := s.File(to) + path[len(s.File(from)):]
			if err = os.MkdirAll(filepath.Dir(target), 0o700); err == nil {
				err = os.Link(path, target)
			}
		}

		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrExist) {
			return nil
		}
		return err
	}))
}
