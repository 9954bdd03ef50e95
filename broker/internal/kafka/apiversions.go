package kafka

import (
	"cmp"
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
)

const apiVersionsMax = 4

// withAPIVersions adds the call that lists all calls, and sorts them by key.
func withAPIVersions(calls []api.Call) []api.Call {
	list := func(_ context.Context, _ *api.Request, _ *kmsg.ApiVersionsRequest, a *kmsg.ApiVersionsResponse) {
		for _, c := range calls {
			if c.ListedFromZero {
				c.Min = 0
			}
			a.ApiKeys = append(a.ApiKeys,
				kmsg.ApiVersionsResponseApiKey{ApiKey: int16(c.Key), MinVersion: c.Min, MaxVersion: c.Max})
		}

		const kip890 = "transaction.version" // at level 2, clients add no partitions, and get an epoch for each transaction
		const release, level = "metadata.version", api.MetadataVersionLevel
		a.SupportedFeatures = []kmsg.ApiVersionsResponseSupportedFeature{{Name: kip890, MinVersion: 1, MaxVersion: 2},
			{Name: release, MinVersion: level, MaxVersion: level}}
		a.FinalizedFeatures = []kmsg.ApiVersionsResponseFinalizedFeature{
			{Name: kip890, MinVersionLevel: 2, MaxVersionLevel: 2},
			{Name: release, MinVersionLevel: level, MaxVersionLevel: level}}
		a.FinalizedFeaturesEpoch = 0
	}

	calls = append(calls, api.Call{Key: kmsg.ApiVersions, Keeps: apierror.KeepsMemory, Max: apiVersionsMax,
		BytesMax: 4 << 10,
		Handler:  api.Handle(list)})
	slices.SortFunc(calls, func(a, b api.Call) int { return cmp.Compare(a.Key, b.Key) })
	return calls
}

// unsupportedAPIVersions answers an unknown version of ApiVersions. It has version 0, which every client can read.
func unsupportedAPIVersions() kmsg.Response {
	return &kmsg.ApiVersionsResponse{ErrorCode: api.UnsupportedVersion,
		ApiKeys: []kmsg.ApiVersionsResponseApiKey{{ApiKey: int16(kmsg.ApiVersions), MaxVersion: apiVersionsMax}}}
}
