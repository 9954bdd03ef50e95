package tick

import "time"

// Backoff gives the pauses between the attempts of a loop that retries. They double from Min up to Max. Only one
// goroutine may use it.
type Backoff struct {
	Min, Max time.Duration

	last time.Duration // zero before the first pause
}

// Next returns the pause after one more failure.
func (b *Backoff) Next() time.Duration {
	if b.last == 0 {
		b.last = b.Min
	} else {
		b.last = min(2*b.last, b.Max)
	}

	return b.last
}

// Reset makes the next pause Min again.
func (b *Backoff) Reset() { b.last = 0 }
