package web_test

import (
	"encoding/json"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/pagetest"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// withJobs runs a test on a cluster whose topic jobs has 70 records for the group workers.
func withJobs(t *testing.T, spec client.TopicSpec, test func(*testing.T, *pagetest.Site, *webtest.Client)) {
	synctest.Test(t, func(t *testing.T) {
		s := pagetest.New(t, brokertest.Options{Memory: true})
		s.Topic("jobs", spec)
		s.Group("workers", "jobs", "")
		s.Publish("jobs", pagetest.Orders(70)...)
		test(t, s, s.Client("ops"))
	})
}

// submit posts the hidden fields of a form, and further names and values.
func submit(h *webtest.Client, path, form string, fields ...string) webtest.Response {
	values := find(form, `type="hidden" name="\w+" value="(.*?)"`)
	for i, name := range find(form, `type="hidden" name="(\w+)"`) {
		fields = append(fields, name, values[i])
	}
	return post(h, path, fields...)
}

func TestResetCountsRecordsBehindARunningJob(t *testing.T) {
	withJobs(t, client.TopicSpec{}, func(t *testing.T, s *pagetest.Site, ops *webtest.Client) {
		worker, err := s.Ops.OpenConsumer(t.Context(), "workers", client.ConsumeOptions{})
		clienttest.Check(t, err)
		defer worker.Close()

		for range 61 {
			job, err := worker.Next(t.Context())
			clienttest.Check(t, err)
			if job.Offset > 0 {
				clienttest.Check(t, job.AckSync(t.Context()))
			}
		}

		const path = "/v1/groups/workers/reset"
		ops.Do("POST", path, `{"to":"earliest","dry_run":true}`).Want(200, `"again":60,"skipped":0`)
		ops.Do("POST", path, `{"to":"latest","dry_run":true}`).Want(200, `"again":0,"skipped":10`)
		ops.Do("POST", path, `{"to":"31","dry_run":true}`).Want(200, `"again":30,"skipped":1`)
	})
}

func TestResetPageSaysWhatAQueueDeletes(t *testing.T) {
	withJobs(t, client.TopicSpec{Queue: true}, func(t *testing.T, s *pagetest.Site, ops *webtest.Client) {
		const path = "reset?group=workers"
		form := see(t, post(ops, path, "to", "latest"), 200, "queue jobs deletes up to 70", "!All records stay")

		s.Publish("jobs", pagetest.Orders(5)...)
		see(t, submit(ops, path, form), 200, "was reset", "Lag 5 ")
	})
}

// The reset attaches the group again, which turns its old commits into acknowledgements.
func TestResetOfADetachedKafkaGroupCountsItsCommits(t *testing.T) {
	withJobs(t, client.TopicSpec{Queue: true}, func(t *testing.T, s *pagetest.Site, ops *webtest.Client) {
		kafkatest.Do[kmsg.Response](kafkatest.Dial(t, s.Nodes["n1"], "ops"), &kmsg.OffsetCommitRequest{Version: 2,
			Group: "flink", Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{{Topic: "jobs",
				Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 70}}}}})

		const path, plan = "/v1/groups/flink/reset", `{"to":"latest","dry_run":true}`
		ops.Do("POST", path, plan).Want(200, "deletes no records")
		clienttest.Check(t, s.Ops.Topics().Detach(t.Context(), "jobs", "flink"))
		ops.Do("POST", path, plan).Want(200, "queue jobs deletes up to 70")
	})
}

func TestResetPageSaysThatHiddenTopicsStay(t *testing.T) {
	withJobs(t, client.TopicSpec{}, func(t *testing.T, s *pagetest.Site, _ *webtest.Client) {
		s.Topic("secret", client.TopicSpec{})
		s.Group("both", "*", "")
		const document = `bindings:
  - identity: spiffe://test.example/client/owner
    allow: [{verbs: [consume, manage], topics: [jobs, both], groups: [both]}]
  - identity: spiffe://test.example/client/ops
    allow: [{verbs: [admin]}]`
		change := admin.PolicyChange{Document: []byte(document), Expect: 1}
		clienttest.Check(t, clienttest.ErrOf(admin.New(s.Ops).Policy().Apply(t.Context(), change)))

		const path = "reset?group=both"
		owner := s.Client("owner")
		form := see(t, post(owner, path, "to", "latest"), 200, "topics that you may not see", "!secret")
		see(t, submit(owner, path, form), 200, "reset only in the topics that you may see")
	})
}

