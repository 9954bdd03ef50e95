package state

import "crypto/sha256"

// PublishAttempt identifies one try to store a batch.
type PublishAttempt struct {
	Principal string
	Producer  [16]byte // zero if the client does not number its batches
	Key       [16]byte // the idempotency key; zero if there is none
	Batch     PublishBatch
}

// IsRepeat reports whether the machine remembers an earlier attempt, so that this one would store nothing. Any
// goroutine may call it.
func (m *Machine) IsRepeat(a *PublishAttempt) bool {
	m.mu.Lock()
	defer m.mu.Unlock()

	if a.Key != [16]byte{} {
		hash := sha256.Sum256([]byte(a.Principal))
		return m.producers.keys.byID[idempotencyID{[16]byte(hash[:]), a.Key}] != nil
	}

	p := m.producers.setOf(a.Producer).byKey[producerKey{a.Principal, a.Producer}]
	w := p.window(a.Batch.Partition)
	return a.Producer != [16]byte{} && w != nil && w.isRepeat(a.Batch)
}
