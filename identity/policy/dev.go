package policy

import "strings"

// devDocument allows everything to every client of a trust domain.
const devDocument = `# The policy of "waxwing dev": every client of this trust domain may do everything.
# For production, write a policy as described in docs/guides/policy.md, and check it with "waxwing policy check".
roles:
  everything:
    allow:
      - verbs: [publish, subscribe, consume, manage, describe, import]
        topics: [">"]
        groups: [">"]
      - verbs: [transact]
        transactional_ids: [">"]
      - verbs: [observe, admin, backup]
      - verbs: [issue]
        identities: ["spiffe://TRUST-DOMAIN/>", "spiffe://TRUST-DOMAIN/broker/*"]
bindings:
  - identity: "spiffe://TRUST-DOMAIN/>"
    roles: [everything]
auto_create:
  - topics: ">"
`

// Dev returns the policy document of a developer's broker, which allows everything.
func Dev(trustDomain string) []byte {
	return []byte(strings.ReplaceAll(devDocument, "TRUST-DOMAIN", trustDomain))
}
