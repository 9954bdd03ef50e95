package integration

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	clientadmin "github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/client/topicimport"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

const importerID = "spiffe://test.example/client/importer"

// importRights is a policy with an importer that has some verbs on some names, and with a reader of the topic copy.
func importRights(verbs, names string) string {
	return brokertest.PolicyFor("importer", verbs, names) + `
  - {identity: spiffe://test.example/client/reader, allow: [{verbs: [subscribe], topics: [copy]}, {verbs: [observe]}]}
  - {identity: spiffe://test.example/client/rival, allow: [{verbs: [import, manage, publish], topics: [">"]}]}
`
}

const importVerbs = "import, manage, publish"

// importScene is a broker with an importer and an admin. name and id are those of the last import.
type importScene struct {
	*testing.T
	node     *brokertest.Node
	importer *brokertest.Raw
	admin    *client.Client
	name     string
	id       uint64
}

func withImporter(t *testing.T, nodes int, test func(*importScene)) {
	synctest.Test(t, func(t *testing.T) {
		o := brokertest.Options{Nodes: nodes, Memory: true, AllPorts: true, Policy: importRights(importVerbs, `">"`)}
		n := brokertest.StartCluster(t, o).AwaitLeader()

		test(&importScene{T: t, node: n, importer: n.Dial(t, "importer"), admin: n.Cluster.Native("admin")})
	})
}

func beginOf(from, name string, end int64) *protocol.ImportBegin {
	return &protocol.ImportBegin{Name: name, Source: protocol.ImportSource{Topic: from},
		Ranges: []protocol.ImportRange{{End: end}}}
}

func (s *importScene) check(err error) {
	s.Helper()
	clienttest.Check(s.T, err)
}

// want sends a request of the importer, and checks the code of the answer and a part of its text.
func (s *importScene) want(m protocol.Message, code protocol.Code, text string) protocol.Message {
	s.Helper()

	answer := s.importer.Request(m)
	if brokertest.Code(answer) != code || !strings.Contains(fmt.Sprintf("%+v", answer), text) {
		s.Fatalf("%v: got %+v, want code %d with %q", m.Kind(), answer, code, text)
	}

	return answer
}

func (s *importScene) begin(from, name string, end int64) {
	s.Helper()
	s.name = name
	s.id = s.want(beginOf(from, name, end), 0, "").(*protocol.ImportBegun).ID
}

// frame returns a frame with a batch of one record for each header. They claim the publisher "first".
func (s *importScene) frame(from int, body string, headers ...batch.Meta) *protocol.ImportAppend {
	m := &protocol.ImportAppend{Name: s.name, ID: s.id}
	for i, header := range headers {
		header.BaseOffset = topic.Offset(from + i)
		header.Count = 1
		header.Publisher = "first"
		m.Batches = batch.Append(m.Batches, &header, recordOf(body))
	}

	return m
}

// restore imports a whole topic, without positions.
func (s *importScene) restore(from, name string, headers ...batch.Meta) {
	s.Helper()
	s.begin(from, name, int64(len(headers)))
	s.want(s.frame(0, "body", headers...), 0, "")
	s.want(&protocol.ImportEnd{Name: name, ID: s.id, AllowOthers: true}, 0, "")
}

// createWorkers creates the topics jobs and dead, and the group workers, which uses them.
func (s *importScene) createWorkers() {
	group := groupOn("workers", "jobs")
	group.Spec.DeadLetter = "dead"

	mustSucceed(s.T, s.node.Dial(s, "admin"), &protocol.TopicCreate{Name: "jobs"}, &protocol.TopicCreate{Name: "dead"},
		group)
}

// wantDead checks the publishers of the dead records of the group workers.
func (s *importScene) wantDead(want string) {
	s.Helper()

	var got []string
	for record, err := range s.admin.Groups().DeadRecords(s.Context(), "workers") {
		s.check(err)
		got = append(got, record.Publisher)
	}

	if strings.Join(got, " ") != want {
		s.Errorf("the dead records are from %q, want %q", got, want)
	}
}

