package bench

import "context"

// Broker is the interface through which scenarios publish and read. This package implements it for Waxwing, and the
// module bench/peers for other brokers.
type Broker interface {
	Dial(ctx context.Context) (Conn, error)
	// CreateGroup creates a group that starts at the first record of the run's topics.
	CreateGroup(ctx context.Context, name string) error

	// Pause pauses or resumes a group, and returns the number of unacknowledged records. A broker that delivers nothing
	// before a member's first Fetch need not really pause.
	Pause(ctx context.Context, group string, paused bool) (unsettled uint64, err error)
}

// Conn is one connection. Its user either publishes, subscribes or joins.
type Conn interface {
	// Publish sends a record without waiting for the broker. The caller may reuse body afterwards.
	Publish(ctx context.Context, topic string, partition uint32, body []byte) Future
	// Subscribe reads the run's topics from the first record. With toEnd it reads everything acknowledged so far, on
	// any node, and ends.
	Subscribe(ctx context.Context, toEnd bool) (Subscription, error)
	// Join adds a member to a group. It holds up to hold records.
	Join(ctx context.Context, group string, hold int) (Member, error)
	Close(ctx context.Context) error
}

// Future is a published record. Wait returns nil once it is acknowledged.
type Future interface {
	Wait(ctx context.Context) error
}

// Subscription reads records in order. Any goroutine may close it.
type Subscription interface {
	// Next returns the next body, or io.EOF at the end and after Close.
	Next(ctx context.Context) ([]byte, error)
	Close() error
}

// Member is a member of a group. One goroutine calls Fetch and Ack in turn; another may call the rest meanwhile.
type Member interface {
	// Fetch waits for records and appends them to list. It returns io.EOF after Close.
	Fetch(ctx context.Context, list []Delivery) ([]Delivery, error)
	// Ack acknowledges the records of the last Fetch.
	Ack(ctx context.Context) error
	// Flush waits until the broker has the acknowledgements.
	Flush(ctx context.Context) error
	Close() error
}

// Delivery is a record that a member has fetched.
type Delivery struct {
	Body  []byte
	Again bool // the broker has marked it as redelivered
}
