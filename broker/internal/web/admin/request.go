package admin

import (
	"encoding/hex"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/recordjson"
)

func requestCalls() []api.Call {
	return []api.Call{
		jsonCall(sendRequest, api.Call{Name: "sendRequest", Method: "POST", Keeps: apierror.KeepsMemory,
			Path:  "/v1/topics/{topic}/requests",
			Right: "publish", Quota: "publish", Summary: "Send a request to a responder and wait for the reply",
			Params: []api.Param{{Name: "timeout", Type: api.Duration,
				Doc: "How long to wait; default 10s, at most 5m."}},
			Body: api.JSON(recordjson.Fields{}), Example: api.Example{Body: `{"body":"ping"}`}}),
	}
}

type reply struct {
	recordjson.Reply
	Failed bool   `json:"failed" doc:"The responder received the request, but could not handle it."`
	Error  string `json:"error,omitempty" doc:"The responder's reason."`
}

func sendRequest(r *api.Request) (reply, error) {
	timeout, err := r.Duration("timeout", 10*time.Second, 5*time.Minute)
	if err != nil {
		return reply{}, err
	}

	line, err := readRecord(r)
	if err != nil {
		return reply{}, err
	}

	m := &protocol.Request{Topic: r.PathValue("topic"), TimeoutMs: uint32(timeout.Milliseconds()),
		Record: batch.AppendRecord(nil, &line.Record)}
	return ask(r, m, func(a *protocol.Reply) reply {
		return reply{Failed: a.Failed, Error: a.Text, Reply: recordjson.Reply{Fields: fieldsOf(a.Record),
			Responder: a.Responder, SPKI: hex.EncodeToString(a.SPKI), Policy: a.PolicyVer}}
	})
}
