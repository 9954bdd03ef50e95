package group

import (
	"strings"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/protocol"
)

// troubleCell returns the troubles of a group for a table.
func troubleCell(info *client.GroupInfo) any {
	var kinds []string
	for _, trouble := range info.Troubles {
		kinds = append(kinds, string(trouble.Kind))
	}
	return cli.OrDash(strings.Join(kinds, ", "))
}

// showTroubles explains all troubles of a group.
func showTroubles(a *cli.App, info *client.GroupInfo) {
	for _, trouble := range info.Troubles {
		showTrouble(a, info.Name, trouble)
	}
}

// showWorstTroubles explains each kind of trouble once, with the group in which it affects the most jobs. A list can
// have thousands of groups.
func showWorstTroubles(a *cli.App, groups []client.GroupInfo) {
	for _, kind := range protocol.TroubleKinds() {
		var name string
		var worst client.GroupTrouble
		for _, g := range groups {
			for _, trouble := range g.Troubles {
				if trouble.Kind == kind && (name == "" || trouble.Jobs > worst.Jobs) {
					name, worst = g.Name, trouble
				}
			}
		}

		if name != "" {
			showTrouble(a, name, worst)
		}
	}
}

func showTrouble(a *cli.App, group string, trouble client.GroupTrouble) {
	a.Infof("%s: %s. %s", cli.Printable(group), cli.Printable(string(trouble.Kind)), cli.Printable(trouble.Text))
	a.Infof("  %s", cli.Printable(trouble.Next))
}
