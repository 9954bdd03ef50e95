package policy

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity/policy"
)

// Review says how a new policy differs from the one in force. It holds only for that version, so the write must expect
// it.
type Review struct {
	Changes []string // see policy.Changes

	replaces string
	warnings []policy.Error
}

// NewReview compares the policy in force with the next one.
func NewReview(now *admin.PolicyDocument, next *policy.Policy) Review {
	if now.Document == "" {
		return Review{policy.Changes(policy.DenyAll(0), next), "a cluster without a policy", next.Warnings()}
	}

	replaces := fmt.Sprintf("version %d (by %s, %s)", now.Version, cli.OrDash(cli.Printable(now.ChangedBy)),
		cli.FormatTime(now.Changed))

	old, err := policy.Compile([]byte(now.Document), now.Version)
	if err != nil {
		return Review{[]string{"~ any permission may change: this program cannot read that version; " +
			"see: waxwing policy diff"}, replaces, next.Warnings()}
	}
	return Review{policy.Changes(old, next), replaces, next.Warnings()}
}

// Show prints the warnings and the changes. -q does not hide them, because they may undo the work of another admin.
func (r Review) Show(a *cli.App) {
	for _, warning := range r.warnings {
		a.Warnf("warning: policy: %v", warning)
	}

	if len(r.Changes) == 0 {
		return
	}

	a.Warnf("Compared with %s:", r.replaces)
	for _, line := range r.Changes {
		a.Warnf("  %s", cli.Printable(line))
	}
}

// Confirm asks a person at a terminal to accept the changes. Scripts are not asked.
func (r Review) Confirm(a *cli.App) error {
	if len(r.Changes) == 0 || !a.CanAsk() {
		return nil
	}
	return a.Confirm("Make " + cli.Plural(len(r.Changes), "change") + " to the policy?")
}
