package state

import "iter"

// Use says how much is used of one limit of the whole cluster.
type Use struct {
	Limit   string // its name in docs/reference/limits.md
	Max     int    // for all identities together
	MaxEach int    // for one identity
	All     int
	Most    int // of one identity; 0 if that is not counted
}

// Ratio is 1 when the limit is reached, by all identities or by one.
func (u Use) Ratio() float64 {
	return max(float64(u.All)/float64(u.Max), float64(u.Most)/float64(u.MaxEach))
}

// Uses returns all limits at which the machine refuses commands of any identity. topics and partitions are the limits
// that this node puts into its commands. Any goroutine may call it.
func (m *Machine) Uses(topics, partitions int) []Use {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.fitLimits()
	l, h := &m.limits, &m.usage
	of := func(name string, s *shares, all, each int) Use {
		_, most := s.most()
		return Use{name, all, min(each, all), s.all, most}
	}

	halved := func(name string, s *shares, all int) Use { return of(name, s, all, half(all)) }
	return []Use{
		halved(LimitTopics, h.topics, min(l.Topics, topics)),
		halved(LimitPartitions, h.partitions, min(l.Partitions, partitions)),
		halved(LimitGroups, h.groups, l.Groups),
		of(LimitGroupBytes, h.groupBytes, l.GroupBytes, l.PrincipalGroupBytes),
		halved(LimitIdempotencyKeys, m.keys.batches, l.IdempotentBatches),
		of(LimitScheduled, h.scheduled, l.Scheduled, l.PrincipalScheduled),
		of(LimitScheduledBytes, h.scheduledBytes, l.ScheduledBytes, l.PrincipalScheduledBytes),
		halved(LimitTransactions, h.transactions, l.Transactions),
		halved(LimitTransactionBytes, h.transactionBytes, l.TransactionBytes),
		{"tokens", l.Tokens, half(l.Tokens), m.next.tokens.len,
			mostOf(m.next.tokens.all(), func(t *Token) string { return t.Creator.Principal })},
		{"certificates", l.Lineages, l.Lineages, m.next.lineages.len, 0},
		{"revocations", l.Revocations, l.Revocations, m.next.revocations.len, 0},
	}
}

// mostOf returns how many of the items the owner with most has.
func mostOf[T any](items iter.Seq[T], owner func(T) string) (most int) {
	counts := map[string]int{}
	for item := range items {
		counts[owner(item)]++
		most = max(most, counts[owner(item)])
	}
	return most
}
