package integration

import (
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestTableGap: OnChange learns of the keys that a table drops after retention has overtaken it.
func TestTableGap(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *testCluster) {
		c, away := s.dial(s.Leader()), s.follower()
		put(t, c, "a=1", "b=1")
		var changes []*client.Message
		table := openTable(t, s.dial(away, func(o *client.Options) { o.Servers = o.Servers[:1] }),
			func(m *client.Message) { changes = append(changes, m) })
		s.hold(away.Addr, true)
		s.cut(away.Addr)
		put(t, c, "a")
		put(t, c, "c=1")
		_, err := c.Topics().Alter(t.Context(), "orders", client.TopicSpec{MaxRecords: 1})
		time.Sleep(11 * time.Second)
		s.hold(away.Addr, false)
		check(t, err)
		check(t, table.Sync(t.Context()))
		if got := describe(changes...); got != "0:a=1 1:b=1 0:a 1:b 3:c=1" || table.Len() != 1 {
			t.Errorf("changes %s, table %s", got, describe(table.Snapshot()...))
		}
	})
}
