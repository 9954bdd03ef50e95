package web_test

import (
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/pagetest"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// post sends a form with names and values in turn.
func post(h *webtest.Client, path string, fields ...string) webtest.Response {
	form := url.Values{}
	for field := range slices.Chunk(fields, 2) {
		form.Add(field[0], field[1])
	}
	return h.Do("POST", "/"+path, form.Encode())
}

func topicDetails(t *testing.T, s *pagetest.Site, ops *webtest.Client) {
	see(t, get(ops, "topic?name=orders.eu"), 200, "Next offset Records 0 0 10 10 ", "audit 10 billing 10 purge 7 ")
	see(t, get(ops, "topic?name=orders.secret&seen=0"), 200, "billing 100", "!audit")
	see(t, get(ops, "topic?name=paged"), 200, "No group", "!billing")
	see(t, get(s.Client("billing"), "topic?name=orders.eu"), 200, "billing 10 ", "!audit")
	kafkatest.Do[kmsg.Response](kafkatest.Dial(t, s.Nodes["n1"], "ops"), &kmsg.OffsetCommitRequest{Version: 2,
		Group: "flink", Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{{Topic: "orders.secret",
			Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 40}}}}})
	see(t, get(ops, "topic?name=orders.secret"), 200, "flink Kafka 60 ")
	see(t, get(ops, "topic?name=orders.eu"), 200, "!flink")
}

func bodySearch(t *testing.T, s *pagetest.Site, ops *webtest.Client) {
	if got := follow(ops, "topic?name=paged&text="+url.QueryEscape(`"id":3`), "onward"); len(got) != 111 {
		t.Errorf("%d bodies have an id that starts with 3, want 111", len(got))
	}
	s.Publish("long", client.Record{Body: []byte(strings.Repeat("é", 5000) + "a needle")}, client.Record{})
	see(t, get(ops, "topic?name=long&text=needle"), 200, "…éé", "éa needle", "!tombstone")
}

func createAndPublish(t *testing.T, s *pagetest.Site, ops *webtest.Client) {
	billing, shop := s.Client("billing"), s.Client("shop")
	see(t, get(ops, "topics"), 200, "New topic")
	see(t, get(shop, "topics"), 200, "!New topic")
	see(t, post(shop, "new-topic", "name", "orders.made"), 403, "The policy denies this")
	see(t, post(ops, "new-topic", "name", pagetest.Attack, "max_age", "soon").Want(400, `value="soon"`), 400, "max_age")
	see(t, post(ops, "new-topic", "name", "orders.made", "partitions", "2", "max_age", "7d", "max_bytes", ""), 200,
		"The topic was created", "Partitions 2 Retention 7 days")
	see(t, post(ops, "new-topic", "name", "orders.eu"), 409, "exists")

	const path = "publish?topic=orders.made"
	see(t, get(shop, "topic?name=orders.made"), 200, "Publish…")
	see(t, get(billing, "topic?name=orders.made"), 200, "!Publish…")
	see(t, post(billing, path, "body", "denied"), 403)
	see(t, post(shop, path, "body", pagetest.Attack, "header_name", "", "header_value", "eu"), 400, "needs a name",
		pagetest.Attack)
	see(t, post(shop, path, "body", "x", "header_name", "waxwing-x", "header_value", "1"), 400, "waxwing-")
	see(t, post(shop, path, "body", "only more rows", "more", ""), 200, "only more rows", "!Published")
	for range 2 { // A double click sends the form twice.
		see(t, post(shop, path, "nonce", "n", "key", "k", "body", "one\r\ntwo", "header_name", "region ",
			"header_value", " eu", "header_name", "", "header_value", "", "header_name", "b", "header_value", "c=d"),
			200, "Published")
	}
	got := ops.Do("GET", "/v1/topics/orders.made/records", "").Want(200, `"key":"k","headers":[{"name":"region",`+
		`"value":"eu"},{"name":"b","value":"c=d"}],"body":"one\ntwo","publisher":"spiffe://test.example/client/shop"`)
	if strings.Count(got.Body, "\n") != 1 {
		t.Errorf("want one record: %s", got.Body)
	}
}

func pauseAndReset(t *testing.T, s *pagetest.Site, ops *webtest.Client) {
	see(t, get(s.Client("billing"), "group?name=billing"), 200, "billing without a worker", "!Reset")
	see(t, get(ops, "group?name=audit"), 200, "audit Pause Reset…")
	see(t, post(ops, "pause?group=audit", "paused", "true"), 200, "is paused", "State paused", "Resume")
	see(t, post(ops, "pause?group=audit", "paused", "false"), 200, "was resumed", "!paused")

	const path = "reset?group=audit"
	see(t, post(ops, path, "to", pagetest.Attack), 400, "earliest")
	resets := find(see(t, post(ops, path, "to", "latest"), 200, "skips up to 10 records"),
		`name="resets" value="(.*?)"`)[0]
	see(t, get(ops, "group?name=audit"), 200, "Lag 10 ")
	see(t, post(ops, path, "to", "latest", "resets", resets), 200, "was reset", "Lag 0 ")
	see(t, post(ops, path, "to", "earliest", "resets", resets), 409, "reset in the meantime")
	resets = find(see(t, post(ops, path, "to", "-1h"), 200, "10 records again"), `name="resets" value="(.*?)"`)[0]
	see(t, post(ops, path, "to", "-1h", "resets", resets), 200, "Lag 10 ")
}

// harmlessCommands looks at the pages that could offer to acknowledge or to purge records.
func harmlessCommands(t *testing.T, s *pagetest.Site, ops *webtest.Client) {
	s.Publish("failing", make([]client.Record, 1001)...)
	s.Group("failing", "failing", "")
	s.Reject("failing", make([]string, 1001)...)
	harmless := regexp.MustCompile(`^(waxwing (sub --from|dlq replay|pub|\w+ create) |curl [^ ]+ me.crt )`)
	for _, path := range []string{"group?name=audit", "topic?name=orders.eu", "confirm?group=failing&op=purge",
		"confirm?group=failing&op=replay"} {
		for _, command := range find(get(ops, path).Want(200).Body, `class="command"><code>(.*?)</code>`) {
			if !harmless.MatchString(command) {
				t.Errorf("%s offers: %s", path, command)
			}
		}
	}
}
