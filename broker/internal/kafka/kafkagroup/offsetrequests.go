package kafkagroup

import (
	"context"
	"hash/maphash"
	"sync"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Limits of offsetRequests, in pairs of an identity and a group. Together they take less than 10 MiB.
const (
	requestsOfIdentityMax = 2_000
	requestsMax           = 200_000
)

// offsetRequests remembers which identities have asked this leader for the offsets of which groups. It belongs to no
// group, because a client may ask before the group exists. Its keys are hashes, so long names cost nothing.
//
// Beyond a limit, every group counts as asked for. Forgetting a request instead would refuse the commits of a sound
// member, which never asks again.
type offsetRequests struct {
	mu     sync.Mutex
	asked  map[requestKey]struct{} // Guarded by mu.
	counts map[uint64]int          // Guarded by mu. The number of entries in asked, by identity.
}

type requestKey struct{ identity, group uint64 }

func (r *offsetRequests) add(key requestKey) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.hasLocked(key) {
		return
	}
	if r.asked == nil {
		r.asked = map[requestKey]struct{}{}
		r.counts = map[uint64]int{}
	}

	r.asked[key] = struct{}{}
	r.counts[key.identity]++
}

func (r *offsetRequests) has(key requestKey) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.hasLocked(key)
}

func (r *offsetRequests) hasLocked(key requestKey) bool {
	_, asked := r.asked[key]
	return asked || r.counts[key.identity] >= requestsOfIdentityMax || len(r.asked) >= requestsMax
}

func (r *offsetRequests) clear() {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.asked = nil
	r.counts = nil
}

func (c *Coordinator) requestKey(name topic.Name, principal string) requestKey {
	return requestKey{maphash.String(c.seed, principal), maphash.String(c.seed, string(name))}
}

// NoteOffsetRequest records that an identity has asked this leader for the offsets of a group. That lasts until Lead
// returns.
func (c *Coordinator) NoteOffsetRequest(name topic.Name, principal string) {
	c.offsetRequests.add(c.requestKey(name, principal))
}

// IgnoresOffsets reports whether a member has joined under this leader, although its identity has never asked this
// leader for the offsets of the group. It is false for an unknown member, whose commit fails anyway.
func (c *Coordinator) IgnoresOffsets(name topic.Name, ref MemberRef) (ignores bool, err error) {
	if c.offsetRequests.has(c.requestKey(name, ref.Principal)) {
		return false, nil
	}

	err = c.do(name, func(_ context.Context, g *group) error {
		m, _ := find(g.members, MemberRef{Principal: ref.Principal, ID: ref.ID})
		ignores = m != nil && !m.inherited
		return nil
	})
	return ignores, err
}
