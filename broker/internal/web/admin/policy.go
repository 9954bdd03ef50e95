package admin

import (
	"strconv"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
)

const (
	mediaYAML      = "application/yaml"
	policyBytesMax = 1 << 20
)

func policyCalls() []api.Call {
	return []api.Call{
		jsonCall(whoAmI, api.Call{Name: "whoAmI", Method: "GET", Keeps: apierror.KeepsMemory, Path: "/v1/whoami",
			Right:   api.Anybody,
			Summary: "Show your authenticated identity and its permissions"}),
		jsonCall(getPolicy, api.Call{Name: "getPolicy", Method: "GET", Keeps: apierror.KeepsMemory, Path: "/v1/policy",
			Right:   "admin",
			Summary: "Get the active policy"}),
		jsonCall(applyPolicy, api.Call{Name: "applyPolicy", Method: "PUT", Keeps: apierror.KeepsChange, Path: "/v1/policy",
			Right:   "admin",
			Summary: "Compile a policy, run its tests and activate it", Body: api.Content{mediaYAML: nil},
			Params: []api.Param{{Name: "expect", Type: api.Integer, Required: true, Doc: "The policy version to replace."},
				{Name: "force", Type: api.Boolean, Doc: "Apply the policy even if it locks out you or the last administrator."}},
			Example: api.Example{Path: "/v1/policy?expect=1", ContentType: mediaYAML, Body: "bindings: []"}}),
		jsonCall(explainPolicy, api.Call{Name: "explainPolicy", Method: "GET", Keeps: apierror.KeepsMemory,
			Path:  "/v1/policy/explain",
			Right: api.Anybody, Summary: "Show the policy's decision, and the line that determines it",
			Params: []api.Param{{Name: "action", Type: policy.Publish, Required: true, Doc: "The verb to check."},
				{Name: "resource", Doc: "A topic, a pattern, or group:NAME."},
				{Name: "identity", Doc: "An identity other than your own. Requires the admin permission."}},
			Example: api.Example{Path: "/v1/policy/explain?action=publish&resource=orders"}}),
	}
}

func whoAmI(r *api.Request) (*protocol.Identity, error) {
	return askUnconverted[*protocol.Identity](r, &protocol.WhoAmI{})
}

func getPolicy(r *api.Request) (*protocol.Policy, error) {
	return askUnconverted[*protocol.Policy](r, &protocol.PolicyGet{After: protocol.AfterLinearizable})
}

func applyPolicy(r *api.Request) (none *protocol.Policy, err error) {
	m := &protocol.PolicyApply{}
	if m.Expect, err = strconv.ParseUint(r.Query("expect"), 10, 63); err != nil {
		return none, apierror.Invalid("expect must be the version that this policy replaces; GET /v1/policy shows it")
	}
	if m.Force, err = r.Bool("force"); err != nil {
		return none, err
	}
	if m.Document, err = r.ReadBody(policyBytesMax); err != nil {
		return none, err
	}
	return askUnconverted[*protocol.Policy](r, m)
}

func explainPolicy(r *api.Request) (*protocol.Decision, error) {
	m := &protocol.PolicyExplain{Identity: r.Query("identity"), Action: r.Query("action"), Resource: r.Query("resource")}
	return askUnconverted[*protocol.Decision](r, m)
}
