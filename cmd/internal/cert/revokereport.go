package cert

import (
	"fmt"
	"strings"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
)

// describeTarget names what an entry revokes.
func describeTarget(entry *admin.Revocation) string {
	switch {
	case entry.SPKI != "":
		return "the key " + entry.SPKI
	case entry.Serial != "":
		return "the serial " + entry.Serial + " of " + entry.Issuer
	}
	return "the identity " + entry.Identity
}

// describeMatches says what the cluster knows of a revocation's target. It returns "" if it knows nothing.
func describeMatches(r *admin.Revoked) string {
	descendants := countDescendants(r)
	var matches []string
	if r.Seen {
		matches = append(matches, "a client or node that has connected")
	}
	if r.Named {
		matches = append(matches, "a binding, member, token or scheduled record")
	}
	if r.Issued > 0 {
		matches = append(matches, fmt.Sprintf("%s of %s in 'waxwing cert ls'", cli.Plural(int(r.Issued), "certificate"),
			r.Identity))
	}
	if descendants > 0 {
		matches = append(matches, "the creator of "+cli.Plural(descendants, "descendant"))
	}

	return strings.Join(matches, ", and ")
}

func countDescendants(r *admin.Revoked) int {
	return len(r.Certificates) + len(r.Tokens) + int(r.Omitted)
}
