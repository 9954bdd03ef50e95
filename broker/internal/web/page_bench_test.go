package web_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/pagetest"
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
