package kafka_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// deleteOffsets deletes partition 0 of some topics, and returns the code of the group and of each.
func (m *member) deleteOffsets(topics ...string) string {
	q := &kmsg.OffsetDeleteRequest{Group: m.group}
	for _, name := range topics {
		q.Topics = append(q.Topics,
			kmsg.OffsetDeleteRequestTopic{Topic: name, Partitions: make([]kmsg.OffsetDeleteRequestTopicPartition, 1)})
	}
	a := do[*kmsg.OffsetDeleteResponse](m, q)
	codes := []int16{a.ErrorCode}
	for _, t := range a.Topics {
		codes = append(codes, t.Partitions[0].ErrorCode)
	}
	return fmt.Sprint(codes)
}

// audited stops the node, and returns the details of its audit lines about a request.
func audited(c *brokertest.Cluster, log *strings.Builder, request string) (details string) {
	c.Stop("n1")
	line := regexp.MustCompile(`"request":"` + request + `","resource":"billing","detail":"(.*?)"`)
	for _, m := range line.FindAllStringSubmatch(log.String(), -1) {
		details += m[1] + "; "
	}
	return details
}

func TestOffsetDelete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		c, _ := start(t, 0, &log)
		n := c.Nodes["n1"]
		m, janitor := connect(t, n, "ops", "billing"), connect(t, n, "janitor", "billing")
		want(t, m.deleteOffsets("orders"), "[69]")
		want(t, m.join("orders")|m.commit("orders", 1, "")|m.commit("secret", 2, ""), 0)
		want(t, connect(t, n, "app", "billing").deleteOffsets("orders"), "[30]")
		want(t, janitor.deleteOffsets("orders", "secret"), "[0 86 29]")
		want(t, m.deleteOffsets("orders", "secret", "missing"), "[0 86 0 3]")
		want(t, m.offsets(), "orders=1")
		want(t, m.leave(), 0)
		want(t, janitor.deleteOffsets("orders"), "[0 0]")
		want(t, m.offsets()+m.describe().State, "Empty")

		other := m.joinRequest()
		other.MemberID = ""
		other.ProtocolType = "connect"
		m.version = 3
		want(t, do[*kmsg.JoinGroupResponse](m, other).ErrorCode, 0)
		want(t, m.deleteOffsets("orders"), "[68]")
		want(t, audited(c, &log, "OffsetDelete"), "secret/0 from 2; orders/0 from 1; ")
	})
}

// A consumer that assigns partitions to itself commits in the same way, every few seconds.
func TestMovingOffsetsFromOutsideIsAudited(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		c, _ := start(t, 0, &log)
		m, tool := connect(t, c.Nodes["n1"], "app", "billing"), connect(t, c.Nodes["n1"], "app", "billing")
		want(t, m.join("orders")|m.commit("orders", 1, ""), 0)
		want(t, tool.commit("orders", 9, ""), api.UnknownMemberID)
		want(t, m.leave(), 0)
		for _, offset := range []int64{1, 2, 3, 4, 0} {
			want(t, tool.commit("orders", offset, ""), 0)
			time.Sleep(40 * time.Second)
		}

		time.Sleep(time.Minute)
		want(t, tool.commit("orders", 5, "")|connect(t, c.Nodes["n1"], "app", "billing").commit("orders", 6, ""), 0)
		want(t, audited(c, &log, "OffsetCommit"),
			"orders/0 from 1 to 2; orders/0 from 4 to 0; orders/0 from 0 to 5; orders/0 from 5 to 6; ")
	})
}
