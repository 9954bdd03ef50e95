package groups

import (
	"testing"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/protocol"
)

func TestTemporaryErrorsDoNotEndAConsumer(t *testing.T) {
	for cause, code := range map[protocol.Code]int16{
		protocol.CodeFull:           api.CoordinatorLoadInProgress,
		protocol.CodeLimit:          api.CoordinatorLoadInProgress,
		protocol.CodeTimeout:        api.CoordinatorNotAvailable,
		protocol.CodeOverloaded:     api.CoordinatorNotAvailable,
		protocol.CodeUnknownOutcome: api.CoordinatorNotAvailable,
	} {
		if got := heartbeatCode(apierror.New(cause, ""), 1); got != code {
			t.Errorf("%v: got code %d, want %d", cause, got, code)
		}
	}
}
