package oracle

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
)

// namePrefix begins the prefix of every sequence.
const namePrefix = "seq-"

// answer has the fields of the answers to one step, by path.
type answer map[string]string

func (a answer) String() (text string) {
	for _, path := range slices.Sorted(maps.Keys(a)) {
		text += path + "=" + a[path] + "\n"
	}
	return text
}

// differing returns the paths with other values. A path that one side lacks shows in the list around it. If error codes
// differ, the rest follows from that.
func (a answer) differing(b answer) (paths []string) {
	var codes []string
	for _, path := range slices.Sorted(maps.Keys(a)) {
		if other, ok := b[path]; ok && other != a[path] {
			paths = append(paths, path)
			if strings.HasSuffix(path, "ErrorCode") {
				codes = append(codes, path)
			}
		}
	}

	if codes != nil {
		return codes
	}
	return paths
}

var (
	// ownFields differ between any two brokers: addresses, sizes and texts for people.
	ownFields = regexp.MustCompile(`\.(ErrorMessage|ClusterID|Host|Port|ClientHost|Dir|Size|TotalBytes|UsableBytes|` +
		`Documentation|RecordBatches|AbortedTransactions)$`) // fetch notes the records
	// chosenFields can only be compared with the value that stands for none.
	chosenFields = regexp.MustCompile(`\.(TopicID|LogAppendTime|StartTimestamp|LastTimestamp|HeartbeatIntervalMillis)$`)
	brokerFields = regexp.MustCompile(`\.(NodeID|ControllerID|Leader|Replicas|ISR)$`)
	// foreignNames belong to other sequences, or to Kafka itself.
	foreignNames = regexp.MustCompile(`^(` + namePrefix + `|__|clock$)`)
)

func (s *side) note(path string, a any) { s.flatten(s.answer, path, a) }

func (s *side) flatten(into answer, path string, value any) {
	switch v := reflect.ValueOf(value); {
	case ownFields.MatchString(path):
	case chosenFields.MatchString(path):
		into[path] = map[bool]string{true: fmt.Sprint(value), false: "some"}[v.IsZero() || value == int64(-1)]
	case brokerFields.MatchString(path) && strings.Trim(fmt.Sprint(value), "[]") == fmt.Sprint(s.broker.id):
		into[path] = "broker"
	case strings.HasSuffix(path, "ErrorCode") && v.IsZero():
		into[path] = "OK"
	case strings.HasSuffix(path, "ErrorCode"):
		into[path] = kerr.TypedErrorForCode(value.(int16)).Message
	case v.Kind() == reflect.Pointer && !v.IsNil():
		s.flatten(into, path, v.Elem().Interface())
	case v.Kind() == reflect.Struct:
		for f, field := range v.Fields() {
			if f.IsExported() {
				s.flatten(into, path+"."+f.Name, field.Interface())
			}
		}
		if id, epoch := v.FieldByName("ProducerID"), v.FieldByName("ProducerEpoch"); epoch.IsValid() && id.Int() > 0 {
			into[path+".ProducerEpoch"] = cmp.Or(s.aliases[fmt.Sprint(id, "/", epoch)], "unused")
		}
	case v.Type() == reflect.TypeFor[[]int32]():
		into[path] = fmt.Sprint(slices.Sorted(slices.Values(value.([]int32))))
	case v.Kind() == reflect.Slice && v.Type().Elem().Kind() != reflect.Uint8:
		var keys []string
		for i := range v.Len() {
			if key := s.keyIn(v.Index(i), i); !foreignNames.MatchString(key) {
				keys = append(keys, key)
				s.flatten(into, path+"["+key+"]", v.Index(i).Interface())
			}
		}
		slices.Sort(keys)
		into[path] = fmt.Sprint(slices.Compact(keys))
	case v.Kind() == reflect.Slice:
		into[path] = fmt.Sprintf("%q", value)
	case v.Kind() == reflect.String || strings.HasSuffix(path, "ProducerID"):
		into[path] = s.alias(value)
	default:
		into[path] = fmt.Sprint(value)
	}
}

// alias returns a name that is the same on both sides.
func (s *side) alias(value any) string {
	text := fmt.Sprint(value)
	if client, _, ok := strings.Cut(text, "~-"); ok { // the id of a member begins with that of its client or instance
		return client
	}
	if _, producer := value.(int64); producer {
		return cmp.Or(s.aliases[text], text)
	}
	return strings.ReplaceAll(text, s.prefix, "")
}

// keyIn names an element of a list, because Kafka promises no order.
func (s *side) keyIn(v reflect.Value, position int) string {
	if v.Kind() == reflect.String {
		return s.alias(v.Interface())
	}

	for _, name := range []string{"Topic", "Partition", "Group", "ResourceName", "Name", "MemberID", "TransactionalID",
		"ProducerID"} {
		if v.Kind() == reflect.Struct && reflect.Indirect(v.FieldByName(name)).IsValid() {
			return s.alias(reflect.Indirect(v.FieldByName(name)).Interface())
		}
	}
	return fmt.Sprint(position)
}
