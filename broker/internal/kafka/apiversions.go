package kafka

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
)

const (
	apiVersionsMax      = 4
	apiVersionsBytesMax = 4 << 10
)

// withAPIVersions adds the call that lists all calls, and sorts them by key.
func withAPIVersions(calls []api.Call) []api.Call {
	// The handler captures the variable calls, so it also lists the call that is appended below.
	list := func(_ context.Context, r *api.Request, q *kmsg.ApiVersionsRequest, resp *kmsg.ApiVersionsResponse) {
		// Each fetch looks at these, so their length is limited.
		software := api.ConnState[api.Software](r)
		software.Name = fmt.Sprintf("%.64s", q.ClientSoftwareName)
		software.Version = fmt.Sprintf("%.64s", q.ClientSoftwareVersion)

		for _, c := range calls {
			if c.ListedFromZero {
				c.Min = 0
			}
			resp.ApiKeys = append(resp.ApiKeys,
				kmsg.ApiVersionsResponseApiKey{ApiKey: int16(c.Key), MinVersion: c.Min, MaxVersion: c.Max})
		}

		// At level 2 of this feature (KIP-890), clients need not add partitions to a transaction first, and get a new epoch
		// for each transaction.
		const kip890 = "transaction.version"
		const release, level = "metadata.version", api.MetadataVersionLevel
		resp.SupportedFeatures = []kmsg.ApiVersionsResponseSupportedFeature{{Name: kip890, MinVersion: 1, MaxVersion: 2},
			{Name: release, MinVersion: level, MaxVersion: level}}
		resp.FinalizedFeatures = []kmsg.ApiVersionsResponseFinalizedFeature{
			{Name: kip890, MinVersionLevel: 2, MaxVersionLevel: 2},
			{Name: release, MinVersionLevel: level, MaxVersionLevel: level}}

		// Level 1 of this feature tells tools that groups can have the consumer protocol.
		const kip848 = "group.version"
		resp.SupportedFeatures = append(resp.SupportedFeatures,
			kmsg.ApiVersionsResponseSupportedFeature{Name: kip848, MinVersion: 1, MaxVersion: 1})
		resp.FinalizedFeatures = append(resp.FinalizedFeatures,
			kmsg.ApiVersionsResponseFinalizedFeature{Name: kip848, MinVersionLevel: 1, MaxVersionLevel: 1})
		resp.FinalizedFeaturesEpoch = 1
	}

	calls = append(calls, api.Call{Key: kmsg.ApiVersions, Keeps: apierror.KeepsMemory, Max: apiVersionsMax,
		BytesMax: apiVersionsBytesMax,
		Handler:  api.Handle(list)})
	slices.SortFunc(calls, func(resp, b api.Call) int { return cmp.Compare(resp.Key, b.Key) })
	return calls
}

// unsupportedAPIVersions answers an unknown version of ApiVersions. It has version 0, which every client can read.
func unsupportedAPIVersions() kmsg.Response {
	return &kmsg.ApiVersionsResponse{ErrorCode: api.UnsupportedVersion,
		ApiKeys: []kmsg.ApiVersionsResponseApiKey{{ApiKey: int16(kmsg.ApiVersions), MaxVersion: apiVersionsMax}}}
}
