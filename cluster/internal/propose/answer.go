package propose

import (
	"errors"
	"fmt"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/protocol"
)

// This file is the only place that converts between outcomes and the frames that carry them between nodes.

// forwardCodes are the reasons of a rejection on a link, the most specific first.
var forwardCodes = []struct {
	err  error
	code protocol.Code
}{
	{ErrNotLeader, protocol.CodeNotLeader},
	{ErrStaleAuth, protocol.CodeStale},
	{ErrDiskFull, protocol.CodeFull},
	{ErrShutdown, protocol.CodeShutdown},
	{ErrMixedVersions, protocol.CodeUnsupported},
	{state.ErrVersion, protocol.CodeUnsupported},
	{state.ErrMalformed, protocol.CodeInvalid},
	{ErrOverloaded, protocol.CodeOverloaded},
}

// EncodeAnswer encodes the answer to a command for the node that forwarded it.
func EncodeAnswer(r *apply.Result, index uint64, err error) protocol.ForwardResult {
	if err == nil {
		return protocol.ForwardResult{Index: index, Result: state.AppendResult(nil, r)}
	}
	if !isRejected(err) {
		return protocol.ForwardResult{Outcome: protocol.OutcomeUnknown, Code: protocol.CodeUnknownOutcome,
			Text: reason(err), Index: index}
	}
	return protocol.ForwardResult{Outcome: protocol.OutcomeRejected, Code: codeOf(err), Text: reason(err), Index: index}
}

// codeOf is the code of a rejection.
func codeOf(err error) protocol.Code {
	for _, c := range forwardCodes {
		if errors.Is(err, c.err) {
			return c.code
		}
	}
	return protocol.CodeOverloaded
}

// reason is an error's text without its outcome, which travels beside it.
func reason(err error) string {
	if o, ok := errors.AsType[*OutcomeError](err); ok {
		return o.Err.Error()
	}
	return err.Error()
}

// DecodeAnswer is the reverse of EncodeAnswer, on the node that forwarded the command to leader. err is the error of
// the command; decodeErr says that the answer itself is invalid.
func DecodeAnswer(leader string, a *protocol.ForwardResult) (r apply.Result, err, decodeErr error) {
	switch a.Outcome {
	case protocol.OutcomeNone:
		r, decodeErr = state.DecodeResult(a.Result)
		return r, nil, decodeErr
	case protocol.OutcomeRejected:
		return r, RejectedBy(leaderError(leader, a)), nil
	case protocol.OutcomeUnknown:
		return r, UnknownAfter(leaderError(leader, a)), nil
	}
	return r, nil, fmt.Errorf("an outcome %d", a.Outcome)
}

// remoteError is a reason that another node gave.
type remoteError struct {
	text   string
	reason error // the sentinel for errors.Is
}

func (e *remoteError) Error() string { return e.text }
func (e *remoteError) Unwrap() error { return e.reason }

func leaderError(leader string, a *protocol.ForwardResult) error {
	e := &remoteError{fmt.Sprintf("node %s: %s", leader, a.Text), ErrRefused}
	if a.Outcome == protocol.OutcomeUnknown {
		e.reason = ErrLeadershipLost
		return e
	}
	for _, c := range forwardCodes {
		if c.code == a.Code {
			e.reason = c.err
		}
	}
	return e
}

// isRejected says whether a command is known not to be in the log, now or later.
func isRejected(err error) bool {
	o, ok := errors.AsType[*OutcomeError](err)
	return ok && o.Outcome == Rejected
}

// notLeader says whether a command was refused only because the node does not lead: it may be sent to the one that
// does.
func notLeader(err error) bool { return isRejected(err) && errors.Is(err, ErrNotLeader) }
