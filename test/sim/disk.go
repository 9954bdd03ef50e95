package sim

import (
	"maps"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// mark is whether a folder has its file SEALED.
type mark uint8

const (
	unsealed mark = iota
	written       // renamed or removed, and the folder not fsynced: after a crash it is there or not
	sealed
)

// segment is a folder, and the database in it.
type segment struct {
	id          plan.ID
	from        uint64 // raft index of its first entry
	point, term uint64 // of its last entry
	mark        mark
	damaged     bool
	chunks      [][]byte // the checkpoint; most merges drop it
	extents     map[topic.PartitionID]*extent
}

func newSegment(c plan.ID) *segment {
	return &segment{id: c, extents: map[topic.PartitionID]*extent{}}
}

// extent is what a segment holds of one partition.
type extent struct {
	base, next topic.Offset
	bytes      uint64
	batches    []topicstate.Append
}

func (s *segment) add(a *topicstate.Append) {
	e := s.extents[a.Partition]
	if e == nil {
		e = &extent{base: a.Base}
		s.extents[a.Partition] = e
	}
	e.batches = append(e.batches, *a)
	e.next = a.Base + topic.Offset(a.Count)
	e.bytes += uint64(len(a.Raw))
}

func (s *segment) partitions() []topic.PartitionID { return slices.Sorted(maps.Keys(s.extents)) }

// entry is an entry of the raft log.
type entry struct {
	index, term uint64
	data        []byte // nil = raft's own
}

// manifest is the file MANIFEST.
type manifest struct {
	folders   []*segment
	installed uint64 // number of the last segment of the last install
}

// disk is what a crash leaves.
type disk struct {
	log      []entry // durable; its first index is log[0].index
	folders  []*segment
	manifest manifest
	earlier  manifest // an older one, for faults
}

// first and last are the bounds of the raft log; 0, 0 = empty.
func (d *disk) bounds() (first, last uint64) {
	if len(d.log) == 0 {
		return 0, 0
	}
	return d.log[0].index, d.log[len(d.log)-1].index
}

// drop deletes the entries below keep.
func (d *disk) drop(keep uint64) {
	d.log = slices.DeleteFunc(d.log, func(e entry) bool { return e.index < keep })
}

// remove deletes a folder.
func (d *disk) remove(s *segment) {
	d.folders = slices.DeleteFunc(d.folders, func(f *segment) bool { return f == s })
}
