package integration

import (
	"cmp"
	"math/rand/v2"
	"testing"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// walker sends any kind in any state, and knows the expected result.
type walker struct {
	t      *testing.T
	n      *brokertest.Node
	random *rand.Rand
	r      *brokertest.Raw
	hello  bool            // sent on this connection
	subs   map[uint64]bool // open on this connection
	topics map[string]int  // records of those that exist
	spec   map[string]bool // those that were altered
	groups map[string]bool
	steps  int
}

const walkerPolicy = `
bindings:
  - identity: "spiffe://test.example/client/admin"
    allow: [{verbs: [publish, subscribe, manage], topics: [">"]}, {verbs: [admin]}]
  - identity: "spiffe://test.example/client/walker"
    allow: [{verbs: [publish, subscribe, manage], topics: ["a.*"]}]
`

// TestRandomFramesMatchTheModel sends frames of all kinds, right and wrong, before and after HELLO, and compares what
// comes back and what is left behind with a model: an illegal frame is an error and never has a partial effect.
//
// Catalogue: P-08.
func TestRandomFramesMatchTheModel(t *testing.T) {
	suite.Need(t, suite.Check)
	seed := suite.Seed(t)
	w := &walker{t: t, n: brokertest.Start(t, brokertest.Options{Policy: walkerPolicy}),
		random: rand.New(rand.NewPCG(seed, 8)), topics: map[string]int{}, spec: map[string]bool{},
		groups: map[string]bool{}}
	kinds := w.kinds()

	for range suite.Pick(800, 4_000, 100_000) {
		if w.r == nil {
			w.r = w.n.Connect(t, w.n.PKI.Client("walker"))
			w.hello = false
			w.subs = map[uint64]bool{}
		}

		k := kinds[w.random.IntN(len(kinds))]
		if !w.hello && w.random.IntN(5) > 0 {
			k = protocol.KindHello
		}

		w.step(k)
		w.steps++
		if t.Failed() {
			t.Fatalf("in step %d", w.steps)
		}
	}

	w.compare()
}

// kinds lists all kinds, those of clients more often, and one that is unknown.
func (w *walker) kinds() (kinds []protocol.Kind) {
	for k := protocol.Kind(1); k < 255; k++ {
		if k.Known() || k == 250 {
			kinds = append(kinds, k)
		}
	}

	for range 6 {
		for k := range requestKinds() {
			kinds = append(kinds, k)
		}
		for range 5 {
			kinds = append(kinds, protocol.KindPublish, protocol.KindSubscribe, protocol.KindTopicCreate)
		}
	}

	return kinds
}

// step sends one frame.
func (w *walker) step(k protocol.Kind) {
	w.t.Helper()
	_, request := requestKinds()[k]
	switch {
	case !w.hello && k == protocol.KindHello:
		w.r.Hello()
		w.hello = true
	case !w.hello:
		w.send(k)
		w.ends(protocol.KindRefused)
	case k == 250:
		w.r.Write([]byte{0, 0, 0, 4, 0x92, 0xcc, 250, 1})
		w.want(w.answer(), protocol.CodeUnsupported, 0)
	case !request:
		w.send(k)
		w.ends(protocol.KindEvent)
	default:
		w.request(k)
	}
}

// send sends a frame of a kind with zero fields.
func (w *walker) send(k protocol.Kind) {
	if k == 250 {
		w.r.Write([]byte{0, 0, 0, 4, 0x92, 0xcc, 250, 1})
		return
	}
	w.r.Write(protocol.AppendFrame(nil, protocol.New(k), 1))
}

// ends expects the end of the connection, with MALFORMED.
func (w *walker) ends(kind protocol.Kind) {
	w.t.Helper()
	if last := w.r.WaitEnd(); last == nil || last.Kind() != kind || brokertest.Code(last) != protocol.CodeMalformed {
		w.t.Errorf("ended with %#v", last)
	}
	w.r.Close()
	w.r = nil
}

// answer reads the next frame that is not an event.
func (w *walker) answer() protocol.Message {
	w.t.Helper()
	for {
		m := w.r.Receive()
		if _, event := m.(*protocol.Event); !event {
			return m
		}
	}
}

// want compares an answer: with a code it is that error, else of that kind.
func (w *walker) want(m protocol.Message, code protocol.Code, kind protocol.Kind) {
	w.t.Helper()
	if brokertest.Code(m) != code || code == 0 && m.Kind() != kind {
		w.t.Errorf("got %#v, want %v or %v", m, code, kind)
	}
}

// request sends a good or bad request and compares its answer.
func (w *walker) request(k protocol.Kind) {
	w.t.Helper()
	name := []string{"a.x", "a.y", "a.z", "b.x", "a/x", "a.*"}[w.random.IntN(6)]
	_, exists := w.topics[name]
	code := protocol.Code(0)
	switch {
	case name == "a/x" || name == "a.*":
		code = protocol.CodeInvalid
	case name == "b.x":
		code = protocol.CodeDenied
	case !exists:
		code = protocol.CodeNotFound
	}

	switch k {
	case protocol.KindPublish:
		w.publish(name, code)
	case protocol.KindSubscribe:
		if code == protocol.CodeNotFound { // it waits for the topic
			code = 0
		}
		w.subscribe(name, code)
	case protocol.KindTopicCreate:
		want := code
		if code == protocol.CodeNotFound {
			want = 0
			w.topics[name] = 0
		} else if code == 0 && w.spec[name] { // else it is the same request again
			want = protocol.CodeExists
		}
		w.ask(&protocol.TopicCreate{Name: name}, want, protocol.KindTopic)
	case protocol.KindTopicDelete:
		delete(w.topics, name)
		delete(w.spec, name)
		w.ask(&protocol.TopicDelete{Name: name}, code, protocol.KindOK)
	case protocol.KindTopicUnprotect:
		w.ask(&protocol.TopicUnprotect{Name: name}, code, protocol.KindTopic)
	case protocol.KindTopicDetach: // of no topic, because the model has no queues
		w.ask(&protocol.TopicDetach{Name: "a.missing", Group: "g"}, protocol.CodeNotFound, 0)
	case protocol.KindTopicPurge: // of no topic, because the model has no low offsets
		w.ask(&protocol.TopicPurge{Name: "a.missing"}, protocol.CodeNotFound, 0)
	case protocol.KindTopicCheck:
		w.ask(&protocol.TopicCheck{Name: "a.missing"}, 0, protocol.KindOK)
	case protocol.KindGroupPreview:
		w.ask(&protocol.GroupPreview{Name: "a.missing"}, protocol.CodeNotFound, 0)
	case protocol.KindTopicPreview:
		w.ask(&protocol.TopicPreview{Name: name}, code, protocol.KindTopicLoss)
	case protocol.KindTopicGet:
		w.ask(&protocol.TopicGet{Name: name}, code, protocol.KindTopic)
	case protocol.KindRecordGet:
		w.ask(&protocol.RecordGet{Topic: name, Offset: 1 << 60}, cmp.Or(code, protocol.CodeNotFound), 0)
	case protocol.KindTopicAlter:
		m := &protocol.TopicAlter{Name: name, Spec: protocol.TopicSpec{MaxAge: 1 << 60}}
		if w.random.IntN(3) == 0 && (code == 0 || code == protocol.CodeNotFound) {
			m.Reset, code = []string{"colour"}, protocol.CodeInvalid
		}
		if code == 0 {
			w.spec[name] = true
		}
		w.ask(m, code, protocol.KindTopic)
	case protocol.KindDemand:
		w.r.Send(&protocol.Demand{Sub: w.random.Uint64N(4), HasHeld: true})
	case protocol.KindCredit:
		w.r.Send(&protocol.Credit{Sub: w.random.Uint64N(4)}) // unknown subscription: no answer
	case protocol.KindPong:
		w.r.Send(&protocol.Pong{})
	case protocol.KindUnsubscribe:
		id := w.random.Uint64N(4)
		delete(w.subs, id)
		w.ask(&protocol.Unsubscribe{Sub: id}, 0, protocol.KindOK)
	case protocol.KindPing:
		w.ask(&protocol.Ping{}, 0, protocol.KindPong)
	case protocol.KindTopicList:
		w.ask(&protocol.TopicList{}, 0, protocol.KindTopics)
	case protocol.KindWhoAmI:
		w.ask(&protocol.WhoAmI{}, 0, protocol.KindIdentity)
	case protocol.KindPolicyExplain:
		w.ask(&protocol.PolicyExplain{Action: "publish", Resource: "a.x"}, 0, protocol.KindDecision)
	case protocol.KindGroupList:
		w.ask(&protocol.GroupList{}, 0, protocol.KindGroups)
	case protocol.KindSettle:
		w.ask(&protocol.Settle{Sub: w.random.Uint64N(4)}, protocol.CodeNotLeader, 0)
	case protocol.KindTopicResolve:
		w.ask(requestOf(w.t, k, name), code, protocol.KindTopicsResolved)
	case protocol.KindPlainPublish:
		w.ask(requestOf(w.t, k, name), code, protocol.KindPlainPublished)
		if code == 0 {
			w.topics[name]++
		}
	case protocol.KindSchedule:
		m := requestOf(w.t, k, name).(*protocol.Schedule)
		// not while this runs
		m.Producer, m.DelayMs = [16]byte{byte(w.steps), byte(w.steps >> 8), byte(w.steps >> 16), 3}, 3_600_000
		w.ask(m, code, protocol.KindScheduled)
	case protocol.KindImportAbort:
		w.ask(requestOf(w.t, k, "a.missing"), protocol.CodeNotFound, 0)
	case protocol.KindImportBegin, protocol.KindImportPositions, protocol.KindImportPlan, protocol.KindImportAppend,
		protocol.KindImportEnd:
		w.ask(requestOf(w.t, k, "a.missing"), protocol.CodeDenied, 0)
	case protocol.KindTransactionList:
		w.ask(&protocol.TransactionList{}, 0, protocol.KindTransactions)
	case protocol.KindScheduleList:
		w.ask(&protocol.ScheduleList{}, 0, protocol.KindSchedules)
	case protocol.KindFence:
		w.ask(&protocol.Fence{}, protocol.CodeInvalid, 0)
	case protocol.KindScheduleCancel:
		w.ask(&protocol.ScheduleCancel{ID: 1 << 60}, protocol.CodeNotFound, 0)
	case protocol.KindAnswer:
		w.ask(&protocol.Answer{Call: w.random.Uint64N(4), Record: recordOf("")}, protocol.CodeNotFound, 0)
	case protocol.KindRequest:
		if code == 0 || code == protocol.CodeNotFound { // whether or not the topic exists
			code = protocol.CodeNoResponders
		}
		w.ask(askFor(name, ""), code, 0)
	case protocol.KindTake, protocol.KindTakeSettle: // the walker may not consume
		w.ask(requestOf(w.t, k, name), protocol.CodeDenied, 0)
	case protocol.KindRespond:
		if name != "a/x" {
			code = protocol.CodeDenied
		}
		w.ask(requestOf(w.t, k, name), code, 0)
	case protocol.KindGroupCreate, protocol.KindGroupPause, protocol.KindGroupDelete, protocol.KindGroupGet,
		protocol.KindConsume, protocol.KindRecordChange,
		protocol.KindGroupAlter, protocol.KindGroupReset, protocol.KindDeadList, protocol.KindDeadSettle:
		consumes := k == protocol.KindGroupGet || k == protocol.KindConsume || k == protocol.KindDeadList
		if consumes || k == protocol.KindGroupDelete || k == protocol.KindGroupReset { // any text can be a Kafka group
			switch name {
			case "a/x":
				code = protocol.CodeDenied
			case "a.*":
				code = protocol.CodeNotFound
			}
		}

		switch {
		case code == protocol.CodeInvalid:
		case consumes:
			code = protocol.CodeDenied
		case code != protocol.CodeDenied && k == protocol.KindGroupCreate:
			code = 0
			w.groups[name] = true
		case code != protocol.CodeDenied && !w.groups[name]:
			code = protocol.CodeNotFound
		case code != protocol.CodeDenied && k == protocol.KindGroupReset:
			code = protocol.CodeInvalid // its topic does not exist
		case code != protocol.CodeDenied:
			code = 0
		}

		kind := protocol.KindGroup
		switch k {
		case protocol.KindRecordChange:
			kind = protocol.KindRecordsChanged
		case protocol.KindDeadSettle:
			kind = protocol.KindDeadRecords
		case protocol.KindGroupDelete:
			kind = protocol.KindOK
			delete(w.groups, name)
		}
		w.ask(requestOf(w.t, k, name), code, kind)
	default: // admin-only requests
		w.ask(requestOf(w.t, k, name), protocol.CodeDenied, 0)
	}
}

func (w *walker) ask(m protocol.Message, code protocol.Code, kind protocol.Kind) {
	w.t.Helper()
	w.r.Send(m)
	w.want(w.answer(), code, kind)
}

// publish sends a batch of two, or one that says it has three.
func (w *walker) publish(name string, code protocol.Code) {
	w.t.Helper()
	m := &protocol.Publish{Producer: [16]byte{byte(w.steps), byte(w.steps >> 8), byte(w.steps >> 16), 1},
		Batches: []protocol.PublishBatch{{Topic: name, Count: 2,
			Records: batch.AppendRecord(batch.AppendRecord(nil, &batch.Record{}),
				&batch.Record{Body: []byte("x")})}}}

	m.Atomic = w.random.IntN(2) == 0
	switch w.random.IntN(5) {
	case 0:
		m.Batches[0].Count++
		if code == 0 {
			code = protocol.CodeInvalid
		}
	case 1:
		m.Batches[0].Partition = 9
		if code == 0 {
			code = protocol.CodeNotFound
		}
	case 2:
		m.Batches[0].Sequence = 5
		if code == 0 {
			code = protocol.CodeSequence
		}
	case 3:
		m.Batches[0].Incarnation = 1 << 60
		if code == 0 {
			code = protocol.CodeRecreated
		}
	}

	if code == 0 {
		w.topics[name] += 2
	}
	w.ask(m, code, protocol.KindPublished)
}

// subscribe opens a subscription without credit.
func (w *walker) subscribe(name string, code protocol.Code) {
	w.t.Helper()
	id := w.random.Uint64N(4)
	m := &protocol.Subscribe{Sub: id, Patterns: []string{name}}
	if name == "a.*" {
		code = 0 // a pattern is fine here
	}

	if w.random.IntN(4) == 0 {
		m.Start = 99
		if code == 0 {
			code = protocol.CodeInvalid
		}
	}

	if code == 0 && w.subs[id] {
		code = protocol.CodeInvalid
	}
	if code == 0 {
		w.subs[id] = true
	}
	w.ask(m, code, protocol.KindSubscribed)
}

// compare compares the broker's state with the model.
func (w *walker) compare() {
	list, ok := w.n.Dial(w.t, "admin").Request(&protocol.TopicList{}).(*protocol.Topics)
	if !ok || len(list.Topics) != len(w.topics) {
		w.t.Fatalf("%+v, want %v", list, w.topics)
	}
	for _, info := range list.Topics {
		if records, ok := w.topics[info.Name]; !ok || info.Offsets[0].Next != int64(records) {
			w.t.Errorf("%s has %d records, want %d", info.Name, info.Offsets[0].Next, records)
		}
	}
}
