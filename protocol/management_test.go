package protocol_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/vmihailenco/msgpack/v5"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
)

func managementKinds() []protocol.Kind {
	return slices.DeleteFunc(protocol.Kinds(), func(k protocol.Kind) bool { return !k.Management() })
}

// answers are the management messages that are not requests.
var answers = strings.Fields(`SCHEDULES TOPIC TOPICS GROUP GROUPS GROUP_PLAN POLICY DECISION REVOCATIONS REVOKED
	IDENTITY CLIENTS TRAFFIC PEER_USAGE
	STORAGE EXTENTS STORAGE_VERIFIED STORAGE_SCRUBBED SNAPSHOT DEAD_RECORDS CLUSTER NODE_STATE
	TOKEN_CREATED TOKENS CERTS TRANSACTIONS TIER_REMOVED TOPIC_LOSS IMPORT_BEGUN IMPORT_PLANNED
	RECORD_STATUS RECORDS_CHANGED`)

func isRequest(k protocol.Kind) bool { return !slices.Contains(answers, k.String()) }

// generic reads the map of a management message without its struct.
func generic(t *testing.T, m protocol.Message) map[string]any {
	t.Helper()
	var frame []any
	if err := msgpack.Unmarshal(body(m, 1), &frame); err != nil || len(frame) != 3 {
		t.Fatalf("%v: %d elements, %v", m.Kind(), len(frame), err)
	}
	return frame[2].(map[string]any)
}

// eachStruct visits each struct in v with its generic form. It follows the first value of a list.
func eachStruct(v reflect.Value, wire any, visit func(reflect.Value, map[string]any)) {
	switch wire := wire.(type) {
	case []any:
		eachStruct(v.Index(0), wire[0], visit)
	case map[string]any:
		v = reflect.Indirect(v)
		visit(v, wire)
		for _, f := range keysOf(v.Type()) {
			eachStruct(v.FieldByIndex(f.Index), wire[codec.TagName(f)], visit)
		}
	}
}

var snakeCase = regexp.MustCompile(`^[a-z][a-z0-9]*(_[a-z0-9]+)*$`)

func TestWireAndJSONHaveTheSameNames(t *testing.T) {
	for _, k := range managementKinds() {
		m := sample(k)
		eachStruct(reflect.ValueOf(m), generic(t, m), func(v reflect.Value, wire map[string]any) {
			var onWire, inJSON []string
			for _, f := range keysOf(v.Type()) {
				name := codec.TagName(f)
				onWire = append(onWire, name)
				if !snakeCase.MatchString(name) {
					t.Errorf("%v.%s has the key %q; give it a tag json in lower-case snake case", v.Type(), f.Name, name)
				}
				if f.Tag.Get("json") != "-" {
					inJSON = append(inJSON, name)
				}
			}

			sameKeys(t, v.Type().String()+" on the wire", wire, onWire)
			if v.Type() != reflect.TypeFor[protocol.HeaderFilter]() { // in JSON it is like the header of a record
				var members map[string]any
				viaJSON(t, plausible(v), &members)
				sameKeys(t, v.Type().String()+" in JSON", members, inJSON)
			}
		})
	}
}

func sameKeys(t *testing.T, place string, got map[string]any, want []string) {
	t.Helper()
	if d := cmp.Diff(slices.Sorted(slices.Values(want)), slices.Sorted(maps.Keys(got))); d != "" {
		t.Errorf("keys of %s:\n%s", place, d)
	}
}

// plausible changes a sample so that all its fields have a meaning, and returns its address.
func plausible(v reflect.Value) any {
	switch p := v.Addr().Interface().(type) {
	case *protocol.MemberInfo:
		p.Error = ""
	case *protocol.HeaderFilter:
		p.Nil = false
	}
	return v.Addr().Interface()
}

func viaJSON(t *testing.T, from, to any) string {
	t.Helper()
	text, err := json.Marshal(from)
	if err == nil {
		err = json.Unmarshal(text, to)
	}
	if err != nil {
		t.Fatalf("%T as %s: %v", from, text, err)
	}
	return string(text)
}

