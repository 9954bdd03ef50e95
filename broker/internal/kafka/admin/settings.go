package admin

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
)

// configs has the values of the configs that are set on a topic, by name. A request reads them from the topic's
// settings, changes them as Kafka would, and turns them into settings again (docs/internals/kafka.md).
type configs map[string]string

// deletes reports whether the cleanup policy lets retention delete the oldest records.
func (set configs) deletes() bool {
	policy, ok := set[cleanupPolicy]
	return !ok || strings.Contains(policy, "delete")
}

// checkLags refuses compaction lags that contradict each other, even if the topic is not compacted yet.
func (set configs) checkLags() error {
	least, _ := strconv.ParseInt(set["min.compaction.lag.ms"], 10, 64)
	if most, err := strconv.ParseInt(set["max.compaction.lag.ms"], 10, 64); err == nil && most < least {
		return api.Errorf(api.InvalidConfig, "max.compaction.lag.ms must be at least min.compaction.lag.ms")
	}
	return nil
}

// checkLocalRetention refuses, as Kafka does, a local retention that is longer than the total retention.
func (set configs) checkLocalRetention(spec protocol.TopicSpec) error {
	if spec.Tiered && spec.MaxAge > 0 && (spec.LocalAge > spec.MaxAge || set["local.retention.ms"] == "-1") {
		return api.Errorf(api.InvalidConfig, "local.retention.ms must be at most retention.ms, or -2")
	}
	return nil
}

// notWithTiering has the configs whose promise a tiered topic would break, and what to do instead.
var notWithTiering = map[string]string{
	"local.retention.bytes":        "records move when a disk is half full, or at the age of local.retention.ms",
	"remote.log.copy.disable":      "with " + remoteStorage + "=false no more records move, and all stay readable",
	"remote.log.delete.on.disable": "records stay in the bucket until retention or DeleteRecords deletes them",
}

// againstTiering returns the configs of notWithTiering that are turned on, sorted by name.
func (set configs) againstTiering() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(notWithTiering)), func(name string) bool {
		return set[name] == "" || set[name] == "false" || set[name][0] == '-'
	})
}

// whenTrue has, for each config that stands for a boolean setting, the value that means true.
var whenTrue = map[string]string{cleanupPolicy: "compact", timestampType: "LogAppendTime", remoteStorage: "true"}

// implied translates the native settings of a topic into Kafka's configs. It leaves out those that have their default.
func (t configTable) implied(spec protocol.TopicSpec) configs {
	set := configs{}
	for v := range setting.Topic.Values(&spec) {
		if v.Kafka == "" || v.IsZero() {
			continue
		}
		switch p := v.Pointer().(type) {
		case *bool:
			set[v.Kafka] = whenTrue[v.Kafka]
		case *string:
			set[v.Kafka] = *p
		case *uint64:
			set[v.Kafka] = strconv.FormatUint(*p, 10)
		case *time.Duration:
			if text := strconv.FormatInt(p.Milliseconds(), 10); text != t.find(v.Kafka).initial {
				set[v.Kafka] = text
			}
		}
	}

	if spec.Compact && (spec.MaxAge > 0 || spec.MaxBytes > 0) {
		set[cleanupPolicy] = "compact,delete"
	}
	return set
}

// read returns the configs of a topic: those that its settings imply, overlaid with the text that write has kept in
// KafkaConfigs.
func (t configTable) read(spec protocol.TopicSpec) configs {
	implied, all := t.implied(spec), t.implied(spec)
	for pair := range strings.FieldsSeq(spec.KafkaConfigs) {
		name, value, _ := strings.Cut(pair, "=")
		_ = t.set(all, name, &value) // a native client may have written anything
	}

	if spec.Tiered { // These may have been set before a native client turned tiering on.
		for _, name := range all.againstTiering() {
			delete(all, name)
		}
	}

	// The kept text is valid only while it still leads to the topic's settings.
	if same, err := t.settings(spec, all); err == nil && same == spec {
		return all
	}

	// A native client has changed a setting since. Every config that stands for a setting is derived from it again.
	for v := range setting.Topic.Values(&spec) {
		delete(all, v.Kafka)
	}

	maps.Copy(all, implied)
	return all
}

