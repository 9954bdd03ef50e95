package issuer

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/internal/format"
)

// unconstrainedSince is the first cluster version in which every node can read the issuer file of a CA without a name
// constraint on URIs, and enforces the trust domain in its subject (docs/internals/identity.md).
const unconstrainedSince format.ClusterVersion = 2

// CheckVersion returns an error if the cluster version is too low to issue from a CA.
func (i *Issuer) CheckVersion(issuingCA *ca.Authority) error {
	// A node knows the version only once it has replayed its log. It may need a new certificate to get that far.
	if ca.HasURIConstraint(issuingCA.Issuer()) || i.options.Authority() == nil {
		return nil
	}

	version := i.options.Replica.View().ClusterVersion()
	if version >= unconstrainedSince {
		return nil
	}
	return fmt.Errorf("the CA in issuer.file needs cluster version %d, but the cluster has version %d; put the previous "+
		"file back, or upgrade all nodes and run: waxwing cluster finalize-upgrade %[1]d", unconstrainedSince, version)
}
