package admin

import "crypto/rand"

// producersKept is how many idle producers a node keeps.
const producersKept = 256

// producer numbers scheduled records. It sends one record in each epoch, so the cluster takes none for a repeat.
type producer struct {
	id    [16]byte
	epoch uint64
}

// producerPool lends producers to requests. The cluster remembers a limited number of producers, so a new one for each
// request would push out those of native clients.
type producerPool chan producer

func (pool producerPool) get() (p producer) {
	select {
	case p = <-pool:
		p.epoch++
	default:
		rand.Read(p.id[:])
	}
	return p
}

func (pool producerPool) put(p producer) {
	select {
	case pool <- p:
	default:
	}
}