func TestDeletePagesTakeOnlyWhatTheyShowed(t *testing.T) {
	withJobs(t, client.TopicSpec{}, func(t *testing.T, s *pagetest.Site, ops *webtest.Client) {
		const purge, remove = "delete?op=purge&topic=jobs", "delete?op=remove&topic=jobs"
		purgeForm := see(t, get(ops, purge), 200, "Records to delete: 70.")
		removalForm := see(t, get(ops, remove), 200, "Records to delete: 70.")
		s.Publish("jobs", pagetest.Orders(5)...)

		see(t, submit(ops, purge, purgeForm, "name", "jobs"), 200, "Records 5 In/s")
		removalForm = see(t, submit(ops, remove, removalForm, "name", "jobs"), 409, "Records to delete: 5.")
		see(t, submit(ops, remove, removalForm, "name", "jobs"), 200)
		see(t, get(ops, "topic?name=jobs"), 404)
	})
}

func TestDeadLetterPageSaysWhatStaysReadable(t *testing.T) {
	withJobs(t, client.TopicSpec{}, func(t *testing.T, s *pagetest.Site, ops *webtest.Client) {
		for _, group := range []string{"first", "second"} {
			s.Group(group, "jobs", "dead")
			s.Reject(group, "bad")
		}

		const first, second = "confirm?op=purge&group=first", "confirm?op=purge&group=second"
		form := see(t, get(ops, second), 200, "stay readable in dead", "!are deleted")
		see(t, submit(ops, second, form), 200, "Purged 1 record.", "stay readable")

		form = see(t, get(ops, first), 200, "are deleted from dead", "!stay readable")
		see(t, submit(ops, first, form), 200, "Purged 1 record.", "!stay readable")
	})
}

func TestHTTPSChangesTakeOnlyWhatWasPreviewed(t *testing.T) {
	withJobs(t, client.TopicSpec{Queue: true}, func(t *testing.T, s *pagetest.Site, ops *webtest.Client) {
		const topic, group = "/v1/topics/jobs", "/v1/groups/workers"
		tokenOf := func(path, body string) string {
			var preview struct{ Confirm string }
			clienttest.Check(t, json.Unmarshal([]byte(ops.Do("POST", path, body).Want(200).Body), &preview))
			return preview.Confirm
		}

		for _, c := range []struct{ resource, preview, method, path, body string }{
			{topic, `{"action":"delete"}`, "DELETE", topic, ""},
			{topic, `{"action":"alter","max_age":"1ms","queue":false,"max_records":1}`, "PATCH", topic,
				`{"max_age":"1ms","queue":false,"max_records":1}`},
			{topic, `{"action":"detach","group":"workers"}`, "DELETE", topic + "/groups/workers", ""},
			{group, `{"action":"delete"}`, "DELETE", group, ""},
		} {
			token := tokenOf(c.resource+"/preview", c.preview)
			s.Publish("jobs", pagetest.Orders(5)...)
			ops.Do(c.method, c.path+"?confirm="+token, c.body).Want(409, "more than was confirmed")
			ops.Do(c.method, c.path+"?confirm=1.2", c.body).Want(400, "preview")
			ops.Do(c.method, c.path+"?confirm=", c.body).Want(400, "empty")
		}

		// A Kafka group has no count of resets, so only the token notices that it has moved back.
		commit := func(offset int64) {
			kafkatest.Do[kmsg.Response](kafkatest.Dial(t, s.Nodes["n1"], "ops"), &kmsg.OffsetCommitRequest{Version: 2,
				Group: "flink", Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{{Topic: "jobs",
					Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: offset}}}}})
		}
		const reset = "/v1/groups/flink/reset"
		commit(50)
		toLatest := `{"to":"latest","confirm":"` + tokenOf(reset, `{"to":"latest","dry_run":true}`) + `"}`
		purge := tokenOf(topic+"/preview", `{"action":"purge"}`)

		s.Publish("jobs", pagetest.Orders(5)...)
		commit(10)
		ops.Do("POST", reset, toLatest).Want(409, "more than was confirmed")
		commit(50)
		ops.Do("POST", reset, `{"to":"latest","confirm":""}`).Want(400, "empty")
		ops.Do("POST", reset, toLatest).Want(200, `"to":90,`)
		ops.Do("POST", topic+"/purge?confirm="+purge, "").Want(200, `"records":5,`)
	})
}
