package apierror

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Only this file converts the errors of other packages into protocol error codes.

// Error is the error that a client gets for its request. It never changes, so requests may share one. The methods that
// begin with With return a copy.
type Error struct {
	code     protocol.Code
	outcome  protocol.Outcome
	text     string
	limit    string
	decision policy.Decision
	incident string
	part     uint32
	next     int64
	status   apply.Status // set only by FromResult
	refused  []protocol.RefusedRecords
}

// New returns an error that does not say whether the request took effect.
func New(code protocol.Code, text string) *Error { return &Error{code: code, text: text} }

// Rejected returns the error of a request that has no effect.
func Rejected(code protocol.Code, text string) *Error {
	return &Error{code: code, outcome: protocol.OutcomeRejected, text: text}
}

// Unknown returns the error of a request that may have taken effect.
func Unknown(code protocol.Code, text string) *Error {
	return &Error{code: code, outcome: protocol.OutcomeUnknown, text: text}
}

func (fail *Error) Error() string             { return fail.code.String() + ": " + fail.text }
func (fail *Error) Code() protocol.Code       { return fail.code }
func (fail *Error) Outcome() protocol.Outcome { return fail.outcome }
func (fail *Error) Text() string              { return fail.text }
func (fail *Error) Limit() string             { return fail.limit }
func (fail *Error) Decision() policy.Decision { return fail.decision }
func (fail *Error) Status() apply.Status      { return fail.status }

// WithOutcome says whether the request took effect.
func (fail *Error) WithOutcome(outcome protocol.Outcome) *Error {
	with := *fail
	with.outcome = outcome
	return &with
}

// WithLimit names the key of the limit that is reached, for the metric.
func (fail *Error) WithLimit(key string) *Error {
	with := *fail
	with.limit = key
	return &with
}

// WithDecision names the decision of the policy that refused.
func (fail *Error) WithDecision(d policy.Decision) *Error {
	with := *fail
	with.decision = d
	return &with
}

// WithPart names the batch of a publish that has failed. If the batch expected a wrong offset, next is the right one.
func (fail *Error) WithPart(part uint32, next topic.Offset) *Error {
	with := *fail
	with.part = part
	with.next = int64(next)
	return &with
}

// WithRefused names the records for which a batch is refused. The list must not change afterwards.
func (fail *Error) WithRefused(records []protocol.RefusedRecords) *Error {
	with := *fail
	with.refused = records
	return &with
}

// ErrShutdown is the error of a request whose node is stopping, or whose session has ended.
var ErrShutdown = &Error{code: protocol.CodeShutdown,
	text: "the node is stopping; connect to another node, or try again"}

// ErrPending is the client's error for a tier.Pending. It omits the cause, which would name the bucket. The log and the
// status have it.
var ErrPending = Rejected(protocol.CodeNotCaughtUp,
	"the records are not deleted, but this node cannot read them yet: the bucket may be down; try again")

// Invalid returns the error for a request that is wrong in itself.
func Invalid(format string, args ...any) *Error {
	return &Error{code: protocol.CodeInvalid, text: fmt.Sprintf(format, args...)}
}

// Message returns the error as an ERROR frame.
func (fail *Error) Message() *protocol.Error {
	return &protocol.Error{Code: fail.code, Outcome: fail.outcome, Text: fail.text, Incident: fail.incident,
		Rule: fail.decision.Rule, Line: uint64(fail.decision.Line), PolicyVer: fail.decision.Version, Part: fail.part,
		Next: fail.next, Retry: fail.code.Retryable(), Refused: fail.refused}
}

// FromMessage is the reverse of Message.
func FromMessage(m *protocol.Error) *Error {
	return &Error{code: m.Code, outcome: m.Outcome, text: m.Text, incident: m.Incident, part: m.Part, next: m.Next,
		decision: policy.Decision{Rule: m.Rule, Line: int(m.Line), Version: m.PolicyVer}, refused: m.Refused}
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
	case errors.As(err, &known) && errors.As(err, &outcome) && outcome.Outcome == cluster.Unknown:
		// The session has ended while a command was under way. Keep the reason, but the command may take effect.
		return known.WithOutcome(protocol.OutcomeUnknown)
	case known != nil: // The first case has set it.
		return known
	case errors.As(err, &outcome):
		return fromOutcome(outcome)
	case tier.AsPending(err) != nil:
		return ErrPending
	case errors.Is(err, context.Canceled): // The client has left, or the node is stopping. Neither is a fault.
		return ErrShutdown
	case errors.Is(err, batch.ErrCorrupt): // It may wrap a FormatError, which would blame the request.
		log.Error("stored records cannot be decoded", "error", err, "do", "check for corruption with: waxwing storage verify")
		return New(protocol.CodeCorrupt, "stored records cannot be decoded; the broker's log has the details")
	case errors.As(err, &limit):
		return &Error{code: protocol.CodeTooLarge, text: limit.Error(), limit: recordLimits[limit.What]}
	case errors.As(err, &format):
		return Invalid("the records are malformed: %v", format)
	case errors.As(err, &syntax):
		return Invalid("%v", syntax)
	}

	incident := rand.Text()[:12]
	log.Error("internal error", "incident", incident, "error", err,
		"do", "one request has failed; unless the error names a cause that you can fix, report this bug")
	return &Error{code: protocol.CodeInternal,
		text: "internal error; the broker's log has the details of incident " + incident, incident: incident}
}

