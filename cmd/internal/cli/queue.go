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
		a.Warnf("warning: group %s is not attached to the queue %s, which may delete records before the group gets them; "+
			"to attach it, start a worker that has the permission consume or manage on the queue; if that is not enough, "+
			"use that permission to name all the group's topics again with 'waxwing group alter --topic'", g.Name, queue)
	}
}

// JobsAtStake returns a sentence for each loss that a change of a group's topics or dead-letter topic may cause. A nil
// change stands for its removal. It passes over what the caller may not see, because the change may still be allowed.
func JobsAtStake(ctx context.Context, c *client.Client, group string,
	change func(*client.GroupSpec)) ([]string, error) {
	info, err := c.Groups().Get(ctx, group)
	if err != nil {
		return nil, UnlessInvisible(err)
	}

	var next client.GroupSpec
	if change != nil {
		next = info.GroupSpec
		change(&next)
	}

	leaves := info.DeadLetter != "" && info.DeadLetter != next.DeadLetter
	unfinished := map[string]uint64{}
	for _, p := range info.Positions {
		if next.Matches(topic.Name(p.Topic)) {
			continue
		}

		leaves = true
		if p.Pending > 0 && !slices.Contains(info.Unattached, p.Topic) {
			unfinished[p.Topic] += p.Pending
		}
	}

	var lines []string
	for _, name := range slices.Sorted(maps.Keys(unfinished)) {
		t, err := c.Topics().Get(ctx, name)
		if UnlessInvisible(err) != nil {
			return nil, err
		}
		if t.Queue {
			lines = append(lines, fmt.Sprintf("The queue %s will keep nothing for group %s: it may delete %s.",
				name, group, Plural(int(unfinished[name]), "unfinished job")))
		}
	}

	if leaves && info.Lag != nil && info.Lag.Dead > 0 {
		lines = append(lines, fmt.Sprintf("Group %s has %s. It cannot replay those of a topic that it no longer uses, "+
			"and a queue then deletes their originals. Replay them first.", group, Plural(int(info.Lag.Dead), "dead record")))
	}
	return lines, nil
}

// UnlessInvisible returns err, or nil if it says only that the caller cannot see something.
func UnlessInvisible(err error) error {
	if errors.Is(err, client.ErrDenied) || errors.Is(err, client.ErrNotFound) {
		return nil
	}
	return err
}
