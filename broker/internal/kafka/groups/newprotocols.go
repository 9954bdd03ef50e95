package groups

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
)

// The first requests of two protocols that Waxwing does not have. They are listed only to refuse them: a client that
// does not find them in ApiVersions waits for another broker, and says nothing.

func consumerGroupHeartbeat(_ context.Context, _ *api.Request, _ *kmsg.ConsumerGroupHeartbeatRequest,
	a *kmsg.ConsumerGroupHeartbeatResponse) {
	a.ErrorCode = api.UnsupportedVersion
	a.ErrorMessage = new("Waxwing does not support group.protocol=consumer (KIP-848); set group.protocol=classic")
}

func shareGroupHeartbeat(_ context.Context, _ *api.Request, _ *kmsg.ShareGroupHeartbeatRequest,
	a *kmsg.ShareGroupHeartbeatResponse) {
	a.ErrorCode = api.UnsupportedVersion
	a.ErrorMessage = new("Waxwing does not support share groups (KIP-932); use a consumer group, or a native one")
}
