package api

import (
	"cmp"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Problem is an error in the form of RFC 9457.
type Problem struct {
	Title         string `json:"title"`
	Status        int    `json:"status"`
	Detail        string `json:"detail" doc:"What happened, and what to do next."`
	Code          string `json:"code" doc:"A stable name from docs/reference/errors.md."`
	Outcome       string `json:"outcome,omitempty" enum:"rejected,unknown" doc:"The outcome of a write."`
	Retryable     bool   `json:"retryable" doc:"The same request may succeed after a pause."`
	Rule          string `json:"rule,omitempty" doc:"The rule that denied the request; omitted if no rule matches."`
	Line          int    `json:"line,omitempty" doc:"The line of that rule in the policy."`
	PolicyVersion uint64 `json:"policy_version,omitempty"`
}

// statuses maps error codes to HTTP statuses. The other codes are 500.
var statuses = map[protocol.Code]int{
	protocol.CodeMalformed:      http.StatusBadRequest,
	protocol.CodeInvalid:        http.StatusBadRequest,
	protocol.CodeUnsupported:    http.StatusBadRequest,
	protocol.CodePolicyInvalid:  http.StatusBadRequest,
	protocol.CodeOutOfRange:     http.StatusBadRequest,
	protocol.CodeIdentity:       http.StatusForbidden,
	protocol.CodeRevoked:        http.StatusForbidden,
	protocol.CodeExpired:        http.StatusForbidden,
	protocol.CodeDenied:         http.StatusForbidden,
	protocol.CodeNotFound:       http.StatusNotFound,
	protocol.CodeTrimmed:        http.StatusNotFound,
	protocol.CodeExists:         http.StatusConflict,
	protocol.CodeRecreated:      http.StatusConflict,
	protocol.CodeSequence:       http.StatusConflict,
	protocol.CodeFenced:         http.StatusConflict,
	protocol.CodeConflict:       http.StatusConflict,
	protocol.CodeLockout:        http.StatusConflict,
	protocol.CodeWrongCluster:   http.StatusConflict,
	protocol.CodeTooLarge:       http.StatusRequestEntityTooLarge,
	protocol.CodeLimit:          http.StatusTooManyRequests,
	protocol.CodeOverloaded:     http.StatusTooManyRequests,
	protocol.CodeNotLeader:      http.StatusServiceUnavailable,
	protocol.CodeNoQuorum:       http.StatusServiceUnavailable,
	protocol.CodeNotCaughtUp:    http.StatusServiceUnavailable,
	protocol.CodeShutdown:       http.StatusServiceUnavailable,
	protocol.CodeTimeout:        http.StatusServiceUnavailable,
	protocol.CodeStale:          http.StatusServiceUnavailable,
	protocol.CodeNoResponders:   http.StatusServiceUnavailable,
	protocol.CodeUnknownOutcome: http.StatusGatewayTimeout,
	protocol.CodeFull:           http.StatusInsufficientStorage,
}

// ProblemOf converts an error. An unknown outcome is 504, whatever caused it.
func ProblemOf(err error) Problem {
	fail := apierror.From(slog.Default(), err)
	p := Problem{Status: cmp.Or(statuses[fail.Code()], http.StatusInternalServerError), Detail: fail.Text(),
		Code: fail.Code().String(), Retryable: fail.Code().Retryable(), Rule: fail.Decision().Rule,
		Line: fail.Decision().Line, PolicyVersion: fail.Decision().Version}

	switch {
	case fail.Outcome() == protocol.OutcomeUnknown:
		p.Status = http.StatusGatewayTimeout
		p.Outcome = fail.Outcome().String()
		p.Retryable = false // a repeat could take effect a second time
	case fail.Outcome() == protocol.OutcomeRejected, p.Status < http.StatusInternalServerError:
		p.Outcome = protocol.OutcomeRejected.String()
	}

	p.Title = http.StatusText(p.Status)
	return p
}

// write sends the problem as the response.
func (p Problem) write(w http.ResponseWriter, r *http.Request) {
	// A read changes nothing, so it has no outcome. If the outcome was unknown, use the status of the error code.
	if r.Method == http.MethodGet {
		code, _ := protocol.ParseCode(p.Code)
		if p.Status == http.StatusGatewayTimeout {
			p = ProblemOf(apierror.New(code, p.Detail))
		}
		p.Outcome = ""
	}

	if p.Retryable && w.Header().Get("Retry-After") == "" {
		w.Header().Set("Retry-After", "1")
	}

	w.Header().Set("Content-Type", MediaProblem)
	w.WriteHeader(p.Status)
	_ = encodeJSON(w, p)
}

// encodeJSON writes v without HTML escapes, because topic patterns are full of ">".
func encodeJSON(w io.Writer, v any) error {
	e := json.NewEncoder(w)
	e.SetEscapeHTML(false)
	return e.Encode(v)
}
