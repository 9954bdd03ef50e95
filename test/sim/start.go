package sim

import (
	"errors"
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// crash discards the memory, keeps or drops unsynced data at random, sometimes loses the newest sealed segment or the
// MANIFEST, and restarts.
func (n *node) crash() error {
	n.say("crash")
	for _, s := range n.disk.folders {
		if s.mark == written {
			s.mark = []mark{unsealed, sealed}[n.r.IntN(2)]
		}
	}

	switch head := n.head(); {
	case head.id.Last > max(n.lostHead, n.disk.manifest.installed) && n.seal == nil && n.fault(6):
		n.say("segment %v is lost", head.id)
		n.lostHead = head.id.Last
		n.stats["lost heads"]++
		n.disk.remove(head)
	case n.fault(4):
		n.say("the MANIFEST is lost or outdated")
		n.stats["lost manifests"]++
		n.disk.manifest.folders = [][]*segment{nil, n.disk.earlier.folders}[n.r.IntN(2)]
	}

	listed := n.disk.manifest.folders
	if slices.ContainsFunc(listed, func(s *segment) bool {
		return s.mark != sealed || !slices.Contains(n.disk.folders, s)
	}) {
		listed = nil
	}

	err := n.start()
	for _, s := range listed {
		if !slices.Contains(n.list, s) {
			return fmt.Errorf("%s: the start has left out segment %v, which the MANIFEST lists", n.name, s.id)
		}
	}
	return err
}

// start is what storage and cluster do when they are opened. A follower may replay only a part of its log for now.
func (n *node) start() error {
	n.list = nil
	n.waiting = nil
	n.parts = map[topic.PartitionID]*part{}
	n.seal = nil
	n.compaction = nil

	n.resolve()
	if err := errors.Join(n.fit(), n.restore()); err != nil {
		return err
	}
	_, last := n.disk.bounds()
	if n != n.leader && n.fault(2) {
		last = n.r.Uint64N(last + 1)
	}
	return errors.Join(n.replay(last), n.check("after a start"))
}

// resolve takes the sealed segments, and deletes the other folders.
func (n *node) resolve() {
	folders := slices.DeleteFunc(n.disk.folders, func(s *segment) bool { return s.mark != sealed })
	var found []plan.Folder
	for _, s := range folders {
		found = append(found, plan.Folder{ID: s.id, Listed: slices.Contains(n.disk.manifest.folders, s)})
	}
	for _, i := range plan.Resolve(found, len(n.disk.manifest.folders)) {
		n.list = append(n.list, folders[i])
	}
	n.disk.folders = slices.Clone(n.list)
}

// fit checks the raft log against the newest sealed segment.
func (n *node) fit() error {
	first, last := n.disk.bounds()
	index, term := n.head().point, n.head().term
	if index > 0 && n.head().id.Last == n.disk.manifest.installed && (first == 0 || first == index+1) {
		return nil
	}

	fit, err := plan.FitLog(first, last, index, term, func() (uint64, error) {
		return n.disk.log[index-first].term,
			nil
	})
	if err != nil || fit != plan.Fits {
		return fmt.Errorf("the node refuses to start: fit %d: log %d to %d, sealed up to %d", fit, first, last, index)
	}
	return nil
}

// restore takes the state from the newest sealed segment, and begins a new one after it.
func (n *node) restore() error {
	n.machine = state.New(apply.Limits{})
	number := uint64(1)
	from := uint64(1)
	if head := n.head(); head.point > 0 {
		if head.chunks == nil {
			return fmt.Errorf("segment %v, the newest, has no checkpoint", head.id)
		}

		m, err := state.Restore(apply.Limits{}, func(yield func([]byte, error) bool) {
			for _, c := range head.chunks {
				if !yield(c, nil) {
					return
				}
			}
		})
		if err != nil {
			return err
		}

		if m.Digest() != n.model.digests[head.point] {
			return fmt.Errorf("the checkpoint of segment %v is not the state after entry %d", head.id,
				head.point)
		}

		n.machine = m
		number = head.id.Last + 1
		from = head.point + 1
		n.stats["restores"]++
	}

	for p := range n.machine.View().Partitions() {
		for _, s := range n.list {
			if e := s.extents[p.ID]; e != nil && e.next > p.Next {
				return fmt.Errorf("partition %d ends at %d in the checkpoint, at %d in segment %v", p.ID, p.Next,
					e.next, s.id)
			}
		}
		n.parts[p.ID] = &part{low: p.Low, next: p.Next}
	}

	n.applied = from - 1
	n.activate(number, from)
	return nil
}

// replay applies the node's raft log up to an entry.
func (n *node) replay(last uint64) error {
	for i := range n.disk.log {
		if e := &n.disk.log[i]; e.index > n.applied && e.index <= last {
			if err := n.apply(e); err != nil {
				return fmt.Errorf("%s: %w", n.name, err)
			}
		}
	}
	return nil
}
