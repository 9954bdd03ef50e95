package cli

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// WarnUnattached warns of each queue that may delete records before a group has had them.
func (a *App) WarnUnattached(g *client.GroupInfo) {
	for _, queue := range g.Unattached {
		a.Warnf("warning: group %s is not attached to the queue %s, which keeps no records for it until an identity "+
			"with consume or manage on that queue joins or alters the group; if somebody without that right has chosen the "+
			"topic, name it again with 'group alter --topic'", g.Name, queue)
	}
}

// JobsAtStake returns a sentence for each queue that may delete jobs if a group keeps only these topics. It passes over
// what the caller may not see, because the change itself may still be allowed.
func JobsAtStake(ctx context.Context, c *client.Client, group string, topics []string) (lines []string, err error) {
	info, err := c.Groups().Get(ctx, group)
	if err != nil {
		return nil, unlessInvisible(err)
	}

	next := client.GroupSpec{Topics: topics}
	unfinished := map[string]uint64{}
	for _, p := range info.Positions {
		if !next.Matches(topic.Name(p.Topic)) && !slices.Contains(info.Unattached, p.Topic) {
			unfinished[p.Topic] += p.Pending
		}
	}

	hasDeadJobs := info.Lag != nil && info.Lag.Dead > 0
	for _, name := range slices.Sorted(maps.Keys(unfinished)) {
		if unfinished[name] == 0 && !hasDeadJobs {
			continue
		}

		t, err := c.Topics().Get(ctx, name)
		if unlessInvisible(err) != nil {
			return nil, err
		}
		if t.Queue {
			const text = "The queue %s will keep nothing for group %s: it may delete %s, and any dead ones."
			lines = append(lines, fmt.Sprintf(text, name, group, Plural(int(unfinished[name]), "unfinished job")))
		}
	}
	return lines, nil
}

func unlessInvisible(err error) error {
	if errors.Is(err, client.ErrDenied) || errors.Is(err, client.ErrNotFound) {
		return nil
	}
	return err
}
