package client

import (
	"fmt"
	"time"
)

// Event reports a change that is not the result of a call. Options.OnEvent gets the
// events of the connection, SubscribeOptions.OnEvent those of a subscription. Use a
// type switch on the pointer types below.
type Event interface {
	// String describes the event.
	String() string
	event()
}

// ConnectedEvent says that a broker accepted the client. It also comes after a move to a new certificate.
type ConnectedEvent struct {
	Server  string // the address that was dialled
	Node    string
	Resumed bool // the TLS session was resumed
}

// DisconnectedEvent says that the connection was lost. The client reconnects.
type DisconnectedEvent struct {
	Server string
	Err    error
}

// ConnectFailedEvent says that an attempt to reconnect failed. The client tries again.
type ConnectFailedEvent struct {
	Err   error
	Retry time.Duration // the pause before the next attempt
}

// ExpiringEvent warns that the certificate of this connection expires soon. The broker closes the connection then.
// If the certificate is replaced before, the client moves to a new connection.
type ExpiringEvent struct{ NotAfter time.Time }

// ClosingEvent says that the broker is about to close the connection, and why.
type ClosingEvent struct{ Reason string }

// LeaderEvent says which broker leads now; Server is "" while there is none.
type LeaderEvent struct{ Server string }

// MovedEvent says that publishing now uses a separate connection, to the leader. Subscriptions and requests stay on the
// first connection.
type MovedEvent struct{ Server, Node string }

// PolicyEvent says that the policy has a new version.
type PolicyEvent struct{ Version uint64 }

// ReloadFailedEvent says that the certificate files changed to something that
// cannot be used. The client keeps the ones it has.
type ReloadFailedEvent struct{ Err error }

// RenewFailedEvent says that the certificate was not renewed (Options.Renew or Options.TokenFile), or that a clock
// is wrong. The client keeps trying.
type RenewFailedEvent struct{ Err error }

// AssignedEvent says that a topic or partition created after Subscribe was added to
// the subscription, from its first record.
type AssignedEvent struct {
	Topic     string
	Partition uint32
}

// ResumedEvent says that the subscription continues after a reconnect, with the
// record after the last one received.
type ResumedEvent struct{}

// GapEvent says that records were deleted, or given up as lost, before this subscription
// read them: the next one has offset To. It is also the error that Next returns
// when SubscribeOptions.OnEvent is nil; reading may continue after it.
type GapEvent struct {
	Topic     string
	Partition uint32
	From, To  int64 // the offsets from From to To-1 are gone
}

// RecreatedEvent says that a topic was deleted or recreated, so its unread records are gone. It is also the error that
// Next returns when SubscribeOptions.OnEvent is nil; reading may continue after it. It matches ErrRecreated.
//
// It also comes after the cluster was recovered or restored. The topic is then read again from its first record.
type RecreatedEvent struct{ Topic string }

// TopicDeniedEvent says that the policy has taken a topic out of the subscription. It is
// also the error that Next returns when SubscribeOptions.OnEvent is nil; reading
// may continue after it. It matches ErrDenied.
type TopicDeniedEvent struct {
	Topic string
	Text  string
}

// LimitedEvent says that a limit of the broker is reached.
//
// For a subscription, Partitions newly created partitions are left out. The event is also the error that Next returns
// when SubscribeOptions.OnEvent is nil; reading may continue after it.
//
// For a consumer group the event goes to Options.OnEvent, and Partitions is 0. The broker has refused settlements, so
// their records are delivered again.
type LimitedEvent struct {
	Partitions int
	Text       string
}

func (*ConnectedEvent) event()     {}
func (*DisconnectedEvent) event()  {}
func (*ConnectFailedEvent) event() {}
func (*ExpiringEvent) event()      {}
func (*ClosingEvent) event()       {}
func (*LeaderEvent) event()        {}
func (*MovedEvent) event()         {}
func (*PolicyEvent) event()        {}
func (*ReloadFailedEvent) event()  {}
func (*RenewFailedEvent) event()   {}
func (*AssignedEvent) event()      {}
func (*ResumedEvent) event()       {}
func (*GapEvent) event()           {}
func (*RecreatedEvent) event()     {}
func (*TopicDeniedEvent) event()   {}
func (*LimitedEvent) event()       {}

// String describes the event.
func (e *ConnectedEvent) String() string {
	return fmt.Sprintf("connected to node %s at %s (session resumed: %t)", e.Node, e.Server, e.Resumed)
}

// String describes the event.
func (e *DisconnectedEvent) String() string {
	return fmt.Sprintf("connection to %s lost: %v", e.Server, e.Err)
}

// String describes the event.
func (e *ConnectFailedEvent) String() string {
	return fmt.Sprintf("reconnect failed, next attempt in %s: %v", e.Retry, e.Err)
}

// String describes the event.
func (e *ExpiringEvent) String() string {
	return "the connection's certificate ends at " + e.NotAfter.UTC().Format(time.RFC3339)
}

// String describes the event.
func (e *ClosingEvent) String() string { return "the broker is closing the connection: " + e.Reason }

// String describes the event.
func (e *LeaderEvent) String() string {
	if e.Server == "" {
		return "there is no leader"
	}
	return "the leader is at " + e.Server
}

// String describes the event.
func (e *MovedEvent) String() string {
	return fmt.Sprintf("publishing has moved to the leader, node %s at %s", e.Node, e.Server)
}

// String describes the event.
func (e *PolicyEvent) String() string { return fmt.Sprintf("the policy has version %d", e.Version) }

// String describes the event.
func (e *RenewFailedEvent) String() string { return fmt.Sprintf("certificate not renewed: %v", e.Err) }

// String describes the event.
func (e *ReloadFailedEvent) String() string {
	return fmt.Sprintf("certificate files not reloaded, the old ones stay in use: %v", e.Err)
}

// String describes the event.
func (e *AssignedEvent) String() string {
	return fmt.Sprintf("partition %d of %q joined the subscription", e.Partition, e.Topic)
}

// String describes the event.
func (e *ResumedEvent) String() string { return "the subscription resumed after a reconnect" }

// String describes the event.
func (e *GapEvent) String() string {
	return fmt.Sprintf("%d records of %q partition %d are gone (offsets %d to %d were deleted or lost before "+
		"they were read)",
		e.To-e.From, e.Topic, e.Partition, e.From, e.To-1)
}

// Error is String.
func (e *GapEvent) Error() string { return e.String() }

// String describes the event.
func (e *RecreatedEvent) String() string {
	return fmt.Sprintf("topic %q was deleted or recreated; its unread records are gone", e.Topic)
}

// Error is String.
func (e *RecreatedEvent) Error() string { return e.String() }

// Is makes errors.Is(err, ErrRecreated) true.
func (e *RecreatedEvent) Is(target error) bool { return target == ErrRecreated }

// String describes the event.
func (e *TopicDeniedEvent) String() string {
	return fmt.Sprintf("the policy took topic %q out of the subscription: %s", e.Topic, e.Text)
}

// Error is String.
func (e *TopicDeniedEvent) Error() string { return e.String() }

// Is makes errors.Is(err, ErrDenied) true.
func (e *TopicDeniedEvent) Is(target error) bool { return target == ErrDenied }

// String describes the event.
func (e *LimitedEvent) String() string {
	if e.Partitions == 0 {
		return e.Text
	}
	return fmt.Sprintf("%d new partitions are left out of the subscription: %s", e.Partitions, e.Text)
}

// Error is String.
func (e *LimitedEvent) Error() string { return e.String() }
