package soak

import (
	"maps"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/test/harness/history"
)

// Early is the violation of a scheduled record that was delivered before it was due.
const Early = "early"

// clockError is how far log time may be behind without a jump.
const clockError = 3 * time.Second

// Order is a job in a queue whose group orders by key, and everything that clients saw of it. A zero time means never.
type Order struct {
	Value   string
	Topic   string
	Key     string
	Outcome history.Outcome // of the publish
	Expires bool            // it has a TTL
	Due     time.Time       // set if it was scheduled
	Doomed  bool            // workers reject it, or fail at every attempt

	Places   map[history.Place]bool // where it was delivered from
	Started  time.Time              // when a worker first began it
	Finished time.Time              // when a worker first decided to acknowledge it
	Read     time.Time              // when the Kafka group first got it
	Letters  map[time.Time]bool     // when each of its dead letters was made
}

// OrderCounts is what the group of the orders has counted meanwhile. Erasure can take an order whose TTL has ended
// before the group gets to it, and the order then counts as removed.
type OrderCounts struct{ Expired, Removed, Lost uint64 }

// CheckOrders accounts for each order, once the groups have no backlog. Those of a key must be listed in the order in
// which they were published.
func CheckOrders(orders []*Order, counts OrderCounts) []history.Violation {
	var c checker
	previous := map[[2]string]*Order{}
	var expired uint64

	for _, o := range orders {
		c.order(o)
		if o.Outcome != history.OK {
			continue
		}
		if o.Expires && o.Finished.IsZero() && len(o.Letters) == 0 {
			expired++
		}
		if !o.Due.IsZero() { // A scheduled order takes its place when it is due.
			continue
		}

		key := [2]string{o.Topic, o.Key}
		if before := previous[key]; before != nil {
			c.sequence(before, o)
		}

		// The broker can end the others without a worker, which may then still run a stale delivery.
		if !o.Expires && len(o.Letters) == 0 {
			previous[key] = o
		}
	}

	if counts.Lost > 0 || counts.Expired+counts.Removed < expired {
		c.violation(history.Lost, "", 0, "%d orders with a TTL are unfinished, and the group counts %+v", expired, counts)
	}
	return c.violations
}

func (c *checker) order(o *Order) {
	dead := len(o.Letters) > 0
	owed := o.Outcome == history.OK && !o.Expires

	switch {
	case o.Outcome == history.Rejected && (len(o.Places) > 0 || dead):
		c.violation(history.Refused, o.Topic, 0, "%q was refused, and is stored", o.Value)
	case len(o.Places) > 1:
		c.violation(history.Doubled, o.Topic, 0, "%q is at %v", o.Value, slices.Collect(maps.Keys(o.Places)))
	case len(o.Letters) > 1:
		c.violation(history.Doubled, o.Topic, 0, "%q has %d dead letters", o.Value, len(o.Letters))
	case owed && !dead && (o.Doomed || o.Finished.IsZero()):
		c.violation(history.Lost, o.Topic, 0, "%q is neither finished nor a dead letter", o.Value)
	case owed && o.Read.IsZero():
		c.violation(history.Lost, o.Topic, 0, "the Kafka group has not got %q", o.Value)
	case !o.Started.IsZero() && o.Started.Before(o.Due.Add(-clockError)):
		c.violation(Early, o.Topic, 0, "%q began %v before it was due", o.Value, o.Due.Sub(o.Started))
	}
}

// sequence checks two orders of a key, of which a worker has to finish the first.
func (c *checker) sequence(first, second *Order) {
	if !second.Started.IsZero() && second.Started.Before(first.Finished) {
		c.violation(history.Reordered, second.Topic, 0, "%q began before %q was finished", second.Value, first.Value)
	}
	if !second.Read.IsZero() && second.Read.Before(first.Read) {
		c.violation(history.Reordered, second.Topic, 0, "the Kafka group got %q before %q", second.Value, first.Value)
	}
}
