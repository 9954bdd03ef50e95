package take

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/mux"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Settlements is the body of settle.
type Settlements struct {
	Leases []Settlement `json:"leases" doc:"At most 1000."`
}

// Settlement says what to do with one lease.
type Settlement struct {
	Lease  string `json:"lease" doc:"The token from take."`
	Action string `json:"action" enum:"ack,nack,extend,reject,release,postpone" doc:"The last two are not attempts."`
	Delay  string `json:"delay,omitempty" doc:"Until redelivery, like 30s. Postpone needs it. Nack defaults to back-off."`
	Reason string `json:"reason,omitempty" doc:"For nack, postpone and reject. Shortened in the middle beyond 512 bytes."`
}

// Settled is the answer of settle.
type Settled struct {
	Results []SettleResult `json:"results" doc:"One for each lease, in the order of the request."`
}

// SettleResult says how the settlement of one lease ended.
type SettleResult struct {
	Outcome string       `json:"outcome" enum:"done,rejected,unknown"`
	Error   *api.Problem `json:"error,omitempty"`
}

// settle sends the settlements in the body as one TAKE_SETTLE, and answers with a result for each. An invalid action
// fails the whole request. An invalid lease token fails only its own settlement, which is not sent.
func settle(w http.ResponseWriter, r *api.Request) error {
	list, err := readSettlements(r)
	if err != nil {
		return err
	}

	m := &protocol.TakeSettle{Group: r.PathValue("group")}
	results := make([]SettleResult, len(list))
	var bodyIndexes []int // for each item of m, its index in the body
	for i, s := range list {
		action, err := s.parse()
		if err != nil {
			return apierror.Invalid("leases[%d]: %v", i, err)
		}

		item, err := withLease(r, s.Lease, action)
		results[i] = resultOf(err)
		if err == nil {
			m.Items = append(m.Items, item)
			bodyIndexes = append(bodyIndexes, i)
		}
	}

	answer, err := mux.Call[*protocol.TakeSettled](r.Context(), r.Session, m)
	if err != nil {
		return err
	}

	// The answer lists only the failures. All other items keep the result "done".
	for _, e := range answer.Errors {
		results[bodyIndexes[e.Part]] = resultOf(apierror.FromMessage(&e))
	}

	if slices.ContainsFunc(results, func(result SettleResult) bool { return result.Error != nil }) {
		return r.WriteJSONStatus(w, api.StatusPartial, Settled{results})
	}
	return r.WriteJSON(w, Settled{results})
}

// readSettlements reads a body of type Settlements. It decodes into an array, so that a list beyond the limit allocates
// no more than a full one.
func readSettlements(r *api.Request) ([]*Settlement, error) {
	var body struct {
		Leases [protocol.TakeMax + 1]*Settlement `json:"leases"`
	}
	if err := r.ReadJSON(&body); err != nil {
		return nil, err
	}

	// The array has one spare element, so an array without a nil means that the list is too long. An element after the
	// first nil means that the list contains a null.
	end := slices.Index(body.Leases[:], nil)
	if end < 0 || slices.ContainsFunc(body.Leases[end:], func(s *Settlement) bool { return s != nil }) {
		return nil, apierror.Invalid("leases must be a list of at most %d objects", protocol.TakeMax)
	}
	return body.Leases[:end], nil
}

var actions = map[string]uint8{"ack": protocol.SettleAck, "nack": protocol.SettleNack,
	"postpone": protocol.SettlePostpone, "extend": protocol.SettleExtend, "reject": protocol.SettleTerm,
	"release": protocol.SettleRelease}

// parse converts everything but the lease.
func (s *Settlement) parse() (protocol.Settlement, error) {
	out := protocol.Settlement{Op: actions[s.Action], Reason: protocol.ShortenReason(s.Reason)}
	delays := out.Op == protocol.SettleNack || out.Op == protocol.SettlePostpone

	switch {
	case out.Op == 0:
		return out, fmt.Errorf("the action is %.40q; use ack, nack, postpone, extend, reject or release", s.Action)
	case s.Reason != "" && out.Op != protocol.SettleTerm && !delays:
		return out, errors.New("only nack, postpone and reject take a reason")
	case s.Delay == "" && out.Op != protocol.SettlePostpone:
		return out, nil
	case !delays:
		return out, errors.New("only nack and postpone take a delay")
	}

	delay, err := units.ParseDuration(s.Delay)
	if err != nil || delay < 0 {
		return out, fmt.Errorf("the delay is %.40q; use a duration like 0s, 500ms or 5m", s.Delay)
	}

	out.HasDelay, out.DelayMs = true, uint64(delay.Milliseconds())
	return out, nil
}

func resultOf(err error) SettleResult {
	if err == nil {
		return SettleResult{Outcome: "done"}
	}
	problem := api.ProblemOf(err)
	return SettleResult{Outcome: cmp.Or(problem.Outcome, "unknown"), Error: &problem}
}
