package oracle

import (
	"cmp"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/kafkaprobe"
)

// patience only ends a test that hangs.
const patience = 2 * time.Minute

// side takes the steps of one sequence with one broker, and remembers what its clients would.
type side struct {
	t        *testing.T
	broker   *broker
	versions map[int16][2]int16
	version  int16
	prefix   string
	conn     net.Conn

	answer    answer            // of the current step
	situation []string          // what the current step has met, so that a deliberate difference can be narrow
	aliases   map[string]string // for the ids that the broker has chosen

	producers    map[string]*producer
	records      int             // sent so far
	stored       map[string]bool // producers and their batches, in each partition
	transactions map[string]*transaction

	members    map[string]*member
	group      kmsg.DescribeGroupsResponseGroup
	generation int32 // the last that a member has got
	joins      int
}

func newSide(t *testing.T, b *broker, versions map[int16][2]int16, version int16, prefix string) *side {
	s := &side{t: t, broker: b, versions: versions, version: version, prefix: prefix, aliases: map[string]string{},
		producers: map[string]*producer{}, stored: map[string]bool{}, transactions: map[string]*transaction{},
		members: map[string]*member{}}
	s.conn = s.dial()
	return s
}

func (s *side) dial() net.Conn {
	conn, err := tls.Dial("tcp", s.broker.address, s.broker.tls)
	must(s.t, err)
	s.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// step is "ACTOR VERB [TOPIC[/PARTITION]] [OPTION[=VALUE]]...".
type step struct {
	actor, verb string
	topic       string // with the prefix
	partition   int32
	options     map[string]string
}

func (s *side) parse(line string) step {
	words := strings.Fields(line)
	st := step{actor: words[0], verb: words[1], topic: s.prefix + "t", options: map[string]string{}}
	for _, word := range words[2:] {
		if name, partition, ok := strings.Cut(word, "/"); ok {
			n, _ := strconv.Atoi(partition)
			st.topic, st.partition = s.prefix+name, int32(n)
		} else {
			name, value, _ := strings.Cut(word, "=")
			st.options[name] = value
		}
	}

	return st
}

func (st step) has(option string) bool {
	_, ok := st.options[option]
	return ok
}

func (st step) number(option string, otherwise int) int {
	if n, err := strconv.Atoi(st.options[option]); err == nil {
		return n
	}
	return otherwise
}

var verbs = map[string]func(*side, step){
	"create": (*side).create, "delete": (*side).delete, "trim": (*side).trim, "set": (*side).set,
	"settings": (*side).settings, "fetch": (*side).fetch, "list": (*side).list, "producers": (*side).describeProducers,

	"init": (*side).init, "bump": (*side).bump, "produce": (*side).produce, "add": (*side).add,
	"add-group": (*side).addGroup, "stage": (*side).stage, "commit": (*side).end, "abort": (*side).end,
	"repeat": (*side).repeat, "transaction": (*side).describeTransaction, "expire": (*side).expire,

	"join": (*side).join, "sync": (*side).sync, "heartbeat": (*side).heartbeat, "leave": (*side).leave,
	"store": (*side).store, "offsets": (*side).offsets, "group": (*side).describeGroup, "await": (*side).await,

	"beat": (*side).beat, "settle": (*side).settle, "consumers": (*side).describeConsumers,
}

// take takes a step, waits for all its effects, and returns what was answered. "REQUEST NAME {FIELDS}" is any request.
func (s *side) take(line string) answer {
	s.answer, s.situation = answer{}, nil
	if actor, _, _ := strings.Cut(line, " "); s.members[actor] != nil {
		s.meets(s.group.State, true)
	}

	if head, fields, ok := strings.Cut(line, " {"); ok {
		s.ask(s.request(s.keyOf(strings.Fields(head)[0]), "%s", strings.TrimSuffix(fields, "}")))
	} else if st := s.parse(line); verbs[st.verb] == nil {
		s.t.Fatalf("%s: there is no such verb", line)
	} else if m := s.members[st.actor]; m == nil || m.waiting == nil { // a member that waits sends nothing
		verbs[st.verb](s, st)
	}

	s.awaitGroup()
	return s.answer
}

func (s *side) meets(fact string, holds bool) {
	if holds {
		s.situation = append(s.situation, fact)
	}
}

func (s *side) keyOf(name string) kmsg.Key {
	for key := range kmsg.Key(kmsg.MaxKey + 1) {
		if key.Name() == name {
			return key
		}
	}
	s.t.Fatalf("there is no request %s", name)
	return 0
}

// request makes a request from JSON with the names of kmsg. ' stands for ", $ for the prefix, and @ for the broker.
func (s *side) request(key kmsg.Key, format string, args ...any) kmsg.Request {
	q := key.Request()
	signs := strings.NewReplacer("'", `"`, "$", s.prefix, "@", fmt.Sprint(s.broker.id))
	text := signs.Replace(fmt.Sprintf(format, args...))
	d := json.NewDecoder(strings.NewReader("{" + text + "}"))
	d.DisallowUnknownFields()
	if err := d.Decode(q); err != nil {
		s.t.Fatalf("%s {%s}: %v", key.Name(), text, err)
	}
	return q
}

func (s *side) setVersion(q kmsg.Request) {
	version, known := s.version, s.versions[q.Key()]
	if key := kmsg.Key(q.Key()); version < versionKIP890 && (key == kmsg.EndTxn || key == kmsg.TxnOffsetCommit) {
		version = min(version, 4)
	}
	q.SetVersion(min(max(version, known[0]), known[1]))
}

func exchange(conn net.Conn, clientID string, q kmsg.Request) (kmsg.Response, error) {
	a, deadlineErr := q.ResponseKind(), conn.SetDeadline(time.Now().Add(patience))
	_, err := conn.Write(kmsg.NewRequestFormatter(kmsg.FormatterClientID(clientID)).AppendRequest(nil, q, 1))
	if err = cmp.Or(deadlineErr, err); err == nil {
		_, err = kafkaprobe.ReadAnswer(conn, a)
	}
	return a, err
}

// send returns the first answer that is not transient.
func (s *side) send(q kmsg.Request) (a kmsg.Response) {
	s.setVersion(q)
	if key := kmsg.Key(q.Key()); s.broker.lags && (key == kmsg.Produce || key == kmsg.TxnOffsetCommit) {
		s.broker.verifying.Lock()
		defer s.broker.verifying.Unlock()
	}

	s.until(kmsg.NameForKey(q.Key())+" has a final answer", func() bool {
		var err error
		if a, err = exchange(s.conn, "test", q); err != nil {
			s.t.Fatalf("%T in version %d, to Kafka: %t: %v", q, q.GetVersion(), s.broker.lags, err)
		}
		return !s.broker.lags || !s.transient(a)
	})
	return a
}

// ask is send for a request whose answer is compared.
func (s *side) ask(q kmsg.Request) kmsg.Response {
	a := s.send(q)
	s.note("", a)
	switch kmsg.Key(q.Key()) {
	case kmsg.CreateTopics, kmsg.DeleteTopics, kmsg.CreatePartitions, kmsg.AlterConfigs, kmsg.IncrementalAlterConfigs,
		kmsg.AlterPartitionAssignments:
		s.awaitMetadata()
	}
	return a
}
