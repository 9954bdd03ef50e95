package groups

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
)

// shareGroupHeartbeat refuses the first request of a share group. It is listed only for that: a client that does not
// find it in ApiVersions waits for another broker, and says nothing.
func shareGroupHeartbeat(_ context.Context, _ *api.Request, _ *kmsg.ShareGroupHeartbeatRequest,
	a *kmsg.ShareGroupHeartbeatResponse) {
	a.ErrorCode = api.UnsupportedVersion
	a.ErrorMessage = new("Waxwing does not support share groups (KIP-932); use a consumer group, or a native one")
}