func TestEveryImportStepNeedsThreeRightsAndItsOwnImport(t *testing.T) {
	withImporter(t, 0, func(s *importScene) {
		s.begin("jobs", "jobs", 1)
		steps := func() []protocol.Message {
			return []protocol.Message{s.frame(0, "", batch.Meta{}), &protocol.ImportPositions{Name: s.name, ID: s.id},
				&protocol.ImportPlan{Name: s.name, ID: s.id}, &protocol.ImportEnd{Name: s.name, ID: s.id}}
		}

		for verbs, text := range map[string]string{
			"manage, publish": "{verbs: [import, manage, publish]",
			"import, publish": "needs manage",
			"import, manage":  "needs publish",
		} {
			s.node.SetPolicy(s, importRights(verbs, "jobs"))
			for _, step := range append(steps(), beginOf("jobs", "jobs", 1)) {
				s.want(step, protocol.CodeDenied, text)
			}
		}

		// The rights on one name do not reach the import of another.
		s.node.SetPolicy(s, importRights(importVerbs, "other"))
		s.want(beginOf("other", "other", 1), 0, "")
		s.name = "other"
		for _, step := range steps() {
			s.want(step, protocol.CodeNotFound, "")
		}
		s.want(&protocol.ImportAbort{Name: "other", ID: s.id}, 0, "")

		// Another identity can only abort the import.
		s.name = "jobs"
		s.importer = s.node.Dial(s, "rival")
		for _, step := range steps() {
			s.want(step, protocol.CodeNotFound, "")
		}
		s.want(&protocol.ImportAbort{Name: "jobs"}, 0, "")
		s.want(&protocol.ImportAbort{Name: "jobs"}, protocol.CodeNotFound, "")
	})
}

func TestImportPlacesOnlyTheGroupsThatItMayManage(t *testing.T) {
	withImporter(t, 0, func(s *importScene) {
		s.createWorkers()
		view := s.node.Replica.View()
		jobs, _ := view.Topic("jobs")
		s.check(s.admin.Topics().Delete(s.Context(), "jobs"))

		s.begin("jobs", "jobs", 0)
		for i, piece := range view.ExportPositions(jobs, nil) {
			s.want(&protocol.ImportPositions{Name: "jobs", ID: s.id, Number: uint64(i), Piece: piece}, 0, "")
		}

		endAfterPlan := func(text string) *protocol.ImportEnd {
			plan := s.want(&protocol.ImportPlan{Name: "jobs", ID: s.id}, 0, text).(*protocol.ImportPlanned)
			return &protocol.ImportEnd{Name: "jobs", ID: s.id, Digest: plan.Digest}
		}

		end := endAfterPlan("Placed:[workers]")
		s.node.SetPolicy(s, importRights(importVerbs, "jobs"))
		s.want(end, protocol.CodeConflict, "have changed")

		end = endAfterPlan("manage on it}] Others:[] Hidden:1")
		s.want(end, 0, "")
		s.want(end, 0, "")
	})
}

func TestCopyNeedsRightsOnlyOnItsNameButHidesDeadLetters(t *testing.T) {
	withImporter(t, 0, func(s *importScene) {
		s.restore("jobs", "copy", batch.Meta{},
			batch.Meta{Origin: &batch.Origin{Topic: "secret", Publisher: "first"}},
			batch.Meta{Origin: &batch.Origin{Topic: "jobs", Publisher: "first", Reason: "scheduled"}})

		sub := clienttest.Subscribe(s.T, s.node.Cluster.Native("reader"),
			client.SubscribeOptions{Topics: []string{"copy"}, From: client.Earliest(), StopAtEnd: true})
		for _, offset := range []int64{0, 2} {
			m, err := sub.Next(s.Context())
			s.check(err)

			if m.Offset != offset || m.Publisher != importerID || m.Origin.Publisher != "first" {
				s.Errorf("got %+v with %+v, want offset %d from the importer", m, m.Origin, offset)
			}
		}

		body := webtest.Dial(s.T, s.node, "reader").Do("GET", "/v1/topics/copy/records?from=earliest", "").Want(200).Body
		if strings.Count(body, importerID) != 2 || strings.Count(body, `"restored"`) != 2 {
			s.Errorf("HTTPS shows %s, want two restored records from the importer", body)
		}
	})
}

func TestRestoredRecordThatDiesNamesTheImporter(t *testing.T) {
	withImporter(t, 0, func(s *importScene) {
		s.createWorkers()
		s.check(s.admin.Topics().Delete(s.Context(), "jobs"))
		s.restore("jobs", "jobs", batch.Meta{})

		consumer, err := s.admin.OpenConsumer(s.Context(), "workers", client.ConsumeOptions{})
		s.check(err)
		job, err := consumer.Next(s.Context())
		s.check(err)
		s.check(job.Term(s.Context(), "bad"))

		s.wantDead(importerID)
		if s.node.StoredBytes("dead") == 0 {
			s.Error("the record was parked, as if it were a dead letter itself")
		}
	})
}

