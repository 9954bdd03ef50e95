package admin

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/mux"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
)

type (
	resource = kmsg.IncrementalAlterConfigsRequestResource
	edit     = kmsg.IncrementalAlterConfigsRequestResourceConfig
)

func alterConfigs(ctx context.Context, r *api.Request, q *kmsg.IncrementalAlterConfigsRequest,
	a *kmsg.IncrementalAlterConfigsResponse) {
	for i, err := range alterAll(ctx, r, q.Resources, q.ValidateOnly, configTable.read) {
		done := kmsg.IncrementalAlterConfigsResponseResource{ResourceType: q.Resources[i].ResourceType,
			ResourceName: q.Resources[i].ResourceName}
		done.ErrorCode, done.ErrorMessage = outcome(err)
		a.Resources = append(a.Resources, done)
	}
}

// replaceConfigs answers AlterConfigs, in which the configs that are not named get their defaults.
func replaceConfigs(ctx context.Context, r *api.Request, q *kmsg.AlterConfigsRequest, a *kmsg.AlterConfigsResponse) {
	list := make([]resource, len(q.Resources))
	for i, asked := range q.Resources {
		list[i] = resource{ResourceType: asked.ResourceType, ResourceName: asked.ResourceName}
		for _, c := range asked.Configs {
			list[i].Configs = append(list[i].Configs, edit{Name: c.Name, Value: c.Value})
		}
	}

	none := func(configTable, protocol.TopicSpec) configs { return configs{} }
	for i, err := range alterAll(ctx, r, list, q.ValidateOnly, none) {
		done := kmsg.AlterConfigsResponseResource{ResourceType: list[i].ResourceType, ResourceName: list[i].ResourceName}
		done.ErrorCode, done.ErrorMessage = outcome(err)
		a.Resources = append(a.Resources, done)
	}
}

var (
	errNotTopic       = api.Errorf(api.InvalidRequest, "only topics can be changed; brokers have a configuration file")
	errRepeatedConfig = api.Errorf(api.InvalidRequest, "the request names a config more than once")
	errGroupConfig    = api.Errorf(api.InvalidRequest,
		"groups have no configs; the broker's setting kafka.consumer_session_timeout applies to all of them")
)

// alterAll changes the configs of topics, and returns one result for each resource. baseConfigs returns the configs to
// which the edits are applied: the topic's current ones, or none if the request replaces them all. With validateOnly,
// the changes are only checked.
func alterAll(ctx context.Context, r *api.Request, list []resource, validateOnly bool,
	baseConfigs func(configTable, protocol.TopicSpec) configs) (errs []error) {
	l, table := &lookup{caller: r.Caller()}, newConfigTable(r.Caller())
	repeated := repeats(list, func(r *resource) string { return r.ResourceName })
	alter := func(asked *resource) error {
		if asked.ResourceType == kmsg.ConfigResourceTypeGroupConfig {
			return errGroupConfig
		}
		if asked.ResourceType != kmsg.ConfigResourceTypeTopic {
			return errNotTopic
		}

		t, err := l.namedLatest(asked.ResourceName)
		err = cmp.Or(repeated(asked), err)
		if err != nil {
			return err
		}

		set := baseConfigs(table, t.Spec)
		again := repeats(asked.Configs, func(e *edit) string { return e.Name })
		for _, e := range asked.Configs {
			if again(&e) != nil {
				return errRepeatedConfig
			}
			if err := table.edit(set, &e); err != nil {
				return err
			}
		}

		spec, err := table.write(t.Spec, set)
		if err != nil || spec == t.Spec {
			return err
		}

		// The change is a native request, so it gets the same checks and the same line in the audit log.
		if !validateOnly {
			_, err = mux.Call[*protocol.Topic](ctx, r.Session, alteration(asked.ResourceName, t.Spec, spec))
		} else if fail := l.caller.CheckSettings(t.Name, spec); fail != nil {
			err = fail
		} else if refusal := setting.CheckProtection(t.Name, &t.Spec, &spec); refusal != nil {
			err = api.Errorf(api.PolicyViolation, "%v", refusal)
		}
		return invalidConfig(err)
	}

	for i := range list {
		errs = append(errs, alter(&list[i]))
	}
	return errs
}

// edit applies one operation of IncrementalAlterConfigs to set.
func (t configTable) edit(set configs, e *edit) error {
	switch c := t.find(e.Name); {
	case e.Op == kmsg.IncrementalAlterConfigOpDelete:
		delete(set, e.Name)
		return nil
	case e.Op < 0 || e.Op > kmsg.IncrementalAlterConfigOpSubtract || e.Value == nil:
		return api.Errorf(api.InvalidRequest, "the change of %.100q has an unknown operation, or no value", e.Name)
	case e.Op == kmsg.IncrementalAlterConfigOpSet || c == nil: // t.set refuses an unknown name.
		return t.set(set, e.Name, e.Value)
	case c.kind != kmsg.ConfigTypeList:
		return api.Errorf(api.InvalidConfig, "%s is not a list; set the whole value", c.name)
	default: // Append to a list, or subtract from it.
		value, isSet := set[c.name]
		if !isSet {
			value = c.initial
		}

		list := strings.Fields(strings.ReplaceAll(value, ",", " "))
		for item := range strings.SplitSeq(strings.ReplaceAll(*e.Value, " ", ""), ",") {
			if e.Op == kmsg.IncrementalAlterConfigOpSubtract {
				list = slices.DeleteFunc(list, func(s string) bool { return s == item })
			} else if !slices.Contains(list, item) && len(list) <= len(c.choices) { // a longer one is invalid anyway
				list = append(list, item)
			}
		}
		return t.set(set, c.name, new(strings.Join(list, ",")))
	}
}

// alteration returns the native request that changes a topic from before to after. It names only the settings that
// differ, because somebody else may have changed the others meanwhile.
func alteration(name string, before, after protocol.TopicSpec) *protocol.TopicAlter {
	m := &protocol.TopicAlter{Name: name, Spec: after}
	for v := range setting.Topic.Values(&m.Spec) {
		if old, _ := setting.Topic.Find(&before, v.Name); old.String() == v.String() {
			v.Clear()
		} else {
			m.Reset = append(m.Reset, v.Name)
		}
	}
	return m
}
