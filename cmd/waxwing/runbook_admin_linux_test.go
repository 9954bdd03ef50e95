package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/client"
)

// stolenAdmin has a thief who enrols two generations of certificates, keeps a token, and changes the policy.
func stolenAdmin(s *runbookSite) {
	as := func(dir string) string {
		return fmt.Sprintf(" --cert %s/tls.crt --key %[1]s/tls.key 2>/dev/null", dir)
	}
	enrolBy := func(parent, name string) client.Options {
		s.step(fmt.Sprintf(`waxwing cert enroll --dir %s --token "$(waxwing token create --identity %[1]s%s)"`, name,
			as(parent)))
		return s.options(name)
	}
	alice := s.enrol("alice")
	honest := enrolBy("alice", "honest")
	s.step("waxwing policy show > policy.yaml 2>/dev/null")
	s.awaitTraffic()
	theft := time.Now().Format(time.RFC3339Nano)
	backdoor := enrolBy("alice", "backdoor")
	deeper := enrolBy("backdoor", "deeper")
	token := strings.TrimSpace(s.step("waxwing token create --identity later" + as("deeper")))
	s.step("(cat policy.yaml; echo '# by the thief') > evil.yaml; waxwing policy apply -f evil.yaml" + as("alice"))

	var changes string
	th := &thief{runbookSite: s, held: []client.Options{alice, backdoor, deeper}, tokens: []string{token}}
	th.act()
	s.follow(func(line string) string {
		th.act()
		line = strings.ReplaceAll(line, "TIME", theft)
		if strings.HasSuffix(line, "--dry-run") {
			if out := s.step(line); !strings.Contains(out, "client/deeper") || !strings.Contains(out, "/broker/") ||
				strings.Contains(out, "honest") {
				s.t.Errorf("the list of descendants: %s", out)
			}
			s.wantAccepted(deeper)
		}
		if !strings.Contains(line, "DATA") {
			return line
		}
		var each []string
		for _, id := range s.nodes.IDs {
			each = append(each, strings.ReplaceAll(line, "DATA", s.nodes.File(id)))
		}
		if strings.HasPrefix(line, "grep") { // it finds nothing on a node that the thief has not used
			line = "(" + strings.Join(each, "; ") + ") | grep ."
			changes = s.step(line)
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
	if strings.Contains(s.step("waxwing policy show"), "by the thief") {
		s.t.Error("the thief's policy is in force")
	}
	s.page = "docs/runbooks/change-root.md" // step 4, because the list had a node
	s.follow(func(line string) string {
		th.act()
		if strings.HasPrefix(line, "waxwing pki status") {
			s.check(client.Renew(s.t.Context(), honest))
		}
		return line
	})
	s.wantOnlyNewRoot()
	th.wantShutOut()
}
