package cli

import "github.com/waxwing-mq/waxwing/client"

// WarnUnattached warns of each queue that may delete records before a group has had them.
func (a *App) WarnUnattached(g *client.GroupInfo) {
	for _, queue := range g.Unattached {
		a.Warnf("warning: group %s is not attached to the queue %s, which keeps no records for it until an identity "+
			"with consume or manage on that queue joins or alters the group; if somebody without that right has chosen the "+
			"topic, name it again with 'group alter --topic'", g.Name, queue)
	}
}
