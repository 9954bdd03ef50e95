package admin

import (
	"math"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/protocol"
)

func storageCalls() []api.Call {
	const path, segment, example = "/v1/storage", "/v1/storage/segments/{segment}", "/v1/storage/segments/1"
	return []api.Call{
		jsonCall(getStorage, api.Call{Name: "getStorage", Method: "GET", Keeps: apierror.KeepsMemory, Path: path,
			Right:   "observe",
			Summary: "Show this node's disk usage, scrub progress and segments", Params: []api.Param{pageParam, limitParam}}),
		jsonCall(listExtents, api.Call{Name: "listExtents", Method: "GET", Keeps: apierror.KeepsMemory,
			Path: segment + "/extents", Right: "observe",
			Summary: "List a segment's contents by partition", Params: []api.Param{pageParam, limitParam},
			Example: api.Example{Path: example + "/extents"}}),
		jsonCall(verifySegment, api.Call{Name: "verifySegment", Method: "POST", Keeps: apierror.KeepsChange,
			Path:  segment + "/verify",
			Right: "admin", Summary: "Verify a sealed segment now; the error field reports any corruption",
			Params:  []api.Param{{Name: "bytes_per_second", Type: api.Integer, Doc: "Default: no limit."}},
			Example: api.Example{Path: example + "/verify"}}),
		jsonCall(startScrub, api.Call{Name: "startScrub", Method: "POST", Keeps: apierror.KeepsChange, Path: path + "/scrub",
			Right:   "admin",
			Summary: "Check all sealed segments in the background"}),
		jsonCall(startErase, api.Call{Name: "startErase", Method: "POST", Keeps: apierror.KeepsChange, Path: path + "/erase",
			Right:   "admin",
			Summary: "Erase deleted and expired records from the disks of all nodes, in the background"}),
	}
}

type storagePage struct {
	protocol.StorageInfo
	Next string `json:"next,omitempty" doc:"The value for the page parameter, if there are more segments."`
}

func getStorage(r *api.Request) (none storagePage, err error) {
	m := &protocol.StorageStatus{}
	if m.Max, err = readPage(r, &m.After); err != nil {
		return none, err
	}
	return ask(r, m, func(a *protocol.Storage) storagePage {
		p := pageOf(r, a.Info.Segments, a.More, func(last *protocol.SegmentInfo) any { return last.Last })
		return storagePage{a.Info, p.Next}
	})
}

func listExtents(r *api.Request) (none page[protocol.ExtentInfo], err error) {
	m := &protocol.StorageExtents{Segment: r.PathValue("segment")}
	if m.Max, err = readPage(r, &m.From); err != nil {
		return none, err
	}
	return ask(r, m, func(a *protocol.Extents) page[protocol.ExtentInfo] {
		return pageOf(r, a.Extents, a.More, func(last *protocol.ExtentInfo) any { return last.Partition + 1 })
	})
}

func verifySegment(r *api.Request) (protocol.SegmentInfo, error) {
	rate, err := r.Int("bytes_per_second", 0, 1, math.MaxInt)
	if err != nil {
		return protocol.SegmentInfo{}, err
	}
	return ask(r, &protocol.StorageVerify{Segment: r.PathValue("segment"), BytesPerSecond: uint64(rate)},
		func(a *protocol.StorageVerified) protocol.SegmentInfo { return a.Segment })
}

func startScrub(r *api.Request) (protocol.ScrubInfo, error) {
	return ask(r, &protocol.StorageScrub{Start: true},
		func(a *protocol.StorageScrubbed) protocol.ScrubInfo { return a.Scrub })
}

type erasure struct {
	Index uint64 `json:"index" doc:"A cluster member has finished when its erased field reaches this index."`
}

func startErase(r *api.Request) (erasure, error) {
	return ask(r, &protocol.StorageErase{}, func(a *protocol.OK) erasure { return erasure{a.Applied} })
}
