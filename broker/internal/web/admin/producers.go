package admin

import "crypto/rand"

// producersKept is how many idle producers a node keeps.
const producersKept = 256

// producer is the producer id under which a record is scheduled. Each record gets a new epoch, so the cluster never
// mistakes it for a duplicate.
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
