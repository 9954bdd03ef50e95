package propose

import (
	"errors"
	"fmt"

	"github.com/waxwing-mq/waxwing/internal/format"
)

// Outcome says what became of a command that was not applied here.
type Outcome uint8

// Outcomes.
const (
	Rejected Outcome = iota + 1 // it will never be applied
	Unknown                     // it may be applied, once, or never
)

func (o Outcome) String() string {
	if o == Rejected {
		return "rejected"
	}
	return "unknown"
}

// Reasons of an OutcomeError.
var (
	ErrNotLeader      = errors.New("this node is not the leader")
	ErrOverloaded     = errors.New("the leader did not take the command in time")
	ErrStalled        = errors.New("the disk does not respond")
	ErrShutdown       = errors.New("the node is stopping")
	ErrLeadershipLost = errors.New("leadership was lost before the command was known to be committed")
	ErrFailed         = errors.New("the log failed")
	ErrNoLeader       = errors.New("this node has had no contact with a leader for 10 s")
	ErrLinkLost       = errors.New("the link to the leader was lost after the command was sent")
	ErrStaleAuth      = errors.New("the policy or the revocation list has changed since the request was checked")
	ErrDiskFull       = errors.New("no disk space for writes")
	ErrRefused        = errors.New("the leader refused the command")

	// ErrMixedVersions refuses a command that would stop a node with an older program.
	ErrMixedVersions = errors.New("this needs a newer cluster version; upgrade all nodes, then run: " +
		format.Latest.FinalizeCommand())
)

// OutcomeError is the answer to a command that has no result.
type OutcomeError struct {
	Outcome Outcome
	Err     error
}

func (e *OutcomeError) Error() string { return fmt.Sprintf("%v (%v)", e.Err, e.Outcome) }
func (e *OutcomeError) Unwrap() error { return e.Err }

// RejectedBy returns an *OutcomeError for a command that will never be applied, because of err.
func RejectedBy(err error) error { return &OutcomeError{Rejected, err} }

// UnknownAfter returns an *OutcomeError for a command that may or may not be applied, because of err.
func UnknownAfter(err error) error { return &OutcomeError{Unknown, err} }
