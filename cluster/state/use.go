package state

import (
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
)

// Each subject counts, for each identity, the state that clients can make grow. All counts can be derived from the
// state, so checkpoints do not store them.
//
// This table shows who can make the state grow, and what limits them:
//
//	topics, parts                 creators of topics, and publishers under auto_create: Limits.Topics, Partitions
//	groups                        managers of groups: Limits.Groups
//	cursors                       members of groups: Limits.GroupBytes, PrincipalGroupBytes, OneGroupBytes, GroupParked
//	kafkaGroups                   consumers: the limits of groups and of cursors
//	attachments                   managers and members of groups: Limits.GroupBytes
//	finished jobs                 managers and members of groups: Limits.GroupBytes, for the creator of the queue
//	imports                       importers: ImportsMax unfinished ones, and one finished one for each topic
//	positions                     importers: Limits.GroupBytes, PrincipalGroupBytes
//	scheduled, due                publishers of delayed records: Limits.Scheduled, ScheduledBytes
//	credentials                   at most one for each scheduled record: Limits.Scheduled
//	transactions, their ranges    transactional producers: Limits.Transactions, TransactionalIDs, TransactionBytes
//	producers                     publishers: Limits.Producers, Windows, Batches; enforced by eviction
//	keys                          publishers: Limits.IdempotentBatches, PackedIdempotentBatches
//	tokens, renewals, origins     creators and users of tokens: Limits.Tokens, RenewalChains
//	policy, revocations           only administrators: Limits.PolicyBytes, Revocations
//	readmissions                  only administrators: readmissionsMax
//	members, tickets              only nodes and administrators: memberstate.MembersMax, ticketKeysMax
//	kafkaAddresses, memories      only nodes: memberstate.MembersMax
//	dirty, changedCursors         one entry, whose size is limited
//
// Clients cannot make anything else grow at will.

// Uses returns the use of each cluster-wide limit that refuses commands. Limits that evict instead are left out. topics
// and partitions are the limits that this node puts into its commands, and nowMs is log time. Any goroutine may call
// it.
func (m *Machine) Uses(topics, partitions int, nowMs int64) []apply.Use {
	m.mu.Lock()
	defer m.mu.Unlock()

	// Apply fits the limits before each entry, so they may not reflect the last entry yet.
	m.fitLimits()

	topics = min(m.limits.Topics, topics)
	partitions = min(m.limits.Partitions, partitions)
	own := []apply.Use{
		m.topicCounts.Use(apply.LimitTopics, topics, apply.IdentityLimit(topics)),
		m.partitionCounts.Use(apply.LimitPartitions, partitions, apply.IdentityLimit(partitions)),
	}

	return slices.Concat(own, m.groups.Uses(), []apply.Use{m.producers.KeyUse()}, m.schedule.Uses(), m.transactions.Uses(),
		[]apply.Use{m.producers.KafkaUse(nowMs)}, m.certificates.Uses())
}
