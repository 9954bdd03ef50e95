package membership

import (
	"context"

	"github.com/waxwing-mq/waxwing/protocol"
)

// checkIssuerStays refuses to remove a node, or to take its vote, if no voter would be left that issues certificates.
// Only voters count, because clients and standbys learn only their addresses. Force overrides it.
func (c *Changer) checkIssuerStays(ctx context.Context, request *protocol.MemberChange) error {
	// Usually this leader issues, and so need not wait for the answers of the others.
	leaderStays := request.Node != c.options.Node.ID()
	if request.Force || leaderStays && c.options.Lister.figures().IssuingCA != "" {
		return nil
	}

	var leaving protocol.MemberInfo
	needed := false
	for _, m := range c.options.Lister.List(ctx).Members {
		switch {
		case m.ID == request.Node:
			leaving = m
		case m.Voter && m.IssuingCA != "" && !c.options.View().IsStandby(m.ID):
			return nil
		case m.NeedsIssuer:
			needed = true
		}
	}

	// A silent voter may be the issuer on which the others depend.
	mayIssue := leaving.Error != "" && leaving.Voter && needed
	if leaving.IssuingCA == "" && !mayIssue {
		return nil
	}

	return refusal(protocol.CodeConflict, "without node %s no voter in contact issues certificates, so none would be "+
		"renewed; bring one back, or add one with 'waxwing cluster add-host', or use --force", request.Node)
}
