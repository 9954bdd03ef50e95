package admin

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/mux"
	"github.com/waxwing-mq/waxwing/protocol"
)

func alterConfigs(ctx context.Context, r *api.Request, q *kmsg.IncrementalAlterConfigsRequest,
	a *kmsg.IncrementalAlterConfigsResponse) {
	l, named := &lookup{caller: r.Caller()}, map[string]int{}
	for _, asked := range q.Resources {
		named[asked.ResourceName]++
	}
	for _, asked := range q.Resources {
		c, err := changeOf(l, &asked)
		if err == nil && named[asked.ResourceName] > 1 {
			err = api.Errorf(api.InvalidRequest, "the request names the topic more than once")
		}
		if err == nil && !q.ValidateOnly && len(c.given) > 0 {
			_, err = mux.Call[*protocol.Topic](ctx, r.Session, c.request(asked.ResourceName))
		}
		done := kmsg.IncrementalAlterConfigsResponseResource{ResourceType: asked.ResourceType,
			ResourceName: asked.ResourceName}
		done.ErrorCode, done.ErrorMessage = outcome(err)
		a.Resources = append(a.Resources, done)
	}
}

func changeOf(l *lookup, asked *kmsg.IncrementalAlterConfigsRequestResource) (*change, error) {
	if asked.ResourceType != kmsg.ConfigResourceTypeTopic {
		return nil, api.Errorf(api.InvalidRequest, "only topics can be changed; brokers have a configuration file")
	}
	t, err := l.managed(asked.ResourceName)
	if err != nil {
		return nil, err
	}
	spec := t.Spec
	c := &change{spec: spec, compactOnly: spec.Compact && !trimmed(spec)}
	for _, config := range asked.Configs {
		switch config.Op {
		case kmsg.IncrementalAlterConfigOpSet:
			err = c.set(config.Name, config.Value)
		case kmsg.IncrementalAlterConfigOpDelete:
			err = c.set(config.Name, nil)
		default:
			err = api.Errorf(api.InvalidConfig, "append and subtract are not supported; set the whole value")
		}
		if err != nil {
			return nil, err
		}
	}
	if err := c.keepUncompacted(spec); err != nil {
		return nil, err
	}
	return c, c.complete()
}

// keepUncompacted ignores "compact" if it only repeats how the topic was described, because consoles write back what
// they have read. A request that also changes a setting of compaction means it.
func (c *change) keepUncompacted(before protocol.TopicSpec) error {
	if before.Compact || trimmed(before) || !c.compactOnly || c.spec.MinAge > 0 || c.spec.TombstoneAge > 0 {
		return nil
	}
	if trimmed(c.spec) {
		return api.Errorf(api.InvalidConfig,
			"this topic keeps all records; for retention, also set %s to delete or to compact,delete", cleanupPolicy)
	}
	c.spec.Compact, c.compactOnly, c.given = false, false, nil
	return nil
}
