package integration

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/audit"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// The tenant may read the shared dead-letter topic and the topic "own", but not "foreign".
const sharedLettersPolicy = `
bindings:
  - identity: spiffe://test.example/client/admin
    allow: [{verbs: [admin, observe]}, {verbs: [publish, subscribe, consume, manage], topics: [">"], groups: [">"]}]
  - identity: spiffe://test.example/client/tenant
    allow: [{verbs: [subscribe, consume], topics: [letters, own], groups: [">"]}]
`

// readPaths has every way in which a client gets record bodies. Each returns what the tenant receives of "letters".
var readPaths = map[string]func(*testing.T, *brokertest.Node) string{
	"subscription": func(t *testing.T, n *brokertest.Node) string {
		options := client.SubscribeOptions{Topics: []string{"letters"}, From: client.Earliest()}
		sub, err := clientAt(t, n, "tenant").Subscribe(t.Context(), options)
		noError(t, err)
		defer sub.Close()

		first, err := sub.Next(t.Context())
		noError(t, err)
		return string(first.Body)
	},
	"consumer": func(t *testing.T, n *brokertest.Node) string {
		consumer, err := clientAt(t, n, "tenant").OpenConsumer(t.Context(), "readers", client.ConsumeOptions{})
		noError(t, err)
		defer consumer.Close()

		first, err := consumer.Next(t.Context())
		noError(t, err)
		return string(first.Body)
	},
	"parked records": func(t *testing.T, n *brokertest.Node) string { return peekDead(t, n, "parking") },
	"dead letters":   func(t *testing.T, n *brokertest.Node) string { return peekDead(t, n, "rejecting") },
	"HTTPS read":     httpsPath("GET", "/v1/topics/letters/records?from=earliest"),
	"HTTPS take":     httpsPath("POST", "/v1/groups/readers/take?max=10&wait=5s"),
	"HTTPS parked":   httpsPath("GET", "/v1/groups/parking/dead-letters?bodies"),
	"Kafka fetch": func(t *testing.T, n *brokertest.Node) string {
		partitions := []kmsg.FetchRequestTopicPartition{{PartitionMaxBytes: 1 << 20}}
		request := &kmsg.FetchRequest{Version: 4, MinBytes: 1, MaxBytes: 1 << 20,
			Topics: []kmsg.FetchRequestTopic{{Topic: "letters", Partitions: partitions}}}
		response := kafkatest.Do[*kmsg.FetchResponse](kafkatest.Dial(t, n, "tenant"), request)
		return string(response.Topics[0].Partitions[0].RecordBatches)
	},
}

func httpsPath(method, path string) func(*testing.T, *brokertest.Node) string {
	return func(t *testing.T, n *brokertest.Node) string {
		return webtest.Dial(t, n, "tenant").Do(method, path, "").Want(200).Body
	}
}

// peekDead returns the dead records that the tenant sees in a group. The list must say that it is incomplete.
func peekDead(t *testing.T, n *brokertest.Node, group string) string {
	var seen strings.Builder
	for record, err := range clientAt(t, n, "tenant").Groups().PeekDeadRecords(t.Context(), group) {
		if errors.Is(err, client.ErrHidden) {
			return seen.String()
		}
		noError(t, err)
		fmt.Fprintf(&seen, "%s\n", record.Body)
	}

	t.Error("the list of dead records does not say that some are hidden")
	return seen.String()
}

