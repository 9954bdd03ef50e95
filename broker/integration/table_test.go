package integration

import (
	"fmt"
	"testing"

	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// requestOf is a good request of a kind on a topic.
func requestOf(t *testing.T, k protocol.Kind, topicName string) protocol.Message {
	switch k {
	case protocol.KindPublish:
		return &protocol.Publish{Batches: []protocol.PublishBatch{{Topic: topicName, Count: 1,
			Records: batch.AppendRecord(nil, &batch.Record{Body: []byte("b")})}}}
	case protocol.KindTopicResolve:
		return &protocol.TopicResolve{Names: []string{topicName}, Create: true}
	case protocol.KindPlainPublish:
		return &protocol.PlainPublish{Topic: topicName, Batches: []protocol.PlainBatch{{Count: 1, Records: recordOf("b")}}}
	case protocol.KindSchedule:
		return &protocol.Schedule{Topic: topicName, Records: batch.AppendRecord(nil, &batch.Record{Body: []byte("b")})}
	case protocol.KindSubscribe:
		return &protocol.Subscribe{Sub: 1, Patterns: []string{topicName}}
	case protocol.KindUnsubscribe:
		return &protocol.Unsubscribe{Sub: 1}
	case protocol.KindTopicCreate:
		return &protocol.TopicCreate{Name: topicName}
	case protocol.KindTopicGet:
		return &protocol.TopicGet{Name: topicName}
	case protocol.KindTopicPreview:
		return &protocol.TopicPreview{Name: topicName}
	case protocol.KindTopicCheck:
		return &protocol.TopicCheck{Name: topicName}
	case protocol.KindTopicAlter:
		return &protocol.TopicAlter{Name: topicName,
			Spec: protocol.TopicSpec{MaxRecords: 5}}
	case protocol.KindTopicDelete:
		return &protocol.TopicDelete{Name: topicName}
	case protocol.KindTopicUnprotect:
		return &protocol.TopicUnprotect{Name: topicName}
	case protocol.KindTopicDetach:
		return &protocol.TopicDetach{Name: topicName, Group: "billing"}
	case protocol.KindTopicPurge:
		return &protocol.TopicPurge{Name: topicName}
	case protocol.KindImportBegin:
		return &protocol.ImportBegin{Name: topicName}
	case protocol.KindImportPositions:
		return &protocol.ImportPositions{Name: topicName}
	case protocol.KindImportPlan:
		return &protocol.ImportPlan{Name: topicName}
	case protocol.KindImportAppend:
		return &protocol.ImportAppend{Name: topicName}
	case protocol.KindImportEnd:
		return &protocol.ImportEnd{Name: topicName}
	case protocol.KindImportAbort:
		return &protocol.ImportAbort{Name: topicName}
	case protocol.KindGroupCreate:
		return &protocol.GroupCreate{Name: topicName, Spec: protocol.GroupSpec{Topics: []string{"mine"}},
			Start: protocol.StartEarliest}
	case protocol.KindGroupGet:
		return &protocol.GroupGet{Name: topicName}
	case protocol.KindGroupPreview:
		return &protocol.GroupPreview{Name: topicName}
	case protocol.KindGroupPause:
		return &protocol.GroupPause{Name: topicName}
	case protocol.KindGroupDelete:
		return &protocol.GroupDelete{Name: topicName}
	case protocol.KindGroupAlter:
		return &protocol.GroupAlter{Name: topicName, Reset: []string{"max_deliver"}}
	case protocol.KindGroupReset:
		return &protocol.GroupReset{Name: topicName, Start: protocol.StartEarliest, Dry: true}
	case protocol.KindDeadList:
		return &protocol.DeadList{Group: topicName}
	case protocol.KindRecordGet:
		return &protocol.RecordGet{Topic: topicName}
	case protocol.KindRecordChange:
		return &protocol.RecordChange{Group: topicName, Op: protocol.RecordRetry, All: true}
	case protocol.KindDeadSettle:
		return &protocol.DeadSettle{Group: topicName, Op: protocol.DeadReplay, Items: []protocol.DeadItem{{ID: 1}}}
	case protocol.KindConsume:
		return &protocol.Consume{Sub: 1, Group: topicName, Window: 1}
	case protocol.KindTake:
		return &protocol.Take{Sub: 1, Group: topicName, Max: 1}
	case protocol.KindTakeSettle:
		return &protocol.TakeSettle{Group: topicName}
	case protocol.KindRequest:
		return askFor(topicName, "b")
	case protocol.KindRespond:
		return &protocol.Respond{Sub: 1, Pattern: topicName, Window: 1}
	case protocol.KindPolicyApply:
		return &protocol.PolicyApply{Expect: 1, Document: []byte(brokertest.Policy)}
	case protocol.KindPolicyExplain:
		return &protocol.PolicyExplain{Action: "publish", Resource: topicName}
	case protocol.KindTokenCreate:
		return &protocol.TokenCreate{Spec: protocol.TokenSpec{Identity: "new"}}
	case protocol.KindTransactionAbort:
		return &protocol.TransactionAbort{ID: "id"}
	case protocol.KindTokenRemove:
		return &protocol.TokenRemove{ID: "0123456789abcdef"}
	case protocol.KindRevoke:
		return &protocol.Revoke{Entry: protocol.Revocation{
			Identity: "spiffe://test.example/client/gone"}}
	}
	return protocol.New(k)
}

// free are the kinds that every identified client may send, and what they answer.
var free = map[protocol.Kind]protocol.Kind{
	protocol.KindUnsubscribe: protocol.KindOK, protocol.KindPing: protocol.KindPong,
	protocol.KindTopicList:     protocol.KindTopics,
	protocol.KindPolicyExplain: protocol.KindDecision, protocol.KindWhoAmI: protocol.KindIdentity,
	protocol.KindCredit: 0, protocol.KindDemand: 0, protocol.KindPong: 0,
	// no such record
	protocol.KindScheduleList: protocol.KindSchedules, protocol.KindScheduleCancel: protocol.KindError,
	protocol.KindGroupList: protocol.KindGroups, protocol.KindSettle: protocol.KindError,
	protocol.KindAnswer: protocol.KindError, protocol.KindTransactionList: protocol.KindTransactions,
	protocol.KindFence: protocol.KindError, // no signature
}

// TestEveryKindNeedsItsRight sends each kind of the table without any right, with every right but
// the one it needs, and with just that one.
//
// Catalogue: A-01.
func TestEveryKindNeedsItsRight(t *testing.T) {
	suite.Need(t, suite.Check)
	n := brokertest.Start(t, brokertest.Options{Policy: brokertest.PolicyFor("nobody", "publish", "elsewhere")})
	admin := n.Dial(t, "admin")
	for _, name := range []string{"mine", "deleted"} {
		if m := admin.Request(&protocol.TopicCreate{Name: name}); brokertest.Code(m) != 0 {
			t.Fatalf("%#v", m)
		}
	}

	for k, verb := range requestKinds() {
		t.Run(k.String(), func(t *testing.T) {
			topicName := "mine"
			if k == protocol.KindTopicDelete {
				topicName = "deleted"
			}

			if want, ok := free[k]; ok {
				if want != 0 {
					if m := n.Dial(t, "stranger").Request(requestOf(t, k, topicName)); m.Kind() != want {
						t.Errorf("without rights: %#v", m)
					}
				}
				return
			}

			if verb == "" {
				t.Fatalf("%v needs no right and is not on the list of those", k)
			}
			if m := n.Dial(t, "stranger").Request(requestOf(t, k, topicName)); brokertest.Code(
				m) != protocol.CodeDenied {
				t.Errorf("without rights: %#v", m)
			}
			if m := n.Dial(t, "stranger").Request(requestOf(t, k, "no.such.topic")); brokertest.Code(
				m) != protocol.CodeDenied {
				t.Errorf("without rights, a name that is not there: %#v", m)
			}
		})
	}

	// The wrong right and the right one, verb by verb.
	for _, v := range policy.Verbs() {
		n.SetPolicy(t, policyWithVerb(v))
		for k, verb := range requestKinds() {
			if _, ok := free[k]; ok {
				continue
			}

			request := requestOf(t, k, "mine")
			switch k {
			case protocol.KindTopicDelete:
				request = requestOf(t, k, "scratch")
				if m := admin.Request(&protocol.TopicCreate{Name: "scratch", IfNotExists: true}); brokertest.Code(
					m) != 0 {
					t.Fatalf("%#v", m)
				}
			case protocol.KindPolicyApply: // the same document again
				current := n.Replica.View().Policy()
				request = &protocol.PolicyApply{Expect: current.Version, Force: true, Document: current.Document}
			}

			m := n.Dial(t, "one-verb").Request(request)
			denied := brokertest.Code(m) == protocol.CodeDenied
			onTopic := v.HasResource() && v != policy.Transact
			enough := verb == v.String() && v != policy.Import // An import needs manage and publish as well.
			may := enough || (k == protocol.KindTopicGet || k == protocol.KindRecordGet) && onTopic ||
				k == protocol.KindTopicCheck && (onTopic || v == policy.Admin) ||
				k == protocol.KindGroupPreview && (v == policy.Consume || v == policy.Manage || v == policy.Admin) ||
				k == protocol.KindGroupGet && v == policy.Consume || v == policy.Issue &&
				(k == protocol.KindTokenList || k == protocol.KindTokenRemove || k == protocol.KindCertList)
			if denied == may {
				t.Errorf("%v with only %v: %#v", k, v, m)
			}
		}
	}
}

// ruleFor is a rule with one verb on everything.
func ruleFor(v policy.Verb) string {
	switch {
	case v == policy.Issue:
		return `{verbs: [issue], identities: ["spiffe://test.example/client/*"]}`
	case v == policy.Transact:
		return `{verbs: [transact], transactional_ids: [">"]}`
	case v.HasGroups():
		return fmt.Sprintf(`{verbs: [%v], topics: [">"], groups: [">"]}`, v)
	case v.HasResource():
		return fmt.Sprintf(`{verbs: [%v], topics: [">"]}`, v)
	}
	return fmt.Sprintf("{verbs: [%v]}", v)
}

// policyWithVerb gives one-verb one verb on everything.
func policyWithVerb(v policy.Verb) string {
	on := ruleFor(v)
	return brokertest.PolicyFor("nobody", "publish",
		"elsewhere") + fmt.Sprintf("  - identity: \"spiffe://test.example/client/one-verb\"\n    allow:\n      - %s\n",
		on)
}
