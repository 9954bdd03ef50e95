package session

import (
	"sync"

	"github.com/waxwing-mq/waxwing/broker/audit"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// usedTopics remembers which topics a connection has read and written, so that the audit log gets only one line for
// each. It is a sparse bit set. An Account has such sets, too; see NoteFetch.
type usedTopics struct {
	mu    sync.Mutex
	words map[usedWord]uint64 // Guarded by mu. One bit for each id.
}

// usedWord is the key of one word of the bit set. It combines id/64 with the kind of use.
type usedWord uint64

// The kinds of use. An id is a partition id or the incarnation of a topic.
const (
	partitionRead usedWord = iota
	topicRead
	topicWritten
	uses // The number of kinds.
)

// usedWordsMax is enough for all topics and partitions unless their ids are far apart. Beyond it, lines are repeated.
const usedWordsMax = 4096

func bitOf(use usedWord, id uint64) (word usedWord, bit uint64) {
	return usedWord(id/64)*uses + use, 1 << (id % 64)
}

// has reports whether a use is remembered.
func (u *usedTopics) has(use usedWord, id uint64) bool {
	word, bit := bitOf(use, id)

	u.mu.Lock()
	defer u.mu.Unlock()

	return u.words[word]&bit != 0
}

// first notes a use, and reports whether it is new.
func (u *usedTopics) first(use usedWord, id uint64) bool {
	word, bit := bitOf(use, id)

	u.mu.Lock()
	defer u.mu.Unlock()

	if u.words[word]&bit != 0 {
		return false
	}
	if u.words == nil || len(u.words) >= usedWordsMax {
		u.words = map[usedWord]uint64{}
	}

	u.words[word] |= bit
	return true
}

// auditRead audits the connection's first read of a topic. It is called for every read, so it remembers partitions too,
// which saves looking up their topic.
func (c *Caller) auditRead(id topic.PartitionID) {
	if !c.used.first(partitionRead, uint64(id)) {
		return
	}
	if p, ok := c.Node.Replica.View().Partition(id); ok && c.used.first(topicRead, uint64(p.Incarnation)) {
		c.Audit(audit.Read, "resource", string(p.Topic))
	}
}

// auditWrite audits the connection's first write to a topic. It is called for each batch that has passed its checks.
func (c *Caller) auditWrite(t *topicstate.Topic) {
	if c.used.first(topicWritten, uint64(t.Incarnation)) {
		c.Audit(audit.Write, "resource", string(t.Name))
	}
}

// NoteFetch records that a Kafka client of the identity has fetched a partition, and whether from its first record on.
func (a *Account) NoteFetch(id topic.PartitionID, fromStart bool) {
	a.fetched.first(partitionRead, uint64(id))
	if fromStart {
		a.fetchedFromStart.first(partitionRead, uint64(id))
	}
}

// HasFetched returns what this node remembers of NoteFetch.
func (a *Account) HasFetched(id topic.PartitionID) (anywhere, fromStart bool) {
	return a.fetched.has(partitionRead, uint64(id)), a.fetchedFromStart.has(partitionRead, uint64(id))
}
