package state

// producerMachine applies publishes, and remembers the sequences and idempotency keys that detect duplicates. It has no
// part in a View, because almost every publish changes its data.
type producerMachine struct {
	m *Machine

	native *producers
	kafka  *producers // see feature.KafkaProducers
	keys   *idempotencyKeys

	decoded Publish       // reused for decoding each publish
	results []BatchResult // preallocated results that newResults hands out
}

func (*producerMachine) in(m *Machine) *producerMachine { return &m.producers }

// expire forgets the producers and idempotency keys that are too old at the log time of v.
func (pm *producerMachine) expire(v *View) {
	pm.native.expire(v.timeMs)
	pm.kafka.expire(v.timeMs)
	pm.keys.expire(v)
}
