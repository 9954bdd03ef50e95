package integration

import (
	"errors"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/format"
)

func groupOf(patterns ...string) client.GroupSpec { return client.GroupSpec{Topics: patterns} }

func TestGroupNeedsAPermissionOnItsQueues(t *testing.T) {
	withQueue(t, format.Latest, func(q queueTest) {
		ctx := q.Context()
		q.denied(q.as("stranger").Groups().Create(ctx, "g.early", groupOf("secret"), client.Earliest()))
		q.publish(5)

		for who, mayKnow := range map[string]bool{"stranger": false, "monitor": true} {
			groups := q.as(who).Groups()
			q.must(groups.Create(ctx, "g."+who, groupOf("g.>"), client.Earliest()))

			for _, pattern := range []string{"secret", "*", ">"} {
				_, created := groups.Create(ctx, "g.new", groupOf(pattern), client.Earliest())
				_, altered := groups.Alter(ctx, "g."+who, groupOf("g.>", pattern))

				for _, err := range []error{created, altered} {
					if !errors.Is(err, client.ErrDenied) || !strings.Contains(err.Error(), "consume or manage") ||
						strings.Contains(err.Error(), "secret") != mayKnow {
						q.Errorf("%s names %s: got %v, want a denial that names only a visible queue", who, pattern, err)
					}
				}
			}
		}

		// Neither a plain topic nor a pattern that the group has already needs the permission.
		stranger := q.as("stranger").Groups()
		q.must(q.as("admin").Topics().Create(ctx, "plain", client.TopicSpec{}))
		q.must(stranger.Create(ctx, "g.plain", groupOf("plain"), client.Earliest()))
		q.must(q.as("worker").Groups().Create(ctx, "g.workers", groupOf("*"), client.Earliest()))
		q.must(stranger.Create(ctx, "g.workers", groupOf("*"), client.Earliest()))
		q.must(stranger.Alter(ctx, "g.workers", groupOf("*", "g.>")))
		q.wantAttached("g.workers")
	})
}

func TestWildcardPassesOverTheQueuesOfOthers(t *testing.T) {
	withQueue(t, format.Latest, func(q queueTest) {
		ctx := q.Context()
		stranger := q.as("stranger")
		q.publish(1)
		q.must(stranger.Topics().Create(ctx, "g.jobs", client.TopicSpec{Queue: true}))

		q.must(stranger.Groups().Create(ctx, "g.own", groupOf(">"), client.Earliest()))
		own, err := stranger.Topics().Get(ctx, "g.jobs")
		if err != nil || len(own.Attached) != 1 {
			q.Errorf("the caller's own queue has the groups %+v, want g.own; %v", own.Attached, err)
		}
		q.wantAttached()

		// This group's owner would get some jobs of the hidden queue, and miss others.
		q.must(q.as("worker").Groups().Create(ctx, "g.workers", groupOf("g.>"), client.Earliest()))
		q.denied(stranger.Groups().Alter(ctx, "g.workers", groupOf(">")))
	})
}
