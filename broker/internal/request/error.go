package request

import (
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/policy"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Only this file converts the errors of other packages into protocol error codes.

// Error is the error that a client gets for its request.
type Error struct {
	Code     protocol.Code
	Outcome  protocol.Outcome
	Text     string
	Limit    string // key of the limit, for the metric
	Decision policy.Decision
	incident string
	Part     uint32 // the batch of a publish that failed
	Next     int64  // the offset that it would get, if it expects another one
}

func (fail *Error) Error() string { return fail.Code.String() + ": " + fail.Text }

var ErrShutdown = &Error{Code: protocol.CodeShutdown,
	Text: "the node is stopping; connect to another node, or try again"}

func Invalid(format string, args ...any) *Error {
	return &Error{Code: protocol.CodeInvalid, Text: fmt.Sprintf(format, args...)}
}

// Message returns the error as an ERROR frame.
func (fail *Error) Message() *protocol.Error {
	return &protocol.Error{Code: fail.Code, Outcome: fail.Outcome, Text: fail.Text, Incident: fail.incident,
		Rule: fail.Decision.Rule, Line: uint64(fail.Decision.Line), PolicyVer: fail.Decision.Version, Part: fail.Part,
		Next: fail.Next, Retry: fail.Code.Retryable()}
}

// FromMessage is the reverse of Message.
func FromMessage(m *protocol.Error) *Error {
	return &Error{Code: m.Code, Outcome: m.Outcome, Text: m.Text, incident: m.Incident, Part: m.Part, Next: m.Next,
		Decision: policy.Decision{Rule: m.Rule, Line: int(m.Line), Version: m.PolicyVer}}
}

// From converts any error. For an unexpected error, the client only gets an incident number, and the details go to the
// log.
func From(log *slog.Logger, err error) *Error {
	var (
		known   *Error
		outcome *cluster.OutcomeError
		limit   *batch.LimitError
		format  *batch.FormatError
		syntax  *topic.SyntaxError
	)
	switch {
	case errors.As(err, &known):
		return known
	case errors.As(err, &outcome):
		return fromOutcome(outcome)
	case errors.As(err, &limit):
		return &Error{Code: protocol.CodeTooLarge, Text: limit.Error(), Limit: recordLimits[limit.What]}
	case errors.As(err, &format):
		return Invalid("the records are malformed: %v", format)
	case errors.As(err, &syntax):
		return Invalid("%v", syntax)
	}
	incident := rand.Text()[:12]
	log.Error("internal error", "incident", incident, "error", err)
	return &Error{Code: protocol.CodeInternal,
		Text: "internal error; the broker's log has the details of incident " + incident, incident: incident}
}

// recordLimits maps the names of limits in package batch to their configuration keys.
var recordLimits = map[string]string{
	"record bytes": "record_bytes", "batch bytes": "batch_bytes", "batch records": "batch_records",
	"key bytes": "key_bytes", "header bytes": "header_bytes", "headers": "header_count",
}

// fromOutcome distinguishes commands that were rejected from those whose outcome is unknown.
func fromOutcome(e *cluster.OutcomeError) *Error {
	if e.Outcome == cluster.Unknown {
		return &Error{Code: protocol.CodeUnknownOutcome, Outcome: protocol.OutcomeUnknown,
			Text: e.Error() + "; to find out, send it again with the same producer, epoch and sequence"}
	}
	fail := &Error{Outcome: protocol.OutcomeRejected, Text: e.Error()}
	switch {
	case errors.Is(e, cluster.ErrNotLeader):
		fail.Code = protocol.CodeNotLeader
	case errors.Is(e, cluster.ErrNoLeader):
		fail.Code = protocol.CodeNoQuorum
	case errors.Is(e, cluster.ErrStaleAuth):
		fail.Code = protocol.CodeStale
	case errors.Is(e, cluster.ErrDiskFull):
		fail.Code = protocol.CodeFull
	case errors.Is(e, state.ErrVersion), errors.Is(e, cluster.ErrMixedVersions):
		fail.Code = protocol.CodeUnsupported
	case errors.Is(e, cluster.ErrRefused), errors.Is(e, state.ErrMalformed):
		fail.Code = protocol.CodeInvalid
	case errors.Is(e, cluster.ErrShutdown):
		fail.Code = protocol.CodeShutdown
	default:
		fail.Code = protocol.CodeOverloaded
	}
	return fail
}

// statusCodes maps the results of the state machine to error codes.
var statusCodes = map[state.Status]protocol.Code{
	state.StatusNotFound:  protocol.CodeNotFound,
	state.StatusExists:    protocol.CodeExists,
	state.StatusRecreated: protocol.CodeRecreated,
	state.StatusSequence:  protocol.CodeSequence,
	state.StatusFenced:    protocol.CodeFenced,
	state.StatusConflict:  protocol.CodeConflict,
	state.StatusLimit:     protocol.CodeLimit,
	state.StatusInvalid:   protocol.CodeInvalid,
	state.StatusDenied:    protocol.CodeDenied,
	state.StatusRevoked:   protocol.CodeRevoked,
}

// FromResult returns the error in a command's result, or nil if the command took effect.
func FromResult(r *state.Result) *Error {
	if r.Status.Done() {
		return nil
	}
	code, ok := statusCodes[r.Status]
	if !ok {
		code = protocol.CodeInternal
	}
	text := r.Text
	if text == "" {
		text = r.Status.String()
	}
	return &Error{Code: code, Outcome: protocol.OutcomeRejected, Text: text, Limit: r.Limit}
}

// RefusedCode returns the error code for a refused certificate.
func RefusedCode(e *identity.RefusedError) protocol.Code {
	switch e.Reason {
	case identity.ReasonRevoked:
		return protocol.CodeRevoked
	case identity.ReasonExpired, identity.ReasonOldCRL:
		return protocol.CodeExpired
	}
	return protocol.CodeIdentity
}

// FromIdentity converts an error about the client's identity.
func FromIdentity(err error) *Error {
	var refused *identity.RefusedError
	if !errors.As(err, &refused) {
		return &Error{Code: protocol.CodeIdentity, Text: err.Error()}
	}
	return &Error{Code: RefusedCode(refused), Text: refused.Error()}
}

// LimitReached returns the error for a configured limit that is reached.
func LimitReached(key string, most int) *Error {
	return &Error{Code: protocol.CodeLimit, Limit: key,
		Text: fmt.Sprintf("the limit limits.%s (%d) is reached; close something first, or ask the operator to "+
			"raise the limit", key, most)}
}

// As returns the Error in err, or nil if there is none, for example because the client disconnected.
func As(err error) *Error {
	fail, _ := errors.AsType[*Error](err)
	return fail
}