func TestImportedDeadLetterIsListedOnlyWithManageOnItsGroup(t *testing.T) {
	withImporter(t, 0, func(s *importScene) {
		s.createWorkers()
		group, _ := s.node.Replica.View().Group("workers")
		forged := batch.Meta{Epoch: uint64(group.ID), Origin: &batch.Origin{Topic: "jobs", Publisher: "victim"}}

		for names, want := range map[string]string{"dead": "", "dead, workers": importerID} {
			s.node.SetPolicy(s, importRights(importVerbs, names))
			s.check(s.admin.Topics().Delete(s.Context(), "dead"))
			s.restore("dead", "dead", forged)
			s.wantDead(want)
		}
	})
}

func TestPlanNamesAGroupWhoseDeadLettersWereImportedWithoutIt(t *testing.T) {
	withImporter(t, 0, func(s *importScene) {
		s.createWorkers()
		view := s.node.Replica.View()
		dead, _ := view.Topic("dead")
		group, _ := view.Group("workers")
		letter := batch.Meta{Epoch: uint64(group.ID), Origin: &batch.Origin{Topic: "jobs", Publisher: "first"}}
		s.check(s.admin.Topics().Delete(s.Context(), "dead"))

		for _, test := range []struct{ firstRights, plan string }{
			{"dead", "Placed:[workers] Losses:[{Group:workers Reason:some of its dead letters"},
			{"dead, workers", "Placed:[workers] Losses:[]"},
		} {
			s.node.SetPolicy(s, importRights(importVerbs, test.firstRights))
			s.begin("dead", "dead", 2)
			for i, piece := range view.ExportPositions(dead, nil) {
				s.want(&protocol.ImportPositions{Name: "dead", ID: s.id, Number: uint64(i), Piece: piece}, 0, "")
			}
			s.want(s.frame(0, "body", letter), 0, "")

			s.node.SetPolicy(s, importRights(importVerbs, "dead, workers"))
			s.want(s.frame(1, "body", letter), 0, "")

			s.want(&protocol.ImportPlan{Name: "dead", ID: s.id}, 0, test.plan)
			s.want(&protocol.ImportAbort{Name: "dead"}, 0, "")
		}
	})
}

func TestSubscribersAndPublishersOutliveARestore(t *testing.T) {
	withImporter(t, 0, func(s *importScene) {
		s.createWorkers()
		_, err := s.admin.Publish(s.Context(), "jobs", client.Record{})
		s.check(err)

		var subs []*client.Subscription
		for _, pattern := range []string{"jobs", ">"} {
			subs = append(subs, clienttest.Subscribe(s.T, s.admin, client.SubscribeOptions{Topics: []string{pattern}}))
		}

		s.want(&protocol.TopicDelete{Name: "jobs"}, 0, "")
		s.restore("jobs", "jobs", batch.Meta{})
		_, err = s.admin.Publish(s.Context(), "jobs", client.Record{})
		s.check(err)

		for _, sub := range subs {
			_, err = sub.Next(s.Context())
			if !errors.Is(err, client.ErrRecreated) {
				s.Fatalf("got %v, want recreated", err)
			}

			for offset := range int64(2) {
				m, err := sub.Next(s.Context())
				if err != nil || m.Topic != "jobs" || m.Offset != offset {
					s.Fatalf("got %+v, %v; want offset %d of jobs", m, err, offset)
				}
			}
		}
	})
}

func TestImportRefusesInvalidStepsAsAWhole(t *testing.T) {
	suite.Need(t, suite.Check)
	withImporter(t, 3, func(s *importScene) {
		s.importer = s.node.Cluster.Followers()[0].Dial(s, "importer")

		s.want(beginOf("jobs", "jobs", -1), protocol.CodeInvalid, "")
		for _, ms := range []int64{-1, math.MaxInt64} {
			begin := beginOf("jobs", "jobs", 1)
			begin.CreatedMs = ms
			s.want(begin, protocol.CodeInvalid, "")
		}

		s.begin("jobs", "jobs", 5000)
		s.want(s.frame(0, ""), protocol.CodeInvalid, "at least one")
		s.want(s.frame(0, "", make([]batch.Meta, 5000)...), protocol.CodeTooLarge, "in a frame")
		s.want(&protocol.ImportPositions{Name: "jobs", ID: s.id}, protocol.CodeInvalid, "")

		for _, forged := range []*batch.Origin{
			{Topic: "a\x1b[2J"},
			{Topic: "a", TimeMs: math.MaxInt64},
			{Topic: "a", TimeMs: math.MinInt64},
			{Topic: "a", Partition: math.MaxUint32},
		} {
			s.want(s.frame(0, "", batch.Meta{Origin: forged}), protocol.CodeInvalid, "its origin")
		}

		frame := s.frame(0, "", batch.Meta{})
		frame.Batches = batch.Append(frame.Batches, &batch.Meta{BaseOffset: 1, Count: 1}, []byte("garbage"))
		s.want(frame, protocol.CodeInvalid, "offset 1 of partition 0")

		frame.Batches = bytes.ToUpper(frame.Batches)
		s.want(frame, protocol.CodeInvalid, "batch 0 of the frame")

		s.want(beginOf("jobs", "jobs", 5000), 0, "Next:[0]")
	})
}

