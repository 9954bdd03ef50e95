package client

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Errors to branch on with errors.Is. The typed errors below match them. A match does not prove that a write has
// failed: test for *UnknownOutcomeError first.
var (
	// ErrOptions means that the options, or the files that they name, cannot be used.
	ErrOptions = errors.New("client options")
	// ErrClosed means that the client, or the subscription, consumer, responder or table, was closed.
	ErrClosed = errors.New("closed")
	// ErrTimeout means that a time limit of the client, the broker or the context was reached. A write may still have
	// happened; see UnknownOutcomeError.
	ErrTimeout = errors.New("timed out")
	// ErrDenied means that the policy does not allow the request. Every *DeniedError matches it.
	ErrDenied = errors.New("denied by policy")
	// ErrRevoked means that the client's identity, key or certificate is revoked.
	ErrRevoked = errors.New("revoked")
	// ErrInvalid means that a name or value in the request cannot be used.
	ErrInvalid = errors.New("invalid request")
	// ErrNotFound means that the topic, partition, group or entry does not exist.
	ErrNotFound = errors.New("not found")
	// ErrExists means that the topic or group to be created exists already.
	ErrExists = errors.New("already exists")
	// ErrConflict means that the current state does not allow the change, as when a compare-and-set fails.
	ErrConflict = errors.New("changed by someone else meanwhile")
	// ErrRecreated means that the topic was deleted, and perhaps created again with another incarnation.
	ErrRecreated = errors.New("topic was deleted or recreated")
	// ErrTooLarge means that a size limit was exceeded.
	ErrTooLarge = errors.New("too large")
	// ErrLimit means that a limit on the number of things, or a quota, was reached.
	ErrLimit = errors.New("limit reached")
	// ErrOverloaded means that the broker is busy, or that a queue is full. Try again later.
	ErrOverloaded = errors.New("broker is overloaded")
	// ErrFull means that the broker refuses publishes until it has disk space again.
	ErrFull = errors.New("broker's disk is full")
	// ErrNoQuorum means that the broker has no contact to a leader.
	ErrNoQuorum = errors.New("no quorum")
	// ErrPolicy means that a policy document does not compile, or that its tests fail.
	ErrPolicy = errors.New("policy document is not valid")
	// ErrLockout means that a change would lock out an administrator, or most nodes. See Force in package admin.
	ErrLockout = errors.New("change would lock out an administrator")
	// ErrCorrupt means that records are corrupt. Reading stops there; no record is skipped.
	ErrCorrupt = errors.New("stored data is corrupt")
	// ErrNoResponders means that the topic of a request has no responder, so nobody got the request.
	ErrNoResponders = errors.New("no responder is connected for this topic")
)

// sentinel returns the error that a *RejectedError or *RefusedError with this code matches, or nil if there is none.
// Codes that a program would handle alike share one.
func sentinel(c protocol.Code) error {
	switch c {
	case protocol.CodeDenied:
		return ErrDenied
	case protocol.CodeRevoked:
		return ErrRevoked
	case protocol.CodeInvalid:
		return ErrInvalid
	case protocol.CodeNotFound:
		return ErrNotFound
	case protocol.CodeExists:
		return ErrExists
	case protocol.CodeConflict:
		return ErrConflict
	case protocol.CodeRecreated:
		return ErrRecreated
	case protocol.CodeTooLarge:
		return ErrTooLarge
	case protocol.CodeLimit:
		return ErrLimit
	case protocol.CodeOverloaded:
		return ErrOverloaded
	case protocol.CodeFull:
		return ErrFull
	case protocol.CodeNoQuorum, protocol.CodeNotLeader:
		return ErrNoQuorum
	case protocol.CodePolicyInvalid:
		return ErrPolicy
	case protocol.CodeLockout:
		return ErrLockout
	case protocol.CodeCorrupt:
		return ErrCorrupt
	case protocol.CodeNoResponders:
		return ErrNoResponders
	case protocol.CodeTimeout, protocol.CodeNotCaughtUp:
		return ErrTimeout
	}
	return nil
}

// TLSError explains a TLS failure: the problem, the certificate, the expected and the actual value, and the remedy.
//
// For its fields, see [identity.TLSError].
type TLSError = identity.TLSError

// DeniedError says that the policy does not allow a request, and which rule decided.
type DeniedError struct {
	Op            string // the operation, such as "publish" or "subscribe"
	Resource      string // its topic, group or pattern; empty if it has none
	Identity      string // the client's identity as the broker sees it
	Rule          string // the deciding rule; "" means no rule allows it
	Line          uint64 // its line in the policy document, 0 if none
	PolicyVersion uint64 // the version of the document that decided
	Text          string // the broker's message
}

