package web_test

import (
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// TestKEDAPage polls a follower as KEDA's metrics-api scaler would, with the URL, value and ACL of the guide.
func TestKEDAPage(t *testing.T) {
	suite.Need(t, suite.Check)
	page, err := os.ReadFile("../../../docs/guides/keda.md")
	if err != nil {
		t.Fatal(err)
	}
	find := func(pattern string) string {
		match := regexp.MustCompile(pattern).FindSubmatch(page)
		if match == nil {
			t.Fatalf("the guide has nothing that matches %s", pattern)
		}
		return string(match[1])
	}

	c := brokertest.StartCluster(t, brokertest.Options{AllPorts: true, Nodes: 3, Policy: `
bindings:
  - identity: spiffe://test.example/client/app
    allow: [{verbs: [manage, publish, consume], topics: [">"], groups: [">"]}, {verbs: [admin]}]
  - identity: spiffe://test.example/client/keda
    allow: [` + find(`- (\{verbs: .*)`) + `]`})
	keda := webtest.Dial(t, c.Followers()[0], "keda")
	expectValue := func(when string, want float64) {
		t.Helper()
		var value any
		keda.Do("GET", find(`url: https://[^/]+(\S+)`), "").Want(http.StatusOK).Decode(&value)
		for field := range strings.SplitSeq(find(`valueLocation: (\S+)`), ".") {
			object, _ := value.(map[string]any)
			value = object[field]
		}
		if value != want {
			t.Errorf("%s, KEDA reads %v, want %v", when, value, want)
		}
	}

	ctx := t.Context()
	app := c.Native("app")
	if _, err := app.Topics().Create(ctx, "jobs", client.TopicSpec{Queue: true}); err != nil {
		t.Fatal(err)
	}
	group := client.GroupSpec{Topics: []string{"jobs"}}
	if _, _, err := app.Groups().CreateIfMissing(ctx, "workers", group, client.Earliest()); err != nil {
		t.Fatal(err)
	}
	expectValue("with an empty queue", 0)

	if _, err := app.Publish(ctx, "jobs", client.Record{Body: []byte("job")}); err != nil {
		t.Fatal(err)
	}
	expectValue("without a worker", 1)

	worker, err := app.OpenConsumer(ctx, "workers", client.ConsumeOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer worker.Close()
	jobs, err := worker.Fetch(ctx, 1, time.Minute)
	if err != nil || len(jobs) != 1 {
		t.Fatalf("fetched %d records: %v", len(jobs), err)
	}
	expectValue("while the record is processed", 1)

	jobs[0].Ack()
	if err := worker.Flush(ctx); err != nil {
		t.Fatal(err)
	}
	expectValue("after the acknowledgement", 0)
}
