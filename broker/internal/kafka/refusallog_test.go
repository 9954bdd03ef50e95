package kafka_test

import (
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/kafkaprobe"
	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
)

// Revoked Kafka clients reconnect without end. One of them must not hide the others of its host in the log.
func TestEachRevokedClientOfAHostIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file, err := os.Create(filepath.Join(t.TempDir(), "log"))
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()

		c := brokertest.StartCluster(t, brokertest.Options{AllPorts: true, Memory: true, Change: func(o *node.Options) {
			o.Logger = slog.New(slog.NewTextHandler(file, nil))
		}})
		for _, name := range []string{"orders", "billing"} {
			who := "spiffe://test.example/client/" + name
			_, err := admin.New(c.Native("admin")).Revocations().Add(t.Context(), admin.Revocation{Identity: who},
				admin.RevokeOptions{})
			if err != nil {
				t.Fatal(err)
			}

			for range 3 {
				if _, err := kafkatest.Dial(t, c.Nodes["n1"], name).Conn.Read(make([]byte, 1)); err == nil {
					t.Fatal("a revoked client got an answer")
				}
			}

			synctest.Wait()
			log, err := os.ReadFile(file.Name())
			if n := strings.Count(string(log), "reason=revoked identity="+who); err != nil || n != 1 {
				t.Errorf("%d lines about %s, want 1 (%v):\n%s", n, name, err, log)
			}
		}
	})
}

func TestRefusalsAreInTheLogAndInTheReport(t *testing.T) {
	var log brokerLog
	inBubble(t, brokertest.Options{Policy: rightsPolicy() +
		"  - {identity: spiffe://test.example/client/no-nothing, deny: [{verbs: [manage], topics: [secret]}]}\n",
		Change: log.attach}, func(t *testing.T, c *brokertest.Cluster) {
		k := kafkatest.Dial(t, c.Nodes["n1"], "no-nothing")
		report := func() string {
			r, err := kafkaprobe.Ask(kafkatest.Dial(t, c.Nodes["n1"], "no-nothing").Conn)
			if err != nil {
				t.Fatal(err)
			}
			return strings.Join(r.Refusals, "\n")
		}

		createSampleTopic(k)
		createSampleTopic(k)
		for _, key := range []kmsg.Key{kmsg.JoinGroup, kmsg.Heartbeat} {
			kafkatest.Do[kmsg.Response](k, sample(key, 4, 1, 1))
		}

		kafkatest.Do[kmsg.Response](k, &kmsg.MetadataRequest{Version: 4,
			Topics: []kmsg.MetadataRequestTopic{{Topic: new("missing")}}})
		if got := report(); got != "" {
			t.Errorf("errors that clients expect are refusals: %s", got)
		}

		commit := sample(kmsg.OffsetCommit, 8, 1, 1).(*kmsg.OffsetCommitRequest)
		commit.Topics[0].Partitions[0].Metadata = new(strings.Repeat("x", 5000))
		for pattern, q := range map[string]kmsg.Request{
			`Produce orders.*error (2|87)\b.*batch`:          sample(kmsg.Produce, 9, 1, 1),
			`JoinGroup orders.*error 26.*from 1 s to 30 min`: &kmsg.JoinGroupRequest{Group: "orders"},
			`FindCoordinator.*error 24.*1 to 255 bytes`:      &kmsg.FindCoordinatorRequest{},
			`OffsetCommit orders orders.*error 12.*4096`:     commit,
			`ConsumerGroupHeartbeat g .*42.*empty list`:      &kmsg.ConsumerGroupHeartbeatRequest{Group: "g"},
			`ShareGroupHeartbeat g .*35.*share groups`:       &kmsg.ShareGroupHeartbeatRequest{GroupID: "g"},
			`DescribeConfigs g .*42.*consumer_session_timeout`: &kmsg.DescribeConfigsRequest{
				Resources: []kmsg.DescribeConfigsRequestResource{
					{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "g"}}},
			`Metadata a/b.*error 17.*cannot contain`: &kmsg.MetadataRequest{
				Topics: []kmsg.MetadataRequestTopic{{Topic: new("a/b")}}},
			`Fetch a/b.*error 17.*cannot contain`: &kmsg.FetchRequest{Version: 4, Topics: []kmsg.FetchRequestTopic{
				{Topic: "a/b", Partitions: make([]kmsg.FetchRequestTopicPartition, 1)}}},
			`CreateTopics new.*error 37.*partition`: &kmsg.CreateTopicsRequest{
				Topics: []kmsg.CreateTopicsRequestTopic{{Topic: "new", ReplicationFactor: 1}}},
			`secret.*bindings\[7\]\.deny\[0\]`: &kmsg.DeleteTopicsRequest{TopicNames: []string{"secret"}},
		} {
			kafkatest.Do[kmsg.Response](k, q)
			log.want(t, "no-nothing.*"+pattern)
			if got := report(); !regexp.MustCompile(pattern).MatchString(got) {
				t.Errorf("the report lacks %q: %s", pattern, got)
			}
		}

		if r, err := kafkaprobe.Ask(kafkatest.Dial(t, c.Nodes["n1"], "outsider").Conn); err != nil || len(r.Refusals) > 0 {
			t.Errorf("the report of another identity: %+v, %v", r, err)
		}
	})
}
