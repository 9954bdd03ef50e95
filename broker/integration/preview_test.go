package integration

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/archivetest"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/pagetest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// wantPreview checks that the lines of a preview contain the texts. A text that starts with ! must be missing.
func wantPreview(t *testing.T, n *brokertest.Node, caller string, m *protocol.TopicPreview, texts ...string) {
	t.Helper()
	answer := n.Dial(t, caller).Request(m)
	loss, ok := answer.(*protocol.TopicLoss)
	if !ok {
		t.Fatalf("got %+v, want a preview", answer)
	}

	got := strings.Join(loss.Lines, "\n")
	for _, want := range texts {
		text, missing := strings.CutPrefix(want, "!")
		if strings.Contains(got, text) == missing {
			t.Errorf("want %q in:\n%s", want, got)
		}
	}
}

func TestPreviewCountsRecordsAndUnfinishedGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := pagetest.New(t, brokertest.Options{Memory: true})
		n := s.Nodes["n1"]
		removal := &protocol.TopicPreview{Name: "orders"}

		s.Publish("orders", pagetest.Orders(3)...)
		wantPreview(t, n, "ops", removal, "Records to delete: 3.", "No group", "no archive", "!Scheduled")

		if _, err := s.Ops.Schedule(t.Context(), "orders", client.Record{}, client.Delay(time.Hour)); err != nil {
			t.Fatal(err)
		}
		wantPreview(t, n, "ops", removal, "Scheduled records to delete: 1.")
		wantPreview(t, n, "ops", &protocol.TopicPreview{Name: "orders", Purge: true}, "Scheduled records that stay: 1.")

		s.Group("idle", "orders", "dead")
		s.Group("parks", "orders", "")
		s.Reject("parks", "bad")
		s.Group("copies", "orders", "dead")
		s.Reject("copies", "bad", "bad", "bad")

		for group, offset := range map[string]int64{"flink": 1, "done": 3} {
			kafkatest.Do[kmsg.Response](kafkatest.Dial(t, n, "ops"), &kmsg.OffsetCommitRequest{Version: 2, Group: group,
				Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{{Topic: "orders",
					Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: offset}}}}})
		}

		const copies = "copies has not finished: up to 0 pending, up to 3 dead."
		wantPreview(t, n, "ops", removal, copies, "idle has not finished: up to 3 pending.", "!done", "!No group",
			"parks has not finished: up to 2 pending, up to 1 dead.",
			"Kafka group flink has not finished: up to 2 pending.")
		wantPreview(t, n, "ops", &protocol.TopicPreview{Name: "dead"}, copies, "!idle")

		for i := range 50 {
			s.Group(fmt.Sprint("more", i), "*", "")
		}
		wantPreview(t, n, "ops", removal, "Further groups that have not finished: 4.")

		onlyManage := admin.PolicyChange{Document: []byte(brokertest.PolicyFor("owner", "manage", "orders")),
			Expect: n.Replica.View().Policy().Version, Force: true}
		if _, err := admin.New(s.Ops).Policy().Apply(t.Context(), onlyManage); err != nil {
			t.Fatal(err)
		}
		wantPreview(t, n, "owner", removal, "that you may not see: 54.", "!has not finished", "no archive")
	})
}

func TestPreviewCountsDeadLettersOfARemovedTopic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := pagetest.New(t, brokertest.Options{Memory: true})
		s.Publish("orders", pagetest.Orders(1)...)
		s.Group("billing", "orders", "dead")
		s.Reject("billing", "bad")

		if err := s.Ops.Topics().Delete(t.Context(), "orders"); err != nil {
			t.Fatal(err)
		}

		wantPreview(t, s.Nodes["n1"], "ops", &protocol.TopicPreview{Name: "dead"}, "billing", "up to 1 dead")
	})
}

func TestPreviewPromisesOnlyAWorkingArchive(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s := archivetest.NewSite(t, 3)
		s.Bucket.SetFault(archivetest.Down)
		s.Start(s.IDs...)
		s.Publish(1)

		onEveryNode := func(purge bool, texts ...string) {
			t.Helper()
			for _, n := range s.Nodes {
				wantPreview(t, n, "orders", &protocol.TopicPreview{Name: "orders", Purge: purge}, texts...)
			}
		}
		onEveryNode(false, "Do not count on the archive", "no base")

		s.Bucket.SetFault(nil)
		s.AwaitComplete()
		onEveryNode(false, "can bring them back for 1m: waxwing topic restore orders ", "!--as")
		onEveryNode(true, "under a new name", "--as")

		s.Bucket.SetFault(func(ctx context.Context, _ archivetest.Request) error {
			select {
			case <-ctx.Done():
			case <-time.After(20 * time.Second):
			}
			return archivetest.ErrDown
		})
		s.Publish(1)
		s.Await("the archive lags", func(a *protocol.ArchiveStatus) bool { return a.AgeMs > 10_000 })
		onEveryNode(false, "Do not count on the archive", "s behind")

		s.Await("the upload fails", func(a *protocol.ArchiveStatus) bool { return a.Error != "" })
		onEveryNode(false, "Do not count on the archive", "an error", "!"+archivetest.ErrDown.Error())
	})
}

func TestConfirmedDeletionSparesANewerTopic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := pagetest.New(t, brokertest.Options{Memory: true})
		s.Topic("orders", client.TopicSpec{})

		loss, err := s.Ops.Topics().PreviewDelete(t.Context(), "orders")
		if err != nil {
			t.Fatal(err)
		}

		previewed := s.Ops.Topics().IfIncarnation(loss.Incarnation)
		if err := previewed.Delete(t.Context(), "orders"); err != nil {
			t.Fatal(err)
		}

		s.Topic("orders", client.TopicSpec{})
		if _, err := previewed.Purge(t.Context(), "orders"); !errors.Is(err, client.ErrRecreated) {
			t.Errorf("purge: got %v, want ErrRecreated", err)
		}
		if err := previewed.Delete(t.Context(), "orders"); !errors.Is(err, client.ErrRecreated) {
			t.Errorf("delete: got %v, want ErrRecreated", err)
		}
	})
}
