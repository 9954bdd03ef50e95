package integration

import (
	"testing"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/internal/format"
)

// A node of an earlier release would deny everything, because it could not compile the policy.
func TestNewSpellingsInAPolicyWaitForTheUpgrade(t *testing.T) {
	const roles = "bindings: [{identity: 'spiffe://test.example/client/admin', allow: [{verbs: [admin]}]}]\n"

	for _, version := range []format.ClusterVersion{3, 4} {
		withQueue(t, version, func(q queueTest) {
			policies := admin.New(q.as("admin")).Policy()
			for section, isNew := range map[string]bool{
				"quotas: [{topics: [a], storage: 1536 MiB}]":                   false,
				"auto_create: [{topics: [a], max_age: 1d12h, max_bytes: 1kB}]": false,
				"quotas: [{topics: [a], storage: 1.5Gi}]":                      true,
				"quotas: [{identity: 'cn:a', read: 10m/s}]":                    true,
				"auto_create: [{topics: [a], max_age: 2w}]":                    true,
				"auto_create: [{topics: [a], max_bytes: 1gb}]":                 true,
				"require: {max_age: 1.5d}":                                     true,
			} {
				current, err := policies.Get(q.Context())
				q.must(nil, err)

				change := admin.PolicyChange{Expect: current.Version, Document: []byte(roles + section)}
				_, err = policies.Apply(q.Context(), change)
				if isNew && version == 3 {
					wantText(t, err, "waxwing cluster finalize-upgrade 4")
				} else if err != nil {
					t.Errorf("%s at version %d: %v", section, version, err)
				}
			}
		})
	}
}