func TestResourcesSurviveJSON(t *testing.T) {
	wireOnly := cmp.FilterPath(func(p cmp.Path) bool {
		f, ok := p.Last().(cmp.StructField)
		return ok && p.Index(-2).Type().Field(f.Index()).Tag.Get("json") == "-"
	}, cmp.Ignore())
	for _, k := range managementKinds() {
		want, got := fills()[2].message(k), protocol.New(k) // its lists have one value, which eachStruct visits
		eachStruct(reflect.ValueOf(want), generic(t, want), func(v reflect.Value, _ map[string]any) { plausible(v) })
		viaJSON(t, want, got)
		if d := cmp.Diff(want, got, wireOnly); d != "" {
			t.Errorf("%v: %s", k, d)
		}
	}
}

func TestJSONForms(t *testing.T) {
	for _, c := range []struct {
		value any
		want  string
	}{
		{&protocol.TopicSpec{Partitions: 2, MaxAge: 90 * time.Second, MaxBytes: 1 << 30},
			`{"partitions":2,"max_age":"1m30s","max_bytes":1073741824,"max_records":0,"compact":false,"min_age":"0s",`},
		{&protocol.GroupSpec{Topics: []string{"a"}, Backoff: []time.Duration{0, time.Second},
			Filters: []protocol.HeaderFilter{{Name: "a", Value: []byte("b")}, {Name: "c", Nil: true},
				{Name: "d", Value: []byte{0xff}}}},
			`"backoff":["0s","1s"],"max_in_flight":0,"order":"","dead_letter":"","filter_headers":[{"name":"a","value":"b"},` +
				`{"name":"c","value":null},{"name":"d","value_base64":"/w=="}]`},
		{&protocol.GroupInfo{Name: "k", Kind: protocol.GroupKafka, GroupSpec: protocol.GroupSpec{Topics: []string{"a"}}},
			`{"name":"k","kind":"kafka","created_by":"","paused":false,"topics":["a"]}`},
		{&protocol.MemberInfo{ID: "n1", Error: "no answer"}, `"error":"no answer"}`},
	} {
		back := reflect.New(reflect.TypeOf(c.value).Elem()).Interface()
		if got := viaJSON(t, c.value, back); !strings.Contains(got, c.want) || !cmp.Equal(c.value, back) {
			t.Errorf("%T is %s, and comes back as %+v; want it to contain %s", c.value, got, back, c.want)
		}
	}
}

func TestJSONSpecsRefuseUnknownMembers(t *testing.T) {
	text := []byte(`{"later":1}`)
	for _, spec := range []any{new(protocol.TopicSpec), new(protocol.GroupSpec), new(protocol.TokenSpec)} {
		if err := json.Unmarshal(text, spec); err == nil {
			t.Errorf("%T accepts %s", spec, text)
		}
	}
	for _, info := range []any{new(protocol.TopicInfo), new(protocol.GroupInfo)} {
		if err := json.Unmarshal(text, info); err != nil {
			t.Errorf("%T: %v", info, err)
		}
	}
}

func TestEverythingInARequestHasALimit(t *testing.T) {
	for _, k := range slices.DeleteFunc(managementKinds(), func(k protocol.Kind) bool { return !isRequest(k) }) {
		m := sample(k)
		eachStruct(reflect.ValueOf(m), generic(t, m), func(v reflect.Value, _ map[string]any) {
			for _, f := range keysOf(v.Type()) {
				var limits []string
				for typ := f.Type; typ.Kind() == reflect.Slice || typ.Kind() == reflect.String; typ = typ.Elem() {
					limits = append(limits, `[1-9]\d*`)
					if typ.Kind() == reflect.String {
						break
					}
				}

				if want := "^" + strings.Join(limits, ",") + "$"; !regexp.MustCompile(want).MatchString(f.Tag.Get("max")) {
					t.Errorf("%v: %v.%s has the tag max %q, want %s", k, v.Type(), f.Name, f.Tag.Get("max"), want)
				}
			}
		})
	}
}