// recordLimits maps the names of limits in package batch to their configuration keys.
var recordLimits = map[string]string{
	"record bytes": "record_bytes", "batch bytes": "batch_bytes", "batch records": "batch_records",
	"headers": "record_bytes",
}

// fromOutcome converts the error of a command that has no result. An unknown outcome stays unknown whatever its cause.
// For a rejected command, the cause decides the code.
func fromOutcome(e *cluster.OutcomeError) *Error {
	if e.Outcome == cluster.Unknown {
		return &Error{code: protocol.CodeUnknownOutcome, outcome: protocol.OutcomeUnknown,
			text: e.Error() + "; to find out, send it again with the same producer, epoch and sequence"}
	}

	fail := &Error{outcome: protocol.OutcomeRejected, text: e.Error()}
	switch {
	case errors.Is(e, cluster.ErrNotLeader):
		fail.code = protocol.CodeNotLeader
	case errors.Is(e, cluster.ErrNoLeader):
		fail.code = protocol.CodeNoQuorum
	case errors.Is(e, cluster.ErrStaleAuth):
		fail.code = protocol.CodeStale
	case errors.Is(e, cluster.ErrDiskFull):
		fail.code = protocol.CodeFull
	case errors.Is(e, state.ErrVersion), errors.Is(e, cluster.ErrMixedVersions):
		fail.code = protocol.CodeUnsupported
	case errors.Is(e, cluster.ErrRefused), errors.Is(e, state.ErrMalformed):
		fail.code = protocol.CodeInvalid
	case errors.Is(e, cluster.ErrShutdown):
		fail.code = protocol.CodeShutdown
	default: // The command had no effect, so use a code that lets the client try again.
		fail.code = protocol.CodeOverloaded
	}

	return fail
}

// statusCodes maps the results of the state machine to error codes.
var statusCodes = map[apply.Status]protocol.Code{
	apply.StatusNotFound:  protocol.CodeNotFound,
	apply.StatusExists:    protocol.CodeExists,
	apply.StatusRecreated: protocol.CodeRecreated,
	apply.StatusSequence:  protocol.CodeSequence,
	apply.StatusFenced:    protocol.CodeFenced,
	apply.StatusConflict:  protocol.CodeConflict,
	apply.StatusLimit:     protocol.CodeLimit,
	apply.StatusInvalid:   protocol.CodeInvalid,
	apply.StatusDenied:    protocol.CodeDenied,
	apply.StatusRevoked:   protocol.CodeRevoked,

	apply.StatusNoProducer:    protocol.CodeFenced,
	apply.StatusNoTransaction: protocol.CodeFenced,
}

// FromResult returns the error in a command's result, or nil if the command took effect.
func FromResult(r *apply.Result) *Error {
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
	return &Error{code: code, outcome: protocol.OutcomeRejected, text: text, limit: r.Limit, status: r.Status}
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
	if errors.Is(err, identity.ErrResumed) { // With this code, all clients connect again.
		return &Error{code: protocol.CodeShutdown, text: err.Error()}
	}

	var refused *identity.RefusedError
	if !errors.As(err, &refused) {
		return &Error{code: protocol.CodeIdentity, text: err.Error()}
	}
	return &Error{code: RefusedCode(refused), text: refused.Error()}
}

// Corrupt returns the error for a read of damaged records.
func Corrupt(name topic.Name) *Error {
	return New(protocol.CodeCorrupt, "stored records of "+string(name)+
		" are corrupt; no record was skipped; the broker's log has the location")
}

// As returns the Error in err, or nil if there is none, for example because the client disconnected.
func As(err error) *Error {
	fail, _ := errors.AsType[*Error](err)
	return fail
}
