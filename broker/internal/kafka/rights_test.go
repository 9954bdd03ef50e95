package kafka_test

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
)

// rightsPolicy gives "no-VERB" every other verb, "no-nothing" all of them, and "outsider" all of them on other names.
func rightsPolicy() string {
	var roles, bindings strings.Builder
	add := func(name, verbs, names string) {
		fmt.Fprintf(&roles, "  %s:\n    allow:\n      - {verbs: [observe, admin]}\n", name)
		for verb := range strings.FieldsSeq(verbs) {
			resources := fmt.Sprintf("topics: [%q]", names)
			switch verb {
			case "consume":
				resources += fmt.Sprintf(", groups: [%q]", names)
			case "transact":
				resources = fmt.Sprintf("transactional_ids: [%q]", names)
			}
			fmt.Fprintf(&roles, "      - {verbs: [%s], %s}\n", verb, resources)
		}

		fmt.Fprintf(&bindings, "  - {identity: 'spiffe://test.example/client/%s', roles: [%[1]s]}\n", name)
	}

	const all = "publish subscribe consume manage transact"
	for verb := range strings.FieldsSeq(all + " nothing") {
		add("no-"+verb, strings.Replace(all, verb, "", 1), ">")
	}

	add("outsider", all, "other.>")
	return "roles:\n" + roles.String() + "bindings:\n" + bindings.String()
}

var (
	denied = regexp.MustCompile(`"ErrorCode":(29|30|53),`)
	// These requests need no right. They must not show a name that the caller may not use.
	open = []kmsg.Key{kmsg.ApiVersions, kmsg.DescribeCluster, kmsg.DescribeLogDirs, kmsg.ListGroups,
		kmsg.ShareGroupHeartbeat,
		kmsg.ListPartitionReassignments, kmsg.DescribeQuorum, kmsg.DescribeACLs, kmsg.CreateACLs, kmsg.DeleteACLs,
		kmsg.ListTransactions, kmsg.DescribeTransactions} // the last two for those who observe
)

func TestNoRequestWorksWithoutItsRight(t *testing.T) {
	inBubble(t, brokertest.Options{Policy: rightsPolicy()}, func(t *testing.T, c *brokertest.Cluster) {
		root, outsider := kafkatest.Dial(t, c.Nodes["n1"], "no-nothing"), kafkatest.Dial(t, c.Nodes["n1"], "outsider")
		lacking := map[policy.Verb]*kafkatest.Client{}
		for _, v := range []policy.Verb{policy.Publish, policy.Subscribe, policy.Consume, policy.Manage, policy.Transact} {
			lacking[v] = kafkatest.Dial(t, c.Nodes["n1"], "no-"+v.String())
		}

		store, _, _ := c.Nodes["n1"].Parts()
		for call, version := range versions {
			createSampleTopic(root)
			q, before := sample(call.Key, version, 1, 1), store.Replica.View().Applied()
			check := func(who string, k *kafkatest.Client, wantDenied bool) string {
				text := asText(kafkatest.Do[kmsg.Response](k, q))
				if denied.MatchString(text) != wantDenied {
					t.Errorf("%s version %d %s: %.400s", call.Key.Name(), version, who, text)
				}
				return text
			}

			text := check("with rights on other names", outsider, !slices.Contains(open, call.Key))
			if call.Right.Verb == 0 && call.Key != kmsg.ListTransactions && strings.Contains(text, sampleName) {
				t.Errorf("%s version %d shows a hidden name: %s", call.Key.Name(), version, text)
			}
			if call.Right.Verb != 0 && call.Right.Or == nil {
				check("with all other rights", lacking[call.Right.Verb], true)
			}
			if store.Replica.View().Applied() != before {
				t.Errorf("%s version %d has written to the log without the right", call.Key.Name(), version)
			}
			check("with the right", root, false)
		}
	})
}

func TestHiddenTopicsStayHidden(t *testing.T) {
	var log brokerLog
	inBubble(t, brokertest.Options{Policy: rightsPolicy(), Change: log.attach}, func(t *testing.T, c *brokertest.Cluster) {
		root, outsider := kafkatest.Dial(t, c.Nodes["n1"], "no-nothing"), kafkatest.Dial(t, c.Nodes["n1"], "outsider")
		byName := sample(kmsg.Metadata, 12, 1, 1)
		missing := asText(kafkatest.Do[kmsg.Response](outsider, byName))
		log.want(t, "denied.*outsider.*orders.*reason=")
		createSampleTopic(root)
		if hidden := asText(kafkatest.Do[kmsg.Response](outsider, byName)); hidden != missing {
			t.Errorf("a hidden topic is %s, a missing one %s", hidden, missing)
		}

		id := kafkatest.Do[*kmsg.MetadataResponse](root, byName).Topics[0].TopicID
		for _, q := range []kmsg.Request{&kmsg.MetadataRequest{}, &kmsg.MetadataRequest{Version: 12},
			&kmsg.MetadataRequest{Version: 12, Topics: []kmsg.MetadataRequestTopic{{TopicID: id}}},
			&kmsg.DescribeLogDirsRequest{},
			&kmsg.DeleteTopicsRequest{Version: 6, Topics: []kmsg.DeleteTopicsRequestTopic{{TopicID: id}}}} {
			for _, k := range []*kafkatest.Client{outsider, root} {
				if text := asText(kafkatest.Do[kmsg.Response](k, q)); strings.Contains(text, sampleName) != (k == root) {
					t.Errorf("%T, with the right: %v: %.400s", q, k == root, text)
				}
			}
		}
	})
}