func TestImportTakesTheLargestBatch(t *testing.T) {
	suite.Need(t, suite.Check)
	withImporter(t, 0, func(s *importScene) {
		const recordOverheadBytes = 9
		largest := int(s.importer.Welcome.Limits.BatchBytes) - recordOverheadBytes
		importer := s.node.Cluster.Native("importer")
		s.begin("jobs", "jobs", 1)

		// The last size does not even fit into a frame.
		for extra, want := range map[int]error{0: nil, 1: client.ErrTooLarge, 1 << 20: client.ErrTooLarge} {
			frames := func(yield func(*protocol.ImportAppend, error) bool) {
				yield(s.frame(0, strings.Repeat("x", largest+extra), batch.Meta{}), nil)
			}

			err := topicimport.Records(s.Context(), importer, frames, func(*protocol.ImportAppend) {})
			if !errors.Is(err, want) {
				s.Errorf("%d bytes above the limit: got %v, want %v", extra, err, want)
			}
		}
	})
}

func TestImportCountsForQuotasAndShowsInTheStatus(t *testing.T) {
	withImporter(t, 0, func(s *importScene) {
		s.node.SetPolicy(s, importRights(importVerbs, "jobs")+
			"quotas: [{topics: jobs, storage: 1MiB}, {identity: "+importerID+", publish: 1MiB/s}]")
		s.begin("jobs", "jobs", 2)

		began := time.Now()
		s.want(s.frame(0, strings.Repeat("x", 3<<20), batch.Meta{}), 0, "")
		_, err := topicimport.Step(s.Context(), s.node.Cluster.Native("importer"), "jobs", s.frame(1, "", batch.Meta{}))
		if !errors.Is(err, client.ErrLimit) || time.Since(began) < time.Second {
			s.Errorf("got %v after %v, want a full storage quota after a wait", err, time.Since(began))
		}

		for who, name := range map[string]string{"admin": "jobs", "reader": ""} {
			status, err := clientadmin.New(s.node.Cluster.Native(who)).Cluster().Status(s.Context())
			s.check(err)

			got := status.Imports
			if len(got) != 1 || got[0].Topic != name || got[0].Offsets != 1 || got[0].Total != 2 {
				s.Errorf("%s sees %+v, want half of topic %q", who, got, name)
			}
		}

		s.want(&protocol.ImportAbort{Name: "jobs"}, 0, "")
	})
}

func TestImportRecordsSurviveTheLossOfTheLeader(t *testing.T) {
	suite.Need(t, suite.Check)
	withImporter(t, 3, func(s *importScene) {
		const count = 200
		importer := s.node.Cluster.Native("importer")
		s.begin("jobs", "jobs", count)

		frames := func(yield func(*protocol.ImportAppend, error) bool) {
			for i := range count {
				if i == count/2 {
					s.node.Cluster.Kill(s.node.ID)
				}
				if !yield(s.frame(i, string(clienttest.Body(i)), batch.Meta{}), nil) {
					return
				}
			}
		}

		stored := 0
		err := topicimport.Records(s.Context(), importer, frames, func(*protocol.ImportAppend) { stored++ })
		if err != nil || stored != count {
			s.Fatalf("%d of %d frames are stored: %v", stored, count, err)
		}

		_, err = topicimport.Step(s.Context(), importer, "jobs", &protocol.ImportEnd{Name: "jobs", ID: s.id})
		s.check(err)

		sub := clienttest.Subscribe(s.T, s.admin,
			client.SubscribeOptions{Topics: []string{"jobs"}, From: client.Earliest(), StopAtEnd: true})
		clienttest.WantBodies(s.T, clienttest.ReadAll(s.T, sub), 0, count)
	})
}