// set checks a config and adds it.
func (t configTable) set(set configs, name string, value *string) error {
	c := t.find(name)
	switch {
	case c == nil:
		return api.Errorf(api.InvalidConfig, "%.100q cannot be set; docs/reference/kafka.md lists the topic configs", name)
	case value == nil:
		return api.Errorf(api.InvalidConfig, "%s is null; give a value, or leave it out", name)
	}

	text, err := c.parse(*value)
	if err == nil {
		set[name] = text
	}
	return err
}

// settings returns spec with the native settings that the configs stand for. It is the reverse of implied.
func (t configTable) settings(spec protocol.TopicSpec, set configs) (protocol.TopicSpec, error) {
	for v := range setting.Topic.Values(&spec) {
		if v.Kafka == "" {
			continue
		}

		text, ok := set[v.Kafka]
		n, _ := strconv.ParseInt(text, 10, 64) // n is 0 for a config that is not a number.

		// A config that is missing or negative (Kafka's "no limit") leaves its setting at the default.
		v.Clear()
		if !ok || n < 0 || !setting.Topic.Applies(&spec, v) {
			continue
		}

		// A native 0 stands for the default, so Kafka's 0 becomes 1.
		switch p := v.Pointer().(type) {
		case *bool:
			*p = strings.Contains(text, whenTrue[v.Kafka])
		case *string:
			if slices.Contains(v.Choices, text) {
				*p = text
			}
		case *uint64:
			*p = uint64(max(n, 1))
		case *time.Duration:
			if text != t.find(v.Kafka).initial {
				*p = codec.DurationOf(uint64(max(n, 1)))
			}
		}
	}

	// In Kafka, retention has no effect unless the cleanup policy includes delete.
	if !set.deletes() {
		spec.MaxAge = 0
		spec.MaxBytes = 0
		spec.MaxRecords = 0
	}

	if err := setting.Topic.Complete(&spec, format.Latest); err != nil {
		return spec, api.Errorf(api.InvalidConfig, "%v", err)
	}
	return spec, nil
}

// invalidConfig gives the refusal of settings the code that Kafka's clients expect. Other errors stay as they are.
func invalidConfig(err error) error {
	if fail := apierror.As(err); fail != nil && (fail.Code() == protocol.CodeInvalid ||
		fail.Code() == protocol.CodeUnsupported) {
		return api.Errorf(api.InvalidConfig, "%s", fail.Text())
	}
	return err
}

// write returns spec with the configs applied. Configs that the resulting settings do not imply are kept as text in
// KafkaConfigs, so that tools read back exactly what they have set.
func (t configTable) write(spec protocol.TopicSpec, set configs) (protocol.TopicSpec, error) {
	wasTiered := spec.Tiered
	spec, err := t.settings(spec, set)
	if wasTiered || spec.Tiered {
		for _, name := range set.againstTiering() {
			err = cmp.Or(err, api.Errorf(api.InvalidConfig, "%s cannot be set on a tiered topic; %s", name,
				notWithTiering[name]))
		}
	}

	implied := t.implied(spec)
	var rest []string
	for _, name := range slices.Sorted(maps.Keys(set)) {
		if value, ok := implied[name]; !ok || value != set[name] {
			rest = append(rest, name+"="+set[name])
		}
	}

	// The placement is kept in the same text, and must survive its replacement.
	replicas := placementOf(spec)
	spec.KafkaConfigs = strings.Join(rest, " ")
	spec, tooLong := replicas.applyTo(spec)
	return spec, cmp.Or(err, set.checkLags(), set.checkLocalRetention(spec), tooLong)
}
