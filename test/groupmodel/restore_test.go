package groupmodel

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/internal/archive"
	"github.com/waxwing-mq/waxwing/internal/topicrestore"
)

// removeAndRestore removes the topic while its members work, and restores it from the archive. The models keep all that
// they know, so no settled job may return, and no open or dead one may be missing.
func (s *scenario) removeAndRestore() {
	var mayBeScheduled bool // A scheduled record does not return.
	s.locked(func() { mayBeScheduled = slices.ContainsFunc(s.records, func(r *record) bool { return r.offset < 0 }) })

	_, err := s.listArchive(s.t.Context())
	if errors.Is(err, errNoBase) || mayBeScheduled {
		return
	}

	// A settlement that comes after the removal is not stored, so the runs until then count as disturbed.
	s.logf("remove the topic")
	s.allowRebalance()
	s.setRemoved(true)
	s.must("remove the topic", func(ctx context.Context) error { return s.admin.Topics().Delete(ctx, s.topic) })
	for began := time.Now(); time.Since(began) < roundTimeMax; {
		time.Sleep(time.Second)
		if !s.isBusy() {
			break
		}
	}
	s.setRemoved(false)

	s.logf("restore the topic")
	s.must("restore the topic", s.restore)
	s.locked(func() {
		for _, g := range s.groups {
			g.allow(0)
		}
	})
}

func (s *scenario) setRemoved(removed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, g := range s.groups {
		g.faulty = removed
		g.disturb(0)
	}
}

func (s *scenario) isBusy() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.groups, func(g *group) bool { return g.busy > 0 })
}

// restore undoes the last removal of the topic.
func (s *scenario) restore(ctx context.Context) error {
	options := topicrestore.Options{Topic: s.topic, Archive: s.listArchive, Scratch: s.t.TempDir()}

	result, err := topicrestore.Run(ctx, s.admin, options)
	if choice, ok := errors.AsType[*topicrestore.ChoiceError](err); ok {
		options.Removal = choice.Removals[len(choice.Removals)-1].Index
		result, err = topicrestore.Run(ctx, s.admin, options)
	}
	if err == nil && result.Queue != s.spec.Queue {
		return fmt.Errorf("the topic is a queue: %t; warnings: %q", result.Queue, result.Warnings)
	}

	return err
}

var errNoBase = errors.New("the archive has no base yet")

func (w *world) listArchive(ctx context.Context) (*archive.Catalog, error) {
	reader := w.archive
	reader.Trust = w.cluster.AwaitLeader().Identity.SignerTrust()

	catalogs, err := reader.Catalogs(ctx, "")
	if err != nil {
		return nil, err
	}
	if len(catalogs) == 0 || len(catalogs[0].Periods) == 0 {
		return nil, errNoBase
	}

	return catalogs[0], nil
}
