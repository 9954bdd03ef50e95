package producerstate

import "crypto/sha256"

// PublishAttempt identifies one try to store a batch.
type PublishAttempt struct {
	Principal string
	Producer  [16]byte // zero if the client does not number its batches
	Key       [16]byte // the idempotency key; zero if there is none
	Batch     PublishBatch
}

// IsRepeat reports whether an earlier attempt is remembered, so that this one would store nothing.
func (m *Machine) IsRepeat(a *PublishAttempt) bool {
	if a.Key != [16]byte{} {
		hash := sha256.Sum256([]byte(a.Principal))
		return m.keys.find(idempotencyID{[16]byte(hash[:]), a.Key}) != nil
	}

	p := m.setOf(a.Producer).byKey[producerKey{a.Principal, a.Producer}]
	w := p.window(a.Batch.Partition)
	return a.Producer != [16]byte{} && w != nil && w.isRepeat(a.Batch)
}
