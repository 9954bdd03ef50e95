package manage

import (
	"strings"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/identity/ca"
)

// checkHosts refuses a token that none of the issuing nodes would accept. If none of them answers, the enrolment
// decides.
func checkHosts(c *session.Caller, hosts []string) (fail *apierror.Error) {
	if len(hosts) == 0 {
		return nil
	}

	for _, m := range c.Node.Replica.Members(c.Context()).Members {
		if m.IssuingCA == "" {
			continue
		}

		// The CA comes first, because no setting helps against its limit.
		host, found := ca.Hosts(m.CAHosts).Refused(hosts)
		if found && len(m.CAHosts) > 0 {
			fail = apierror.Invalid("the issuing CA of node %s does not permit %s; that takes the root's key, so write the "+
				"host's files with 'waxwing cluster add-host' (docs/runbooks/nodes.md)", m.ID, host)
			continue
		}

		host, found = ca.Hosts(m.IssuerHosts).Refused(hosts)
		if !found {
			return nil
		}
		fail = apierror.Invalid("node %s does not certify %s, only %s; add it to issuer.hosts of the issuing nodes", m.ID,
			host, strings.Join(m.IssuerHosts, " "))
	}

	return fail
}
