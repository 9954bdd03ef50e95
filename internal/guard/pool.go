package guard

import "runtime"

// Pool has one decoder for each core, and replaces those that panic. The pool inside a library would hand such a
// decoder to the next caller, in whatever state the panic has left it. Pool is safe for concurrent use.
type Pool[T any] struct {
	name   Decoder
	create func() T
	idle   chan T
}

// NewPool creates the decoders of a pool.
func NewPool[T any](name Decoder, create func() T) *Pool[T] {
	p := &Pool[T]{name: name, create: create, idle: make(chan T, runtime.GOMAXPROCS(0))}
	for range cap(p.idle) {
		p.idle <- create()
	}
	return p
}

// Decode waits for an idle decoder, and passes it to decode under a guard.
func (p *Pool[T]) Decode(decode func(T) error) error {
	decoder := <-p.idle

	err := Decode(p.name, func() error { return decode(decoder) })
	if Panicked(err) {
		decoder = p.create()
	}

	p.idle <- decoder
	return err
}
