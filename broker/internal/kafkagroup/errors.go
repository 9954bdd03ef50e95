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
)
