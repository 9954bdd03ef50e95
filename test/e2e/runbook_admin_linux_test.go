package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
)

// stolenAdmin has a thief who enrols two generations of certificates, keeps a token, and changes the policy.
func stolenAdmin(s *runbookSite) {
	as := func(dir string) string {
		return fmt.Sprintf(" --cert %s/tls.crt --key %[1]s/tls.key", dir)
	}
	enrolBy := func(parent, name string) client.Options {
		s.admin.sh(fmt.Sprintf(`waxwing cert enroll --dir %s --token "$(waxwing token create --identity %[1]s%s)"`, name,
			as(parent)))
		return s.options(name)
	}
	alice := s.enrol("alice")
	honest := enrolBy("alice", "honest")
	s.awaitTraffic()
	theft := time.Now().Format(time.RFC3339Nano)
	backdoor := enrolBy("alice", "backdoor")
	deeper := enrolBy("backdoor", "deeper")
	token := strings.TrimSpace(s.admin.sh("waxwing token create --identity later" + as("deeper")))
	s.admin.sh("(cat cluster/admin/policy.yaml; echo '# by the thief') >evil.yaml")
	s.admin.sh("waxwing policy apply -f evil.yaml" + as("alice"))

	var changes string
	th := &thief{runbookSite: s, held: []client.Options{alice, backdoor, deeper}, tokens: []string{token}}
	th.act()
	steps := slices.Concat(sectionOf(s.t, s.page, "Step 1, revoke the identity"),
		sectionOf(s.t, s.page, "Step 2, restore the policy"), sectionOf(s.t, s.page, "Step 3, audit the changes"))
	s.underLoad(steps, func(line string) string {
		th.act()
		line = strings.ReplaceAll(line, "TIME", theft)
		if strings.HasSuffix(line, "--dry-run") {
			if out := s.operate(line); !strings.Contains(out, "client/deeper") || !strings.Contains(out, "/broker/") ||
				strings.Contains(out, "honest") {
				s.t.Errorf("the list of descendants: %s", out)
			}
			s.wantAccepted(deeper)
		}
		if !strings.HasPrefix(line, "ssh ") {
			return line
		}
		var each []string
		for _, host := range s.hosts {
			each = append(each, strings.ReplaceAll(line, "n1.example.org", host.name))
		}
		if strings.Contains(line, "grep") { // it finds nothing on a node that the thief has not used
			line = "(set +e; " + strings.Join(each, "; ") + ") | grep ."
			changes = s.admin.sh(line)
			return line
		}
		return strings.Join(each, " && ")
	})
	for _, request := range []string{"TOKEN_CREATE", "POLICY_APPLY", "enroll", "REVOKE"} {
		if !strings.Contains(changes, `"request":"`+request+`"`) {
			s.t.Errorf("the log of changes has no %s: %s", request, changes)
		}
	}
	s.wantAccepted(honest)
	if strings.Contains(s.admin.sh("waxwing policy show"), "by the thief") {
		s.t.Error("the thief's policy is in force")
	}

	// This is step 4, because the list had a node.
	s.underLoad(sectionOf(s.t, "docs/runbooks/change-root.md", ""), func(line string) string {
		th.act()
		if strings.HasPrefix(line, "waxwing pki status") {
			s.check(client.Renew(s.t.Context(), honest))
		}
		return line
	})
	s.wantOnlyNewRoot()
	th.wantShutOut()
}

// TestAdminGetsBackIn follows the last sections of the runbook for a stolen admin. First a thief locks the admin out.
// Then the admin's own key is stolen.
func TestAdminGetsBackIn(t *testing.T) {
	const page = "docs/runbooks/compromised-admin.md"
	const asAlice = " --cert alice/tls.crt --key alice/tls.key"
	s := startForRunbook(t, 3)
	awaitRevoked := func(flags string) { s.admin.await("waxwing whoami" + flags + " 2>&1 | grep revoked") }

	s.enrol("alice")
	theft := time.Now().Format(time.RFC3339Nano)
	s.admin.sh(`sed 's,client/\*$,client/alice,' cluster/admin/policy.yaml >evil.yaml`)
	s.admin.sh("waxwing policy apply -f evil.yaml" + asAlice)
	s.admin.sh("waxwing revoke add --identity spiffe://example.org/client/admin --keep-descendants" + asAlice)
	awaitRevoked("")

	s.follow(page, "Recover from a lockout", "TIME", theft)
	awaitRevoked(asAlice)
	s.admin.sh("waxwing pub orders first")

	theft = time.Now().Format(time.RFC3339Nano)
	s.admin.sh("cp -r cluster/admin loot")
	s.enrol("backdoor")

	s.follow(page, "Replace the only admin certificate", "TIME", theft)
	awaitRevoked(" --cert loot/admin.crt --key loot/admin.key")
	awaitRevoked(" --cert backdoor/tls.crt --key backdoor/tls.key")
	s.admin.sh("waxwing pub orders second")
}
