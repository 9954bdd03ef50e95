package cli

import (
	"strings"

	"github.com/waxwing-mq/waxwing/client/admin"
)

// VotersWithoutPort returns the voters that lack a listener, such as listen.kafka, if another voter has it. It leaves
// out those that report no settings. The numbers of the ports may differ, as they must on one machine.
func VotersWithoutPort(members []admin.MemberInfo, key string) (ids []string) {
	isOpen := false
	for _, m := range members {
		for _, line := range m.Settings {
			address, found := strings.CutPrefix(line, key+": ")
			switch {
			case !found || !m.Voter:
			case address == `""`:
				ids = append(ids, m.ID)
			default:
				isOpen = true
			}
		}
	}

	if !isOpen {
		return nil
	}
	return ids
}
