package client

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Errors to branch on with errors.Is. The typed errors below match them.
var (
	// Dial's options, or the files they name, cannot be used
	ErrOptions = errors.New("client options")
	ErrClosed  = errors.New("closed") // the client or subscription was closed
	// a time limit of the client or the broker was reached
	ErrTimeout    = errors.New("timed out")
	ErrDenied     = errors.New("denied by policy")                       // every *DeniedError
	ErrRevoked    = errors.New("revoked")                                // the identity, key or certificate
	ErrInvalid    = errors.New("invalid request")                        // a name or value cannot be used
	ErrNotFound   = errors.New("not found")                              // no such topic, partition or entry
	ErrExists     = errors.New("already exists")                         // it exists with different settings
	ErrConflict   = errors.New("changed by someone else meanwhile")      // a compare-and-set failed
	ErrRecreated  = errors.New("topic was deleted or recreated")         // the topic has another incarnation
	ErrTooLarge   = errors.New("too large")                              // a size limit
	ErrLimit      = errors.New("limit reached")                          // a count limit or quota
	ErrOverloaded = errors.New("broker is overloaded")                   // queues are full; try again later
	ErrFull       = errors.New("broker's disk is full")                  // publishes are refused until space returns
	ErrNoQuorum   = errors.New("no quorum")                              // the broker has no contact to a leader
	ErrPolicy     = errors.New("policy document is not valid")           // it does not compile, or its tests fail
	ErrLockout    = errors.New("change would lock out an administrator") // use force to override
	ErrCorrupt    = errors.New("stored data is damaged")                 // nothing was skipped

	ErrNoResponders = errors.New("nobody answers requests there") // nobody got the request
)

// sentinel returns the error that a *RejectedError with this code matches.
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
type TLSError = identity.TLSError

// DeniedError says that the policy does not allow it, and which rule decided.
type DeniedError struct {
	Op            string // what was tried: "publish", "subscribe", ...
	Resource      string // on what: a topic or pattern, "" for verbs without a resource
	Identity      string // the client's identity as the broker sees it
	Rule          string // the deciding rule; "" means no rule allows it
	Line          uint64 // its line in the policy document, 0 if none
	PolicyVersion uint64 // the version of the document that decided
	Text          string // the broker's message
}

// Error says what was denied, to whom, by which rule.
func (e *DeniedError) Error() string {
	var b strings.Builder
	b.WriteString(where(e.Op, e.Resource))
	fmt.Fprintf(&b, ": denied for %s by ", e.Identity)
	text := e.Text
	if e.Rule == "" {
		b.WriteString("default")
		text = cmp.Or(text, "no rule allows it")
	} else {
		fmt.Fprintf(&b, "rule %s", e.Rule)
	}

	if e.Line != 0 {
		fmt.Fprintf(&b, ", line %d", e.Line)
	}

	fmt.Fprintf(&b, " of policy version %d", e.PolicyVersion)
	if text != "" {
		b.WriteString(": " + text)
	}
	return b.String()
}

// Is makes errors.Is(err, ErrDenied) true.
func (e *DeniedError) Is(target error) bool { return target == ErrDenied }

// RejectedError says that the broker (or the client, before it sent anything) definitely did not carry out the request:
// a rejected record will never appear.
type RejectedError struct {
	Op       string
	Resource string
	Code     protocol.Code
	Text     string // what, where, what to do next
	Incident string // id to look up in the broker's log, "" if none
}

// Error says what was rejected and why.
func (e *RejectedError) Error() string {
	s := fmt.Sprintf("%s: rejected (%s)", where(e.Op, e.Resource), e.Code)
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
	Expected  int64 // of the first record for this partition
	Next      int64 // the partition's next offset
}

// Error includes the partition's next offset.
func (e *OffsetError) Error() string {
	return fmt.Sprintf("publish %q: rejected (conflict): partition %d continues at offset %d, not at %d: read the newer "+
		"records, then decide again", e.Topic, e.Partition, e.Next, e.Expected)
}

// Is makes errors.Is(err, ErrConflict) true.
func (e *OffsetError) Is(target error) bool { return target == ErrConflict }

// UnknownOutcomeError says that a write got no answer, so it happened either once or not at all. Publishing the same
// record again could store it twice; to find out, read the topic. Err says why the answer is missing.
type UnknownOutcomeError struct {
	Op       string
	Resource string
	Err      error
}

// Error says which write it was and why its outcome is unknown.
func (e *UnknownOutcomeError) Error() string {
	return fmt.Sprintf("%s: outcome unknown (it happened once or not at all; read back before repeating it): %v",
		where(e.Op, e.Resource), e.Err)
}

// Unwrap returns the reason.
func (e *UnknownOutcomeError) Unwrap() error { return e.Err }

// RefusedError says that TLS worked and the broker then refused the client.
type RefusedError struct {
	Server   string
	Code     protocol.Code
	Text     string
	Identity string // the identity that the broker saw, "" if it saw none

	forGood bool // this version does not know the code, and the broker advises against another try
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

// where joins operation and resource for an error text.
func where(op, resource string) string {
	if resource == "" {
		return op
	}
	return fmt.Sprintf("%s %q", op, resource)
}
