package state

import (
	"iter"

	"github.com/waxwing-mq/waxwing/internal/btree"
)

// Use says how much is used of one limit of the whole cluster.
type Use struct {
	Limit   string // its name in docs/internals/limits.md
	Max     int    // for all identities together
	MaxEach int    // for one identity
	All     int    // the amount that all identities use together
	Most    int    // the largest amount that one identity uses; 0 if that is not counted
}

// Ratio is 1 when the limit is reached, by all identities or by one.
func (u Use) Ratio() float64 {
	return max(float64(u.All)/float64(u.Max), float64(u.Most)/float64(u.MaxEach))
}

// Uses returns the use of each cluster-wide limit that refuses commands. Limits that evict instead are left out. topics
// and partitions are the limits that this node puts into its commands, and nowMs is log time. Any goroutine may call
// it.
func (m *Machine) Uses(topics, partitions int, nowMs int64) []Use {
	m.mu.Lock()
	defer m.mu.Unlock()

	// Apply fits the limits before each entry, so they may not reflect the last entry yet.
	m.fitLimits()
	limits := &m.limits
	used := &m.usage

	of := func(name string, s *shares, all, each int) Use {
		_, most := s.largest()
		return Use{name, all, min(each, all), s.all, most}
	}
	halved := func(name string, s *shares, all int) Use { return of(name, s, all, identityLimit(all)) }

	return []Use{
		halved(LimitTopics, used.topics, min(limits.Topics, topics)),
		halved(LimitPartitions, used.partitions, min(limits.Partitions, partitions)),
		halved(LimitGroups, used.groups, limits.Groups),
		of(LimitGroupBytes, used.groupBytes, limits.GroupBytes, limits.PrincipalGroupBytes),
		halved(LimitIdempotencyKeys, m.producers.keys.batches, limits.IdempotentBatches),
		of(LimitScheduled, used.scheduled, limits.Scheduled, limits.PrincipalScheduled),
		of(LimitScheduledBytes, used.scheduledBytes, limits.ScheduledBytes, limits.PrincipalScheduledBytes),
		halved(LimitTransactions, used.transactions, limits.Transactions),
		halved(LimitTransactionBytes, used.transactionBytes, limits.TransactionBytes),
		m.kafkaUse(nowMs),
		{"tokens", limits.Tokens, identityLimit(limits.Tokens), btree.Len(&m.next.tokens),
			mostOf(btree.All(&m.next.tokens), func(t *Token) string { return t.Creator.Principal })},
		{"certificates", limits.RenewalChains, limits.RenewalChains, btree.Len(&m.next.renewalChains), 0},
		{"revocations", limits.Revocations, limits.Revocations, btree.Len(&m.next.revocations), 0},
	}
}

// mostOf returns the largest number of items that have the same owner.
func mostOf[T any](items iter.Seq[T], owner func(T) string) (most int) {
	counts := map[string]int{}
	for item := range items {
		counts[owner(item)]++
		most = max(most, counts[owner(item)])
	}
	return most
}
