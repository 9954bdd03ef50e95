package admin

import (
	"math"

	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/internal/adminjson"
	"github.com/waxwing-mq/waxwing/protocol"
)

func storageCalls() []api.Call {
	const path, segment, example = "/v1/storage", "/v1/storage/segments/{segment}", "/v1/storage/segments/1"
	return []api.Call{
		jsonCall(getStorage, api.Call{Name: "getStorage", Method: "GET", Path: path, Right: "observe",
			Summary: "Show the disk, the scrub and the segments of this node", Params: []api.Param{pageParam, limitParam}}),
		jsonCall(listExtents, api.Call{Name: "listExtents", Method: "GET", Path: segment + "/extents", Right: "observe",
			Summary: "List what a segment holds of each partition", Params: []api.Param{pageParam, limitParam},
			Example: api.Example{Path: example + "/extents"}}),
		jsonCall(verifySegment, api.Call{Name: "verifySegment", Method: "POST", Path: segment + "/verify",
			Right: "admin", Summary: "Read and check a sealed segment now; the field error names any damage",
			Params:  []api.Param{{Name: "bytes_per_second", Doc: "Default: no limit."}},
			Example: api.Example{Path: example + "/verify"}}),
		jsonCall(startScrub, api.Call{Name: "startScrub", Method: "POST", Path: path + "/scrub", Right: "admin",
			Summary: "Check all sealed segments in the background"}),
	}
}

type storagePage struct {
	adminjson.Storage
	Next string `json:"next,omitempty" doc:"For the parameter page, if there are more segments."`
}

func getStorage(r *api.Request) (none storagePage, err error) {
	m := &protocol.StorageStatus{}
	if m.Max, err = readPage(r, &m.After); err != nil {
		return none, err
	}
	return ask(r, m, func(a *protocol.Storage) storagePage {
		p := pageOf(r, a.Segments, adminjson.SegmentOf, a.More, func(last *protocol.SegmentInfo) any { return last.Last })
		return storagePage{adminjson.Storage{Node: a.Node, Free: a.Space.Free, Total: a.Space.Total, Guard: a.Space.Guard,
			LogFirst: a.LogFirst, LogLast: a.LogLast, Scrub: adminjson.ScrubOf(&a.Scrub), Segments: p.Items}, p.Next}
	})
}

func listExtents(r *api.Request) (none page[adminjson.Extent], err error) {
	m := &protocol.StorageExtents{Segment: r.PathValue("segment")}
	if m.Max, err = readPage(r, &m.From); err != nil {
		return none, err
	}
	return ask(r, m, func(a *protocol.Extents) page[adminjson.Extent] {
		return pageOf(r, a.Extents, adminjson.ExtentOf, a.More,
			func(last *protocol.ExtentInfo) any { return last.Partition + 1 })
	})
}

func verifySegment(r *api.Request) (adminjson.Segment, error) {
	rate, err := r.Int("bytes_per_second", 0, 1, math.MaxInt)
	if err != nil {
		return adminjson.Segment{}, err
	}
	return ask(r, &protocol.StorageVerify{Segment: r.PathValue("segment"), BytesPerSecond: uint64(rate)},
		func(a *protocol.StorageVerified) adminjson.Segment { return adminjson.SegmentOf(&a.Segment) })
}

func startScrub(r *api.Request) (adminjson.Scrub, error) {
	return ask(r, &protocol.StorageScrub{Start: true},
		func(a *protocol.StorageScrubbed) adminjson.Scrub { return adminjson.ScrubOf(&a.Scrub) })
}
