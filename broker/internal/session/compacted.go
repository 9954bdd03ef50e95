package session

import (
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/quota"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// checkCompacted refuses records that a compacted topic cannot have.
func checkCompacted(t *topicstate.Topic, info batch.Info) *apierror.Error {
	switch {
	case t.Spec.Compact && info.Keys < info.Count:
		return apierror.Invalid("%s; %d of %d in this batch have none", needsKeyText(t), info.Count-info.Keys, info.Count)
	case t.Spec.Compact && info.MinTTLMs > 0:
		return apierror.Invalid("%s", noTTLText(t))
	}
	return nil
}

func needsKeyText(t *topicstate.Topic) string {
	return "topic " + string(t.Name) + " is compacted, so every record needs a key"
}

func noTTLText(t *topicstate.Topic) string {
	return "topic " + string(t.Name) + " is compacted, so its records can have no time to live; delete a key with a " +
		"tombstone, or set the topic's max_age"
}

// backlogLimit returns the publish rate to which a topic is limited while its compaction or tiering is behind, and the
// meter that enforces it. The rate is 0 if there is no limit. It is also 0 for a caller that may not publish to the
// topic, because a delay would reveal that the topic exists.
func (c *Caller) backlogLimit(name topic.Name) (uint64, *quota.Meter) {
	rate := c.Node.Store.Scheduler().PublishLimit(string(name))
	if rate == 0 {
		return 0, nil
	}

	view := c.Node.Replica.View()
	t, ok := view.Topic(name)
	if imp := view.Import(name); imp != nil {
		t, ok = view.TopicByIncarnation(imp.ID), true
	}

	switch {
	case !ok || !c.Node.Authority.Policy().For(string(c.Peer.Principal)).Decide(policy.Publish, name).Allow:
	case t.Spec.Compact:
		return rate, &c.Account.compacted
	case t.Spec.Tiered:
		return rate, &c.Account.tiered
	}
	return 0, nil
}

// PaceBacklog slows a publisher down while the compaction or tiering of its topic is behind. It waits as PacePublish
// does. An error means that the session has ended.
func (c *Caller) PaceBacklog(name topic.Name, bytes int) error {
	rate, meter := c.backlogLimit(name)
	if rate == 0 {
		return nil
	}

	limit := "compaction_backlog"
	if meter == &c.Account.tiered {
		limit = "tier_backlog"
	}

	rateNow := func() uint64 { rate, _ := c.backlogLimit(name); return rate }
	return c.awaitTurn(meter, meter.Take(rate, int64(bytes)), rateNow, limit)
}
