package clients

import (
	"crypto/tls"
	"fmt"
	"maps"
	"net"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/internal/probe"
	"github.com/waxwing-mq/waxwing/test/lane"
	"github.com/waxwing-mq/waxwing/test/processtest"
	"github.com/waxwing-mq/waxwing/test/recordbatchtest"
)

const kfakePolicy = `bindings:
  - identity: spiffe://test.example/client/a
    allow: [{verbs: [publish, subscribe, manage], topics: [">"]}, {verbs: [consume], topics: [">"], groups: [">"]}]
`

// ownFields differ between any two brokers: ids, addresses, sizes and texts for people.
var ownFields = regexp.MustCompile(
	`\.(ErrorMessage|ClusterID|Rack|Host|Port|ClientHost|Dir|Size|TotalBytes|UsableBytes)$`)

// kfakeDifferences are the fields in which the answers differ, and why. A line is "STEP.FIELD: WAXWING, KFAKE".
var kfakeDifferences = map[string]string{
	`LeaderEpoch: 1, 0$`:                 "Waxwing's first epoch is 1",
	`^OffsetFetch .*LeaderEpoch: 1, -1$`: "committed offsets have the current epoch",
	`^DescribeConfigs .*ConfigSynonyms`:  "Kafka lists a config and then its defaults; Waxwing the first, kfake the rest",

	// In these, Waxwing follows Kafka's source, and kfake does not.
	`^CreateTopics .*\.Configs(: |\[.*Source: 1, -1$)`:                  "all configs are listed, with their source",
	`^DeleteRecords .*LowWatermark: -1, 0$`:                             "an error comes with -1",
	`^Produce .*BaseOffset: -1, 0$`:                                     "the same",
	`^Fetch .*(HighWatermark|LastStableOffset|LogStartOffset): -1, \d$`: "the same",
	`^Produce repeated.*LogStartOffset: 0, -1$`:                         "a repeated batch is answered like the first",
	`^DeleteTopics twice.*ErrorCode: 42, 3$`:                            "a repeated name is invalid",
	`^ElectLeaders .*ErrorCode: 84, 0$`:                                 "the preferred leader needs no election",
	`^FindCoordinator \.NodeID: 0, broker$`:                             "version 4 lacks the field",
	`^OffsetFetch .*Metadata: , <nil>$`:                                 "a missing offset has empty metadata",
	`^OffsetFetch deleted.*(ErrorCode: 0, 69|Topics: \[t\], \[\])$`:     "a missing group has no offsets, and is no error",
}

// TestSameAnswersAsKfake sends the same requests to a node and to franz-go's model of Kafka, in every version that
// both have, and compares every field of the answers.
func TestSameAnswersAsKfake(t *testing.T) {
	lane.Slow(t)
	cluster := processtest.Start(t, processtest.Options{Nodes: 1, Kafka: true, Binary: processtest.Build(t),
		Policy: []byte(kfakePolicy)})
	fake := kfake.MustCluster(kfake.NumBrokers(1), kfake.DefaultNumPartitions(1))
	defer fake.Close()
	ours, err := tls.Dial("tcp", cluster.KafkaAddresses()[0], cluster.TLS("a"))
	if err != nil {
		t.Fatal(err)
	}
	defer ours.Close()
	theirs, err := net.Dial("tcp", fake.ListenAddrs()[0])
	if err != nil {
		t.Fatal(err)
	}
	defer theirs.Close()

	sides, versions := [2]*side{{T: t, conn: ours}, {T: t, conn: theirs}}, map[int16][2]int16{}
	var newest int16
	for _, s := range sides {
		for _, k := range s.exchange(&kmsg.ApiVersionsRequest{}).(*kmsg.ApiVersionsResponse).ApiKeys {
			if v, ok := versions[k.ApiKey]; ok {
				versions[k.ApiKey] = [2]int16{max(v[0], k.MinVersion), min(v[1], k.MaxVersion)}
			} else if s == sides[0] {
				versions[k.ApiKey], newest = [2]int16{k.MinVersion, k.MaxVersion}, max(newest, k.MaxVersion)
			}
		}
	}
	differences := map[string][]int16{}
	for version := range newest + 1 {
		for _, s := range sides {
			s.versions, s.version, s.fields = versions, version, map[string]string{}
			s.converse()
		}
		for name, a := range sides[0].fields {
			if b, ok := sides[1].fields[name]; ok && a != b { // without it, the list around it differs
				line := fmt.Sprintf("%s: %s, %s", name, a, b)
				differences[line] = append(differences[line], version)
			}
		}
	}
	for pattern := range kfakeDifferences {
		known, before := regexp.MustCompile(pattern), len(differences)
		maps.DeleteFunc(differences, func(line string, _ []int16) bool { return known.MatchString(line) })
		if len(differences) == before {
			t.Errorf("%s is no difference any more", pattern)
		}
	}
	for _, line := range slices.Sorted(maps.Keys(differences)) {
		t.Errorf("%s in versions %v", line, differences[line])
	}
}

