package cluster

import (
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cluster/state/policystate"
	"github.com/waxwing-mq/waxwing/identity/policy"
)

// PolicyCommand encodes the change of a policy. Every change but the first policy must use it, or a restored OIDC rule
// would revive the certificates that have ended without it.
func (r *Replica) PolicyCommand(set *policystate.SetPolicy) []byte {
	view := r.View()
	if !view.Has(feature.Readmissions) {
		return state.Encode(set)
	}

	// If this node lacks the replaced document, it must assume that this has allowed nothing.
	var replaced []byte
	if current := view.Policy(); current.Version == set.Expect {
		replaced = current.Document
	}

	cmd := &policystate.SetReadmittingPolicy{SetPolicy: *set}
	for _, added := range policy.Readmitted(replaced, set.Document) {
		cmd.Readmissions = append(cmd.Readmissions, policystate.Readmission(added))
	}

	if len(cmd.Readmissions) == 0 {
		return state.Encode(set)
	}
	return state.Encode(cmd)
}