func TestOnlyAnswersMayHaveUnknownKeys(t *testing.T) {
	for _, k := range managementKinds() {
		want := sample(k)
		whole := generic(t, want)
		eachStruct(reflect.ValueOf(want), whole, func(v reflect.Value, wire map[string]any) {
			wire["later"] = []any{nil, 1.5, time.Unix(1, 0)}
			defer delete(wire, "later")

			var b bytes.Buffer
			e := msgpack.NewEncoder(&b)
			e.UseCompactInts(true)
			if err := e.Encode([]any{uint8(k), 1, whole}); err != nil {
				t.Fatal(err)
			}

			_, got, err := protocol.Decode(b.Bytes())
			if isRequest(k) && !errors.Is(err, codec.ErrUnknownField) || !isRequest(k) && !cmp.Equal(want, got) {
				t.Errorf("%v (a request: %v) with an unknown key in %v: %v", k, isRequest(k), v.Type(), err)
			}
		})
	}
}

func TestDecodedMessagesShareNoMemory(t *testing.T) {
	for _, k := range managementKinds() {
		want := sample(k)
		b := body(want, 1)
		_, got, err := protocol.Decode(b)
		clear(b)
		if _, _, err := protocol.Decode(body(fills()[2].message(k), 1)); err != nil { // reuses the library's buffers
			t.Fatal(err)
		}
		if d := cmp.Diff(want, got); err != nil || d != "" {
			t.Errorf("%v: %v %s", k, err, d)
		}
	}
}

// An empty map has one byte, and stands for a struct of hundreds.
func TestListsOfEmptyMapsCostLittle(t *testing.T) {
	const n = 1 << 20
	for kind, name := range map[protocol.Kind]string{protocol.KindTopics: "topics", protocol.KindGroups: "groups",
		protocol.KindCluster: "members", protocol.KindDeadRecords: "records", protocol.KindDeadSettle: "items"} {
		b := codec.AppendArray(codec.AppendStr([]byte{0x93, byte(kind), 1, 0x81}, name), n)
		b = append(b, bytes.Repeat([]byte{0x80}, n)...)
		var err error
		if got := allocated(func() { _, _, err = protocol.Decode(b) }); got > n || !errors.Is(err, codec.ErrCount) {
			t.Errorf("%v: %d bytes allocated: %v", kind, got, err)
		}
	}
}

// The longest lists that a broker sends, of the shortest values, are within the budget for memory.
func TestLargestAnswersPass(t *testing.T) {
	group := protocol.GroupInfo{Name: "a", Kind: protocol.GroupKafka}
	group.Positions = slices.Repeat([]protocol.GroupPosition{{Topic: "a"}}, 10_000)
	assignment := protocol.KafkaAssignment{Member: "a", Topic: "a", Partitions: []uint32{0}}
	group.KafkaInfo = &protocol.KafkaGroupInfo{Assignments: slices.Repeat([]protocol.KafkaAssignment{assignment}, 10_000)}
	member := protocol.GroupMember{Identity: "a"}
	group.Members.List = slices.Repeat([]protocol.GroupMember{member}, protocol.GroupMembersMax)
	topic := protocol.TopicInfo{Name: "a", Offsets: []protocol.PartitionInfo{{ID: 1}}}
	for _, m := range []protocol.Message{
		&protocol.ConsumerGroup{Info: group},
		&protocol.ConsumerGroups{Groups: slices.Repeat([]protocol.GroupInfo{{Name: "a", Kind: protocol.GroupKafka}}, 1000)},
		&protocol.GroupPlan{Moves: slices.Repeat([]protocol.GroupMove{{Topic: "a"}}, 10_000)},
		&protocol.Topics{Topics: slices.Repeat([]protocol.TopicInfo{topic}, 1000)},
		&protocol.Topic{Info: protocol.TopicInfo{Offsets: slices.Repeat(topic.Offsets, 4096)}},
		&protocol.Extents{Extents: slices.Repeat([]protocol.ExtentInfo{{Partition: 1}}, 5000)},
		&protocol.DeadRecords{Records: slices.Repeat([]protocol.DeadRecord{{Topic: "a"}}, 1000)},
		&protocol.Identity{Rights: slices.Repeat([]protocol.Right{{Verb: "admin"}}, 2000)},
	} {
		if _, _, err := protocol.Decode(body(m, 1)); err != nil {
			t.Errorf("%v: %v", m.Kind(), err)
		}
	}
}
