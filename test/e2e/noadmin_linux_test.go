package e2e

import (
	"fmt"
	"testing"
)

func TestNoAdminPage(t *testing.T) {
	s := startForRunbook(t, 3)
	s.admin.sh(`waxwing pub orders kept
		waxwing token create --identity thief
		waxwing revoke add --identity spiffe://example.org/client/thief
		cp cluster/admin/policy.yaml new-policy.yaml
		echo 'bindings: [{identity: spiffe://example.org/client/admin, allow: [{verbs: [observe]}]}]' >no-admin.yaml
		waxwing policy apply -f no-admin.yaml --force`)
	_, err := s.admin.try("waxwing policy apply -f new-policy.yaml")
	s.find("exit status", fmt.Sprint(err))

	s.follow("docs/runbooks/no-admin.md", "")
	s.find("client/thief", s.admin.await("waxwing revoke ls"))
	s.find("kept", s.admin.await("waxwing sub orders --from earliest --stop-at-end"))
}
