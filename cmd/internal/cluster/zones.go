package cluster

import (
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/client/admin"
)

// hasZones reports whether any node has named its zone.
func hasZones(members []admin.MemberInfo) bool {
	return slices.ContainsFunc(members, func(m admin.MemberInfo) bool { return m.Zone != "" })
}

// zoneWarnings says where the zones of the voters fall short. Voters that are all in one zone get no warning, because
// nobody expects them to outlive it.
func zoneWarnings(members []admin.MemberInfo) (warnings []string) {
	voters := slices.DeleteFunc(slices.Clone(members), func(m admin.MemberInfo) bool { return !m.Voter })
	if !hasZones(voters) {
		return nil
	}

	var zones []string
	counts := map[string]int{}
	for _, m := range voters {
		switch {
		case m.Error != "": // Its zone is not known.
		case m.Zone == "":
			warnings = append(warnings,
				"node "+m.ID+" has no zone, although other voters have; set its node.zone, which needs release 0.3.0")
		default:
			counts[m.Zone]++
			if counts[m.Zone] == 1 {
				zones = append(zones, m.Zone)
			}
		}
	}

	for _, zone := range zones {
		// Exactly half is too many as well, because the other half is no majority.
		if len(zones) > 1 && 2*counts[zone] >= len(voters) {
			warnings = append(warnings, fmt.Sprintf("zone %s has %d of %d voters, so there is no majority without it; "+
				"spread the voters over three zones", zone, counts[zone], len(voters)))
		}
	}
	return warnings
}
