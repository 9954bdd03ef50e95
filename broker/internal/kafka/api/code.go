package api

// Error codes of Kafka's protocol.
const (
	UnknownServerError                 = -1
	OffsetOutOfRange                   = 1
	CorruptMessage                     = 2
	UnknownTopicOrPartition            = 3
	LeaderNotAvailable                 = 5
	RequestTimedOut                    = 7
	MessageTooLarge                    = 10
	OffsetMetadataTooLarge             = 12
	CoordinatorNotAvailable            = 15
	NotCoordinator                     = 16
	InvalidTopic                       = 17
	NotEnoughReplicas                  = 19
	NotEnoughReplicasAfterAppend       = 20
	InvalidRequiredAcks                = 21
	IllegalGeneration                  = 22
	InconsistentGroupProtocol          = 23
	InvalidGroupID                     = 24
	UnknownMemberID                    = 25
	InvalidSessionTimeout              = 26
	RebalanceInProgress                = 27
	InvalidCommitOffsetSize            = 28
	TopicAuthorizationFailed           = 29
	GroupAuthorizationFailed           = 30
	UnsupportedVersion                 = 35
	TopicAlreadyExists                 = 36
	InvalidPartitions                  = 37
	InvalidReplicationFactor           = 38
	InvalidConfig                      = 40
	InvalidRequest                     = 42
	PolicyViolation                    = 44
	OutOfOrderSequenceNumber           = 45
	InvalidProducerEpoch               = 47
	TransactionalIDAuthorizationFailed = 53
	KafkaStorageError                  = 56
	UnknownProducerID                  = 59
	NonEmptyGroup                      = 68
	GroupIDNotFound                    = 69
	FetchSessionIDNotFound             = 70
	OffsetNotAvailable                 = 78
	MemberIDRequired                   = 79
	GroupMaxSizeReached                = 81
	FencedInstanceID                   = 82
	InvalidRecord                      = 87
	UnknownTopicID                     = 100
	UnsupportedEndpointType            = 115
)