// shareLetters writes dead letters of "foreign", "own" and "foreign" into "letters". The group "rejecting" has written
// them, "parking" has parked them, and "readers" has yet to read them.
func shareLetters(t *testing.T, admin *client.Client) {
	ctx := t.Context()
	for _, name := range []string{"foreign", "own", "letters"} {
		noError(t, clienttest.ErrOf(admin.Topics().Create(ctx, name, client.TopicSpec{})))
	}

	var rejecters []*client.Consumer
	for _, group := range []struct {
		name string
		spec client.GroupSpec
	}{
		{"rejecting", client.GroupSpec{Topics: []string{"foreign", "own"}, DeadLetter: "letters"}},
		{"parking", client.GroupSpec{Topics: []string{"letters"}}},
	} {
		noError(t, clienttest.ErrOf(admin.Groups().Create(ctx, group.name, group.spec, client.Earliest())))
		consumer, err := admin.OpenConsumer(ctx, group.name, client.ConsumeOptions{})
		noError(t, err)
		defer consumer.Close()
		rejecters = append(rejecters, consumer)
	}

	for _, name := range []string{"foreign", "own", "foreign"} {
		noError(t, clienttest.ErrOf(admin.Publish(ctx, name, client.Record{Body: []byte("body of " + name)})))
		for _, consumer := range rejecters {
			job, err := consumer.Next(ctx)
			noError(t, err)
			noError(t, job.Term(ctx, "rejected"))
		}
	}

	readers := client.GroupSpec{Topics: []string{"letters"}}
	noError(t, clienttest.ErrOf(admin.Groups().Create(ctx, "readers", readers, client.Earliest())))
}

func TestEveryReadPathHidesAuditsAndCharges(t *testing.T) {
	suite.Need(t, suite.Check)
	for name, read := range readPaths {
		t.Run(name, func(t *testing.T) {
			var auditLog bytes.Buffer
			options := brokertest.Options{Policy: sharedLettersPolicy, Audit: &audit.Options{Writer: &auditLog}}
			withAllPorts(t, options, func(t *testing.T, n *brokertest.Node) {
				const tenant = "spiffe://test.example/client/tenant"
				admin := clientAt(t, n, "admin")
				shareLetters(t, admin)

				got := read(t, n)
				if !strings.Contains(got, "body of own") || strings.Contains(got, "body of foreign") {
					t.Errorf("the tenant got %q, want only the body of its own dead letter", got)
				}

				time.Sleep(2 * time.Second) // The rates are those of whole seconds.
				if traffic := trafficOf(t, admin, tenant); traffic.Read.BytesPerSecond == 0 {
					t.Errorf("the read quota counts nothing: %+v", traffic)
				}

				n.Close()
				if topics := auditedReads(t, auditLog.String(), tenant); !slices.Equal(topics, []string{"letters"}) {
					t.Errorf("the audit log has reads of %q, want one of letters", topics)
				}
			})
		})
	}
}

// A worker's error message often quotes the record that it failed on.
func TestRetriesHideTheReasonsOfHiddenDeadLetters(t *testing.T) {
	withAllPorts(t, brokertest.Options{Policy: sharedLettersPolicy}, func(t *testing.T, n *brokertest.Node) {
		admin := clientAt(t, n, "admin")
		shareLetters(t, admin)

		consumer, err := admin.OpenConsumer(t.Context(), "readers", client.ConsumeOptions{})
		noError(t, err)
		for range 3 {
			job, err := consumer.Next(t.Context())
			noError(t, err)
			job.NackWith(client.NackOptions{Delay: new(time.Hour), Reason: string(job.Body)})
		}
		noError(t, consumer.Close())

		for identity, want := range map[string][]string{
			"admin":  {"body of foreign", "body of foreign", "body of own"},
			"tenant": {"", "", "body of own"},
		} {
			info, err := clientAt(t, n, identity).Groups().Get(t.Context(), "readers")
			noError(t, err)

			var reasons []string
			for _, retry := range info.Retries.List {
				reasons = append(reasons, retry.Reason)
			}
			slices.Sort(reasons)
			if !slices.Equal(reasons, want) {
				t.Errorf("%s sees the reasons %q, want %q", identity, reasons, want)
			}
		}
	})
}

// auditedReads returns the topics in an identity's read lines.
func auditedReads(t *testing.T, auditLog, identity string) (topics []string) {
	for text := range strings.Lines(auditLog) {
		var line auditLine
		noError(t, json.Unmarshal([]byte(text), &line))
		if line.Event == audit.Read && line.Identity == identity {
			topics = append(topics, line.Resource)
		}
	}
	return topics
}
