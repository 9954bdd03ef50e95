package admin

import (
	"net/http"
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/mux"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Calls returns the calls of this package.
func Calls() []api.Call {
	return slices.Concat(
		api.Tagged("topics", topicCalls()),
		api.Tagged("groups", slices.Concat(groupCalls(), deadLetterCalls(), recordStatusCalls())),
		api.Tagged("records", slices.Concat(scheduleCalls(), requestCalls(), transactionCalls())),
		api.Tagged("security", slices.Concat(policyCalls(), revocationCalls(), certificateCalls())),
		api.Tagged("cluster", slices.Concat(clusterCalls(), clientCalls())),
		api.Tagged("storage", slices.Concat(storageCalls(), backupCalls())))
}

// bodyBytesMax limits a JSON body. The largest valid body has the ids of 1,000 dead records.
const bodyBytesMax = 160 << 10

// jsonCall sets Handle and Answer of a call from a function whose result is sent as JSON.
func jsonCall[A any](handle func(*api.Request) (A, error), c api.Call) api.Call {
	c.Answer = api.JSON(*new(A))
	c.Handle = func(w http.ResponseWriter, r *api.Request) error {
		answer, err := handle(r)
		if err != nil {
			return err
		}
		return r.WriteJSON(w, answer)
	}
	return c
}

// jsonBodyCall is jsonCall for a handler that takes a JSON body.
func jsonBodyCall[B, A any](handle func(*api.Request, *B) (A, error), c api.Call) api.Call {
	c.Body = api.JSON(*new(B))
	return jsonCall(func(r *api.Request) (answer A, err error) {
		body := new(B)
		if err := r.ReadJSONUpTo(bodyBytesMax, body); err != nil {
			return answer, err
		}
		return handle(r, body)
	}, c)
}

// ask sends a request to the session and converts its answer.
func ask[M protocol.Message, A any](r *api.Request, m protocol.Message, convert func(M) A) (converted A, err error) {
	answer, err := mux.Call[M](r.Context(), r.Session, m)
	if err != nil {
		return converted, err
	}
	return convert(answer), nil
}

// askUnconverted is ask for an answer that needs no conversion.
func askUnconverted[M protocol.Message](r *api.Request, m protocol.Message) (M, error) {
	return mux.Call[M](r.Context(), r.Session, m)
}

// done is the answer of a call that has no result.
type done struct{}

// change sends a request whose answer is not needed.
func change(r *api.Request, m protocol.Message) (done, error) {
	return ask(r, m, func(protocol.Message) done { return done{} })
}
