package producerstate

import (
	"cmp"
	"crypto/sha256"
	"math"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// IdempotencyTTL is how long an idempotency key is remembered. Time in which the whole cluster was stopped does not
// count. No key is forgotten early: at the limit, new keys are refused instead.
const IdempotencyTTL = 10 * time.Minute

// idempotencyKey is what the machine remembers of a PlainPublish.
type idempotencyKey struct {
	id      idempotencyID
	digest  [16]byte
	memo    uint64
	timeMs  int64
	offsets []topic.Offset // one for each batch

	untracedDigest [16]byte // zero if it equals digest

	// nextIncarnation is the incarnation that the next new topic would have got. It is 0 in cluster version 1.
	nextIncarnation topic.Incarnation
}

// idempotencyID has a hash of the principal, so that a long name costs no more than a short one.
type idempotencyID struct{ principal, key [16]byte }

func (id *idempotencyID) owner() string { return string(id.principal[:]) }

// keysMax returns the limit for the batches with an idempotency key of all identities.
func (m *Machine) keysMax() int {
	if m.parts.Has(feature.PackedKeys) {
		return m.limits.PackedIdempotentBatches
	}
	return m.limits.IdempotentBatches
}

// Deduplicate calls store and remembers its result under the command's idempotency key. If the key is known already, it
// returns the remembered result instead. restorable says that the stored records would return with a restore of their
// topic.
func (m *Machine) Deduplicate(c *PlainPublish, restorable bool, store func() apply.Result) apply.Result {
	hash := sha256.Sum256([]byte(c.Publish.Principal))
	id := idempotencyID{[16]byte(hash[:]), c.Key}
	checksTopics := m.parts.Has(feature.NewerTopics)

	if k := m.keys.find(id); k != nil {
		r := k.repeat(c)
		if r.Status == apply.StatusDuplicate && checksTopics && m.hasLostTopic(k, c, restorable) {
			return apply.Result{Status: apply.StatusConflict,
				Text: "the idempotency key was used before the topic was removed, so " +
					"its records are gone, and nothing was stored; use a new key"}
		}
		return r
	}

	all := m.keysMax()
	if limit, _, ok := m.keys.batches.Allows(id.owner(), len(c.Publish.Batches), all, apply.IdentityLimit(all)); !ok {
		return apply.LimitReached(apply.LimitIdempotencyKeys,
			"at most %d batches with an idempotency key in %v, and %s has %d; try again "+
				"later, or send more records with each key", limit, IdempotencyTTL, c.Publish.Principal,
			m.keys.batches.Of(id.owner()))
	}

	// Only a success is remembered, so that the client can retry a refused command with the same key.
	r := store()
	if r.Status == apply.StatusOK {
		k := &idempotencyKey{id: id, digest: c.Digest, untracedDigest: c.UntracedDigest, memo: cmp.Or(r.Memo, c.Memo),
			timeMs: r.TimeMs, offsets: make([]topic.Offset, len(r.Batches))}
		for i := range r.Batches {
			k.offsets[i] = r.Batches[i].Offset
		}
		if checksTopics {
			k.nextIncarnation = m.parts.NextIncarnation()
		}
		m.keys.add(k)
	}
	return r
}

// hasLostTopic reports whether the topic of a repeat was removed after the first use of the key.
func (m *Machine) hasLostTopic(k *idempotencyKey, c *PlainPublish, restorable bool) bool {
	p, exists := m.parts.Partition(c.Publish.Batches[0].Partition) // All batches are for one topic.
	if !exists {
		return true
	}

	t := m.parts.TopicByIncarnation(p.Incarnation)
	imp := m.imports.Import(t.Name)
	isRestored := imp != nil && imp.Source.Topic == t.Name

	// A restored topic has a new incarnation, but keeps its creation time.
	if k.nextIncarnation == 0 || isRestored && restorable {
		return t.CreatedMs > k.timeMs
	}
	return t.Incarnation >= k.nextIncarnation
}

// repeat answers a later command with the same key.
func (k *idempotencyKey) repeat(c *PlainPublish) apply.Result {
	// The digests of the whole requests still count, because one of the commands may be from before an upgrade.
	sameUntraced := cmp.Or(c.UntracedDigest, c.Digest) == cmp.Or(k.untracedDigest, k.digest)
	if c.Digest != k.digest && !sameUntraced {
		return apply.Result{Status: apply.StatusConflict,
			Text: "the idempotency key was used for a different request; use a new key for each request"}
	}

	r := apply.Result{Status: apply.StatusDuplicate, TimeMs: k.timeMs, Memo: k.memo}
	for _, at := range k.offsets {
		r.Batches = append(r.Batches, apply.BatchResult{Status: apply.StatusDuplicate, Offset: at, TimeMs: k.timeMs})
	}
	return r
}

// item is the form of a key in checkpoints before feature.PackedKeys.
func (k *idempotencyKey) item(f *codec.Fields) {
	f.Fixed(k.id.principal[:])
	f.Fixed(k.id.key[:])
	f.Fixed(k.digest[:])
	codec.Uint(f, &k.memo)
	codec.UintMax(f, &k.timeMs, field.TimeMsMax)
	codec.List(f, &k.offsets, protocol.FramePartitionsMax,
		func(f *codec.Fields, at *topic.Offset) { codec.UintMax(f, at, math.MaxInt64) })

	// The item of cluster version 1 ends here.
	if k.nextIncarnation != 0 || f.Reading() && !f.Missing() {
		f.Fixed(k.untracedDigest[:])
		codec.Uint(f, &k.nextIncarnation)
		f.Require(k.nextIncarnation != 0, codec.ErrRange)
	}
}
