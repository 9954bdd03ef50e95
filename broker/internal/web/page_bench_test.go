package web_test

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/pagetest"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// BenchmarkPages loads pages over HTTPS from three nodes with 10,000 topics. One group consumes all topics, and 100
// groups one each. The overview should take less than 50 ms.
func BenchmarkPages(b *testing.B) {
	s := pagetest.New(b, brokertest.Options{Nodes: 3})
	s.ManyTopics(10_000)
	s.Group("all", ">", "")
	for i := range 100 {
		s.Group(fmt.Sprint("g", i), fmt.Sprintf("devices.d%05d", i), "")
	}

	ops := s.Client("ops")
	for !strings.Contains(get(ops, "").Want(200).Body, "devices.d00000") { // until a sample has found them busy
		s.ManyTopics(10_000)
	}

	for _, page := range [][2]string{{"overview", ""}, {"topics", "topics"}, {"search", "topics?q=d09999"},
		{"topic", "topic?name=devices.d05000"}, {"groups", "groups"}, {"group", "group?name=all"}} {
		b.Run(page[0], func(b *testing.B) {
			for b.Loop() {
				get(ops.For(b), page[1]).Want(200)
			}
		})
	}
}

// BenchmarkPagesWithManyGroups measures one update of an open page, which comes every 2 s. Each of 5,000 groups has a
// topic with a backlog, and every fifth has a member and a dead job.
func BenchmarkPagesWithManyGroups(b *testing.B) {
	const groups = 5_000
	s := pagetest.New(b, brokertest.Options{Nodes: 3})
	s.ManyTopics(groups)
	s.ManyTopics(groups)
	s.ManyGroups(groups)

	var worker *client.Client
	for i := 0; i < groups; i += 5 {
		if i%500 == 0 {
			worker = s.Native("ops")
		}

		name := fmt.Sprintf("g%05d", i)
		s.Reject(name, "broken")
		if _, err := worker.OpenConsumer(b.Context(), name, client.ConsumeOptions{Window: 1}); err != nil {
			b.Fatal(err)
		}
	}

	for role, node := range map[string]*brokertest.Node{"leader": s.Leader(), "follower": s.Followers()[0]} {
		ops := webtest.Dial(b, node, "ops")
		for name, path := range map[string]string{"overview": "", "groups": "groups?sort=-oldest"} {
			b.Run(role+"/"+name, func(b *testing.B) {
				see(b, get(ops.For(b), path), 200, "!unknown", "!too many")
				b.ReportAllocs()
				before := processorTime(b)

				for b.Loop() {
					get(ops.For(b), path).Want(200)
				}

				b.ReportMetric(float64((processorTime(b)-before).Milliseconds())/float64(b.N), "cpu-ms/op")
			})
		}
	}
}

// processorTime includes all nodes and the client, because they share this process.
func processorTime(b *testing.B) time.Duration {
	used, err := launch.CPUTime(os.Getpid())
	if err != nil {
		b.Skip(err)
	}
	return used
}
