package cli

import (
	"context"

	"github.com/waxwing-mq/waxwing/client"
)

// WarnUnmatchedRanks warns about each priority of a group that matches no existing topic, which is usually a typo. It
// is no error, because the topic may be created later. Priorities whose topics the caller may not list are not checked.
func (a *App) WarnUnmatchedRanks(ctx context.Context, c *client.Client, g *client.GroupInfo) {
	for _, pattern := range g.Ranks {
		if matchesNoTopic(ctx, c, pattern) {
			a.Warnf("warning: the priority %s of group %s matches no existing topic that you may see; check its "+
				"spelling, or create the topic", pattern, g.Name)
		}
	}
}

// matchesNoTopic is false if the topics cannot be listed: a failed check must not fail a change that has been made.
func matchesNoTopic(ctx context.Context, c *client.Client, pattern string) bool {
	topics, err := client.Collect(c.Topics().List(ctx, pattern))
	return err == nil && len(topics) == 0
}
