package groups

import (
	"errors"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkagroup"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkasession"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/protocol/topicregex"
)

var coordinatorCodes = map[error]int16{
	kafkagroup.ErrNotCoordinator:   api.NotCoordinator,
	kafkagroup.ErrMemberIDRequired: api.MemberIDRequired,
	kafkagroup.ErrUnknownMember:    api.UnknownMemberID,
	kafkagroup.ErrGeneration:       api.IllegalGeneration,
	kafkagroup.ErrRebalancing:      api.RebalanceInProgress,
	kafkagroup.ErrFencedInstance:   api.FencedInstanceID,
	kafkagroup.ErrProtocol:         api.InconsistentGroupProtocol,
	kafkagroup.ErrSessionTimeout:   api.InvalidSessionTimeout,

	kafkagroup.ErrFencedEpoch:        api.FencedMemberEpoch,
	kafkagroup.ErrStaleEpoch:         api.StaleMemberEpoch,
	kafkagroup.ErrUnreleasedInstance: api.UnreleasedInstanceID,
	kafkagroup.ErrAssignor:           api.UnsupportedAssignor,
	kafkagroup.ErrOtherProtocol:      api.CoordinatorLoadInProgress,
	kafkasession.ErrIgnoredOffsets:   api.PolicyViolation,
	topicregex.ErrInvalid:            api.InvalidRegularExpression,
}

var requestCodes = map[protocol.Code]int16{
	protocol.CodeExists:   api.InconsistentGroupProtocol, // a native group has the name
	protocol.CodeLimit:    api.GroupMaxSizeReached,
	protocol.CodeConflict: api.NonEmptyGroup,
}

// explain returns Kafka's code for an error, and keeps the error for the log. It is for answers that have no field for
// a message.
func explain(r *api.Request, err error) int16 { return r.Explain(code(err), err) }

// code returns Kafka's code for an error about a group.
func code(err error) int16 {
	if _, badName := errors.AsType[*topic.SyntaxError](err); badName {
		return api.InvalidGroupID
	}
	if fail := apierror.As(err); fail != nil && requestCodes[fail.Code()] != 0 {
		return requestCodes[fail.Code()]
	}

	for known, c := range coordinatorCodes {
		if errors.Is(err, known) {
			return c
		}
	}
	return api.GroupCode(err)
}
