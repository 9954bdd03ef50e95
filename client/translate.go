package client

import (
	"errors"
	"fmt"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
)

// translate turns an ERROR frame into the client's typed error. This and
// connectFailed are the only places where wire or TLS errors become public ones.
func translate(op, resource, principal string, m *protocol.Error) error {
	err := rejectionError(op, resource, principal, m)
	if m.Outcome == protocol.OutcomeUnknown {
		return &UnknownOutcomeError{Op: op, Resource: resource, Err: err}
	}
	return err
}

func rejectionError(op, resource, principal string, m *protocol.Error) error {
	if m.Code == protocol.CodeDenied {
		return &DeniedError{Op: op, Resource: resource, Identity: principal, Rule: m.Rule, Line: m.Line,
			PolicyVersion: m.PolicyVer, Text: m.Text}
	}
	return &RejectedError{Op: op, Resource: resource, Code: m.Code, Text: m.Text, Incident: m.Incident}
}

// connectFailed translates what went wrong before WELCOME.
func connectFailed(explain func(error) *identity.TLSError, server string, err error) error {
	if r, ok := errors.AsType[*RefusedError](err); ok {
		return r
	}
	if t := explain(err); t != nil {
		return fmt.Errorf("connect to %s: %w", server, t)
	}
	return &ConnectError{Server: server, Err: err}
}

// retryable reports whether a definite rejection may be temporary. The flag covers codes that only a newer broker
// knows; the code covers reasons that came in an EVENT.
func retryable(m *protocol.Error) bool { return m.Retry || m.Code.Retryable() }

// isPermanent reports whether err is a refusal of the connection that only an administrator can fix. Calls that wait
// for a connection then fail.
func isPermanent(err error) bool {
	r, ok := errors.AsType[*RefusedError](err)
	if !ok {
		return false
	}
	if r.permanent {
		return true
	}

	switch r.Code {
	case protocol.CodeIdentity, protocol.CodeRevoked, protocol.CodeDenied, protocol.CodeUnsupported:
		return true
	}
	return false
}