// side is the connection to one of the brokers.
type side struct {
	*testing.T
	conn     net.Conn
	versions map[int16][2]int16 // by key: the first and the last
	version  int16              // each request has the nearest one
	fields   map[string]string  // of all answers, by step and path
	broker   int32
	member   string
}

func (s *side) exchange(q kmsg.Request) kmsg.Response {
	a := q.ResponseKind()
	_, err := s.conn.Write(kmsg.NewRequestFormatter(kmsg.FormatterClientID("test")).AppendRequest(nil, q, 1))
	if err == nil {
		_, err = probe.ReadAnswer(s.conn, a)
	}
	if err != nil {
		s.Fatalf("%T version %d at %v: %v", q, q.GetVersion(), s.conn.RemoteAddr(), err)
	}
	return a
}

// send sends a request in the version of the round.
func (s *side) send(q kmsg.Request) kmsg.Response {
	v := s.versions[q.Key()]
	if q.Key() == int16(kmsg.Produce) {
		v[0] = 3 // both list versions that they do not have
	}
	q.SetVersion(min(max(s.version, v[0]), v[1]))
	return s.exchange(q)
}

// step sends a request, and notes the fields of its answer.
func (s *side) step(name string, q kmsg.Request) { s.note(name, reflect.ValueOf(s.send(q))) }

var brokerFields = regexp.MustCompile(`\.(NodeID|ControllerID|Leader|(Replicas|ISR)\[0\])$`)

func (s *side) note(path string, v reflect.Value) {
	switch value := v.Interface(); {
	case ownFields.MatchString(path):
	case strings.HasSuffix(path, ".RecordBatches"):
		records, next := recordbatchtest.Decode(s, v.Bytes())
		s.fields[path] = fmt.Sprint(records, next)
	case strings.HasSuffix(path, ".TopicID"):
		s.fields[path] = fmt.Sprint("zero=", v.IsZero())
	case brokerFields.MatchString(path) && value == s.broker:
		s.fields[path] = "broker"
	case v.Kind() == reflect.String && s.member != "" && value == s.member:
		s.fields[path] = "member"
	case v.Kind() == reflect.Pointer && !v.IsNil():
		s.note(path, v.Elem())
	case v.Kind() == reflect.Struct:
		for f, field := range v.Fields() {
			if f.IsExported() {
				s.note(path+"."+f.Name, field)
			}
		}
	case v.Kind() == reflect.Slice && v.Type().Elem().Kind() != reflect.Uint8:
		var keys []string
		for i := range v.Len() {
			keys = append(keys, keyOf(v.Index(i), i))
			s.note(path+"["+keys[i]+"]", v.Index(i))
		}
		slices.Sort(keys)
		s.fields[path] = fmt.Sprint(slices.Compact(keys))
	default:
		s.fields[path] = fmt.Sprint(value)
	}
}

// keyOf names an element of a list, because Kafka promises no order.
func keyOf(v reflect.Value, position int) string {
	for _, name := range []string{"Topic", "Partition", "Group", "ResourceName", "Name"} {
		if v.Kind() == reflect.Struct && reflect.Indirect(v.FieldByName(name)).IsValid() {
			return fmt.Sprint(reflect.Indirect(v.FieldByName(name)))
		}
	}
	return fmt.Sprint(position)
}
