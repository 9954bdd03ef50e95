package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/internal/probe"
	"github.com/waxwing-mq/waxwing/internal/setting"
	"github.com/waxwing-mq/waxwing/protocol"
)

type config = kmsg.DescribeConfigsResponseResourceConfig

// resourceEntries is what the settings of one resource cost.
const resourceEntries = 8

func describeConfigs(_ context.Context, r *api.Request, q *kmsg.DescribeConfigsRequest,
	a *kmsg.DescribeConfigsResponse) {
	if r.ReserveEntries(resourceEntries*len(q.Resources)) != nil {
		return
	}
	l := &lookup{caller: r.Caller()}
	for _, asked := range q.Resources {
		list, err := configsOf(l, &asked)
		if len(asked.ConfigNames) > 0 {
			list = slices.DeleteFunc(list, func(c config) bool { return !slices.Contains(asked.ConfigNames, c.Name) })
		}
		described := kmsg.DescribeConfigsResponseResource{ResourceType: asked.ResourceType,
			ResourceName: asked.ResourceName, Configs: list}
		described.ErrorCode, described.ErrorMessage = outcome(err)
		a.Resources = append(a.Resources, described)
	}
}

func configsOf(l *lookup, asked *kmsg.DescribeConfigsRequestResource) ([]config, error) {
	switch asked.ResourceType {
	case kmsg.ConfigResourceTypeTopic:
		t, err := l.named(asked.ResourceName)
		if err != nil {
			return nil, err
		}
		return topicConfigs(l.caller, t.Spec), nil
	case kmsg.ConfigResourceTypeBroker:
		return brokerConfigs(l.caller, asked.ConfigNames), nil
	}
	return nil, api.Errorf(api.InvalidRequest, "only topics and brokers have settings")
}

func topicConfigs(c *session.Access, spec protocol.TopicSpec) []config {
	list := []config{
		newConfig(cleanupPolicy, kmsg.ConfigTypeList, cleanupPolicyOf(spec), spec.Compact),
		readOnly("max.message.bytes", kmsg.ConfigTypeInt, c.Limits.BatchBytes),
		readOnly("message.timestamp.type", kmsg.ConfigTypeString, "CreateTime"),
		readOnly("min.insync.replicas", kmsg.ConfigTypeInt, nodeCount(c)/2+1),
	}
	for v := range setting.Topic.Values(&spec) {
		if v.Kafka != "" && v.Kafka != cleanupPolicy {
			n, unset := numberOf(v)
			list = append(list, newConfig(v.Kafka, kmsg.ConfigTypeLong, n, n != unset))
		}
	}
	return list
}

// brokerConfigs has what tools look for, and nothing that a native client does not learn when it connects.
func brokerConfigs(c *session.Access, names []string) []config {
	list := []config{
		readOnly("default.replication.factor", kmsg.ConfigTypeInt, nodeCount(c)),
		readOnly("delete.topic.enable", kmsg.ConfigTypeBoolean, true),
		readOnly("message.max.bytes", kmsg.ConfigTypeInt, c.Limits.BatchBytes),
		readOnly("num.partitions", kmsg.ConfigTypeInt, 1),
	}
	if slices.Contains(names, probe.RefusalsConfig) {
		lines := c.RecentRefusals()
		list = append(list, readOnly(probe.RefusalsConfig, kmsg.ConfigTypeString, strings.Join(lines, "\n")))
	}
	return list
}

func newConfig(name string, kind kmsg.ConfigType, value any, set bool) config {
	c := config{Name: name, ConfigType: kind, Value: new(fmt.Sprint(value)), IsDefault: !set,
		Source: kmsg.ConfigSourceDefaultConfig}
	if set {
		c.Source = kmsg.ConfigSourceDynamicTopicConfig
	}
	return c
}

func readOnly(name string, kind kmsg.ConfigType, value any) config {
	c := newConfig(name, kind, value, false)
	c.ReadOnly = true
	return c
}
