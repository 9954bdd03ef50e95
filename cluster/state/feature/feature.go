package feature

import "github.com/waxwing-mq/waxwing/internal/format"

// Feature is a rule. Its value is the first cluster version in which it applies.
type Feature format.ClusterVersion

// Features of cluster version 2.
const (
	// Attachments make a queue keep records only for attached groups. Before, it keeps them for every group that matches.
	Attachments Feature = 2

	// Protection guards the dead letters of protected queues.
	Protection Feature = 2

	// DeadCounts makes a group count its dead letters in its dead-letter topic, too.
	DeadCounts Feature = 2

	// FormerQueues lets a topic that was a queue before keep the dead jobs of that time when it becomes one again.
	FormerQueues Feature = 2

	// GroupShares makes a full group leave room for the other groups of its creator, and lets it still acknowledge.
	GroupShares Feature = 2

	// KafkaProducers gives Kafka's producers a set of their own. A forgotten one may continue at any sequence, so its
	// repeat would be stored twice. That set therefore refuses new windows instead of evicting recent ones.
	KafkaProducers Feature = 2

	// NewerTopics refuses a repeat for a topic that is newer than its idempotency key.
	NewerTopics Feature = 2
)

// Features of cluster version 3.
const (
	// LastDays lets the state know that a certificate cannot be renewed; it allows IssueLimitedCertificate.
	LastDays Feature = 3

	// LimitedQueues keeps a protected queue with a limit on its size from becoming a plain topic. Before, only the broker
	// that gets the request does, and another change can overtake its check.
	LimitedQueues Feature = 3
)

// Features of cluster version 4.
const (
	// Credentials allows a Schedule with a Credential.
	Credentials Feature = 4

	// Readmissions allows SetReadmittingPolicy.
	Readmissions Feature = 4

	// PolicyEdits lets an edit of policy.file take effect. No command depends on it.
	PolicyEdits Feature = 4

	// KafkaLeaders allows SetKafkaLeaders, and makes Unfence take its epoch from log time.
	KafkaLeaders Feature = 4

	// KafkaCodecs lets a batch be stored as batch.KafkaRecords. No command depends on it, but an older node could not read
	// the records.
	KafkaCodecs Feature = 4

	// RefusingQueues makes max_records and max_bytes of a queue refuse publishes, instead of deleting jobs. No command
	// depends on it. But an older node would admit every publish, and delete jobs once it leads.
	RefusingQueues Feature = 4

	// FinishedJobs keeps every group from getting a job that its queue has finished.
	FinishedJobs Feature = 4

	// KeptLetters means that deleting a dead letter never goes unnoticed.
	KeptLetters Feature = 4

	// Interruptions makes a release mark its record as interrupted.
	Interruptions Feature = 4

	// PackedKeys stores idempotency keys in pages in the checkpoint, and raises their limit.
	PackedKeys Feature = 4

	// RecentLoss makes a cursor remember when it has lost records.
	RecentLoss Feature = 4

	// LongReasons keeps as much of a retry's reason as of a dead record's.
	LongReasons Feature = 4

	// Operators means that every leader knows LEASE_FIND and LEASE_OPERATE. An older one would end the link, which all
	// members of a node share. No command depends on it.
	Operators Feature = 4
)
