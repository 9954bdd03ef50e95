package cli

import "github.com/waxwing-mq/waxwing/client"

// WarnUnattached warns of each queue that may delete records before a group has had them.
func (a *App) WarnUnattached(g *client.GroupInfo) {
	for _, queue := range g.Unattached {
		a.Warnf("warning: group %s is not attached to the queue %s, which may delete records before the group gets them; "+
			"to attach it, start a worker that has the permission consume or manage on the queue; if that is not enough, "+
			"use that permission to name all the group's topics again with 'waxwing group alter --topic'", g.Name, queue)
	}
}
