package kafkagroup

import "errors"

// Errors that have a code of their own in Kafka's protocol. Other errors are of type *apierror.Error.
var (
	ErrNotCoordinator   = errors.New("this node does not coordinate groups")
	ErrMemberIDRequired = errors.New("join again with the member id")
	ErrUnknownMember    = errors.New("the group has no such member")
	ErrGeneration       = errors.New("the group is at another generation")
	ErrRebalancing      = errors.New("the group is rebalancing")
	ErrFencedInstance   = errors.New("another member has this instance id")
	ErrProtocol         = errors.New("the members have no protocol in common")
	ErrSessionTimeout   = errors.New("the session timeout must be from 1 s to 30 min")

	ErrFencedEpoch        = errors.New("the member is at another epoch; give up all partitions and join again")
	ErrStaleEpoch         = errors.New("the member is at another epoch; try again after the next heartbeat")
	ErrUnreleasedInstance = errors.New("another member has this instance id; stop it, or wait until its session ends")
	ErrAssignor           = errors.New("no such assignor; set group.remote.assignor to uniform or range")
	ErrOtherProtocol      = errors.New("the group has members with another group.protocol; wait until they have left")
)