// Error says what was denied, to whom, by which rule.
func (e *DeniedError) Error() string {
	var b strings.Builder
	b.WriteString(describeOp(e.Op, e.Resource))
	fmt.Fprintf(&b, ": denied for %s by ", e.Identity)
	text := e.Text
	if e.Rule == "" {
		text = cmp.Or(text, "no rule allows it")
	} else {
		fmt.Fprintf(&b, "rule %s", e.Rule)
		if e.Line != 0 {
			fmt.Fprintf(&b, ", line %d", e.Line)
		}
		b.WriteString(" of ")
	}

	fmt.Fprintf(&b, "policy version %d", e.PolicyVersion)
	if text != "" {
		b.WriteString(": " + text)
	}
	return b.String()
}

// Is makes errors.Is(err, ErrDenied) true.
func (e *DeniedError) Is(target error) bool { return target == ErrDenied }

// RejectedError says that the broker (or the client, before it sent anything) definitely did not carry out the request:
// a rejected record will never appear. That does not hold if an *UnknownOutcomeError wraps this error, so test for that
// first.
type RejectedError struct {
	Op       string // the operation, such as "publish"
	Resource string // its topic, group or pattern; empty if it has none
	Code     protocol.Code
	Text     string // the reason and the remedy, for people
	Incident string // id to look up in the broker's log, "" if none
}

// Error says what was rejected and why.
func (e *RejectedError) Error() string {
	s := fmt.Sprintf("%s: rejected (%s)", describeOp(e.Op, e.Resource), e.Code)
	if e.Text != "" {
		s += ": " + e.Text
	}
	if e.Incident != "" {
		s += " [incident " + e.Incident + "]"
	}
	return s
}

// Is matches the sentinel of the code.
func (e *RejectedError) Is(target error) bool {
	want := sentinel(e.Code)
	return want != nil && target == want
}

// OffsetError says that a record was not stored, because it would not have got the offset that ExpectOffset asks for.
type OffsetError struct {
	Topic     string
	Partition uint32
	Expected  int64 // the offset that was expected for the first record to this partition
	Next      int64 // the partition's next offset
}

// Error includes the partition's next offset.
func (e *OffsetError) Error() string {
	return fmt.Sprintf("publish %q: rejected (conflict): partition %d continues at offset %d, not at %d: read the newer "+
		"records, then decide again", e.Topic, e.Partition, e.Next, e.Expected)
}

// Is makes errors.Is(err, ErrConflict) true.
func (e *OffsetError) Is(target error) bool { return target == ErrConflict }

// UnknownOutcomeError says that a write received no response, so it happened either once or not at all. Publishing the
// same record again could store it twice; to find out, read the topic. Err says why the response is missing.
//
// errors.Is and errors.AsType also see Err, which can be ErrTimeout, ErrClosed, or the *DeniedError or *RejectedError
// of a later attempt. So test for this type before any other.
type UnknownOutcomeError struct {
	Op       string
	Resource string
	Err      error
}

// Error says which write it was and why its outcome is unknown.
func (e *UnknownOutcomeError) Error() string {
	return fmt.Sprintf("%s: outcome unknown (it happened once or not at all; read back before repeating it): %v",
		describeOp(e.Op, e.Resource), e.Err)
}

// Unwrap returns the reason.
func (e *UnknownOutcomeError) Unwrap() error { return e.Err }

// RefusedError says that TLS worked and the broker then refused the client.
type RefusedError struct {
	Server   string
	Code     protocol.Code
	Text     string
	Identity string // the identity that the broker saw, "" if it saw none

	permanent bool // this version does not know the code, and the broker advises against another try
}

// Error says which broker refused whom and why.
func (e *RefusedError) Error() string {
	as := ""
	if e.Identity != "" {
		as = " as " + e.Identity
	}
	return fmt.Sprintf("connect to %s: refused (%s)%s: %s", e.Server, e.Code, as, e.Text)
}

// Is matches the sentinel of the code.
func (e *RefusedError) Is(target error) bool {
	want := sentinel(e.Code)
	return want != nil && target == want
}

// ConnectError says that a broker could not be reached, or closed the connection before it accepted the client.
type ConnectError struct {
	Server string
	Err    error
}

// Error says which broker and why.
func (e *ConnectError) Error() string {
	return fmt.Sprintf("connect to %s: %v; check the address and that the broker is running", e.Server, e.Err)
}

// Unwrap returns the network error.
func (e *ConnectError) Unwrap() error { return e.Err }

// describeOp joins an operation and its resource for an error text.
func describeOp(op, resource string) string {
	if resource == "" {
		return op
	}
	return fmt.Sprintf("%s %q", op, resource)
}
