package session

import "sync"

// searchesMax is how many partitions of one request are searched in the bucket at a time.
const searchesMax = 32

// Searches runs the searches of one request side by side, so that it does not wait for the bucket once for each
// partition. The zero value is ready, and one goroutine uses it.
type Searches struct {
	running sync.WaitGroup
	slots   chan struct{} // has an element for each search that runs
}

// Go starts a search as soon as there is room for it.
func (s *Searches) Go(search func()) {
	if s.slots == nil {
		s.slots = make(chan struct{}, searchesMax)
	}

	s.slots <- struct{}{}
	s.running.Go(func() {
		search()
		<-s.slots
	})
}

// Wait returns when all searches have ended.
func (s *Searches) Wait() { s.running.Wait() }
