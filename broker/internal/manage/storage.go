package manage

import (
	"errors"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/storage"
)

// extentEntriesMax is the maximum number of extents in one answer.
const extentEntriesMax = 5_000

// StorageStatus lists the segments of this node, one page at a time.
func StorageStatus(c *session.Caller, m *protocol.StorageStatus) (protocol.Message, *apierror.Error) {
	log, replica := c.Node.Store.Local, c.Node.Replica.Status()
	space := log.Space()
	answer := &protocol.Storage{Info: protocol.StorageInfo{Node: c.Node.ID, LogFirst: replica.First, LogLast: replica.Last,
		Scrub: scrubInfo(log.Scrubber.Status()), Free: space.Free, Total: space.Total, Guard: space.Guard,
		Keys: c.Node.Replica.Keys()}}
	limit := pageOf(m.Max, pageEntriesMax)
	bytes := 0

	for _, st := range log.Status() {
		if st.First <= m.After {
			continue
		}
		if len(answer.Info.Segments) == limit || bytes > pageBytesMax {
			answer.More = true
			break
		}
		bytes += 384 + len(st.Dir) + len(st.Error) + 64*len(st.Files) // An estimate, so that the page fits a frame.
		answer.Info.Segments = append(answer.Info.Segments, st.Info())
	}

	return answer, nil
}

// pageOf returns the number of entries in a page. asked is the number in the request; 0 means the maximum.
func pageOf(asked uint32, limit int) int {
	if asked == 0 || int64(asked) > int64(limit) {
		return limit
	}
	return int(asked)
}

// SegmentExtents lists which records of each partition a segment contains, one page at a time.
func SegmentExtents(c *session.Caller, m *protocol.StorageExtents) (protocol.Message, *apierror.Error) {
	st, err := c.Node.Store.Local.Segment(m.Segment)
	if err != nil {
		return nil, storageError(c, err)
	}

	answer := &protocol.Extents{}
	limit := pageOf(m.Max, extentEntriesMax)
	for e := range st.Extents.All() {
		if uint64(e.Partition) < m.From {
			continue
		}
		if len(answer.Extents) == limit {
			answer.More = true
			break
		}
		answer.Extents = append(answer.Extents, protocol.ExtentInfo{Partition: uint64(e.Partition), Base: int64(e.Base),
			Next: int64(e.Next), Bytes: e.Bytes, First: codec.TimeOf(e.FirstMs), Last: codec.TimeOf(e.LastMs)})
	}

	return answer, nil
}

// VerifySegment reads and checks a whole segment.
func VerifySegment(c *session.Caller, m *protocol.StorageVerify) (protocol.Message, *apierror.Error) {
	perSecond := int64(min(m.BytesPerSecond, 1<<40))
	if perSecond > 0 && perSecond < storage.ScrubBytesPerSecondMin {
		return nil, apierror.Invalid("a rate of %d bytes per second is too low; the minimum is %d, and 0 means no limit",
			perSecond,
			storage.ScrubBytesPerSecondMin)
	}

	st, err := c.Node.Store.Local.Scrubber.VerifySegment(c.Context(), m.Segment, perSecond)
	if err != nil {
		return nil, storageError(c, err)
	}
	return &protocol.StorageVerified{Segment: st.Info()}, nil
}

// Scrub returns the progress of the scrub, and can start a new pass.
func Scrub(c *session.Caller, m *protocol.StorageScrub) (protocol.Message, *apierror.Error) {
	if m.Start {
		c.Node.Store.Local.Scrubber.Request()
		c.Node.Logger.Info("scrub of all sealed segments requested", "by", c.Peer.Principal)
	}
	return &protocol.StorageScrubbed{Scrub: scrubInfo(c.Node.Store.Local.Scrubber.Status())}, nil
}

// Erase begins to take deleted records off the disks of all nodes.
func Erase(c *session.Caller, _ *protocol.StorageErase) (protocol.Message, *apierror.Error) {
	index, err := c.Node.Replica.Erase(c.Context(), c.Node.Authority.Version(), string(c.Peer.Principal))
	if err != nil {
		c.Node.Authority.Sync() // this node may have used an old policy
		return nil, apierror.From(c.Node.Logger, err)
	}
	return &protocol.OK{Applied: index}, nil
}

// storageError converts errors of requests about segments.
func storageError(c *session.Caller, err error) *apierror.Error {
	if errors.Is(err, storage.ErrNoSegment) {
		return apierror.New(protocol.CodeNotFound, err.Error()+"; to list the segments, run: waxwing storage status")
	}
	return apierror.From(c.Node.Logger, err)
}

func scrubInfo(st storage.ScrubStatus) protocol.ScrubInfo {
	return protocol.ScrubInfo{Segment: st.Segment, Asked: st.Asked, Oldest: st.Oldest,
		Due: uint32(st.Due), DueBytes: uint64(st.DueBytes), Sealed: uint32(st.Sealed), Damaged: uint32(st.Damaged),
		BytesPerSecond: uint64(st.BytesPerSecond), IntervalMs: st.Interval.Milliseconds()}
}
