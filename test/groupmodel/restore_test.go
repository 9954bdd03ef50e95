package groupmodel

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cmd/topicrestore"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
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

	s.sendNative(s.slowRecord("a"), s.slowRecord("a"))
	isFull := s.limitToPresentSize()
	prunes := s.dice.oneIn(2)

	// A settlement that comes after the removal is not stored, so the runs until then count as disturbed.
	s.logf("remove the topic; it is full: %v; with its groups: %v", isFull, prunes)
	s.allowRebalance()
	s.setRemoved(true)
	s.must("remove the topic", func(ctx context.Context) error { return s.admin.Topics().Delete(ctx, s.topic) })
	for _, g := range s.groups {
		if prunes {
			s.must("prune a group", func(ctx context.Context) error { return s.admin.Groups().Prune(ctx, g.name) })
		}
	}

	for began := time.Now(); time.Since(began) < roundTimeMax; {
		time.Sleep(time.Second)
		if !s.isBusy() {
			break
		}
	}
	s.setRemoved(false)

	s.logf("restore the topic")
	s.must("restore the topic", s.restore)
	s.wasRestored = true
	if isFull {
		s.checkAndLiftLimit()
	}

	s.locked(func() {
		for _, g := range s.groups {
			g.allow(0)
		}
	})

	// A plain record must wait for a restored one with its key.
	s.sendNative(s.slowRecord("a"))
}

// limitToPresentSize sets max_bytes to just what the topic holds, and reports whether it did. That size is exact only
// while no record is missing.
func (s *scenario) limitToPresentSize() bool {
	topic := s.showTopic()
	if topic.Partitions > 1 || topic.Offsets[0].Low > 0 || topic.Bytes == 0 || s.spec.Tiered || s.spec.Compact {
		return false
	}

	s.must("set max_bytes", func(ctx context.Context) error {
		return clienttest.ErrOf(s.admin.Topics().Alter(ctx, s.topic, client.TopicSpec{MaxBytes: topic.Bytes + 64}))
	})
	return true
}

func (s *scenario) checkAndLiftLimit() {
	if topic := s.showTopic(); topic.Bytes > topic.MaxBytes {
		s.report(fmt.Errorf("a restore brings all back: it has %d bytes, and max_bytes %d", topic.Bytes, topic.MaxBytes))
	}

	s.must("lift max_bytes", func(ctx context.Context) error {
		return clienttest.ErrOf(s.admin.Topics().Alter(ctx, s.topic, client.TopicSpec{}, "max_bytes"))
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
