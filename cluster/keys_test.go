package cluster_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/storage/keyring"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// setKeys gives nodes one key for each letter.
func (c *testCluster) setKeys(letters string, ids ...string) {
	var text strings.Builder
	for _, letter := range letters {
		text.WriteString(strings.Repeat(string(letter), 42) + "A=\n")
	}

	if c.keys == nil {
		c.keys = map[string]*keyring.Ring{}
	}

	for _, id := range ids {
		if c.keys[id] == nil {
			c.keys[id] = new(keyring.Ring)
		}
		if _, err := c.keys[id].Set([]byte(text.String())); err != nil {
			c.t.Fatal(err)
		}
	}
}

// TestNodeWithoutTheKey: a node that cannot read the segments gets no vote, and does not keep the others from erasing
// or from rewriting them with a key that it has.
func TestNodeWithoutTheKey(t *testing.T) {
	suite.Need(t, suite.Full)
	logtest.Expect(t)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		f.setKeys("a", f.ids...)
		f.setKeys("b", "n4")
		leader, p := f.startWithRecords()
		if _, err := leader.Replica.Erase(t.Context(), cluster.AuthVersion{}, ""); err != nil {
			t.Fatal(err)
		}

		time.Sleep(10 * time.Second) // until the raft log is dropped
		f.stopAll()                  // and raft's cache of it
		f.startAll()
		leader = f.ready(f.ids...)
		if err := leader.change(t, protocol.MemberChange{Action: protocol.ActionJoin, Node: "n4",
			Address: f.address("n4")}); err != nil {
			t.Fatal(err)
		}

		late := f.start("n4", f.joiner("n4", "n1"))
		time.Sleep(20 * time.Second)
		if m := leader.Replica.Members(t.Context()).Members[3]; m.Voter || strings.Count(m.Stuck, "needs the key") != 1 {
			t.Errorf("the node without the key is %+v", m)
		}

		f.setKeys("ba", f.ids...)
		eventually(t, "it has the records", func() bool { return late.Log.NextOffset(p) == 20 })
	})
}

func TestStandbyWithoutAKeyGetsNoRecord(t *testing.T) {
	suite.Need(t, suite.Check)
	logtest.Expect(t)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		f.setKeys("a", f.ids...)
		f.keys["n4"] = new(keyring.Ring)
		leader, p := f.startWithRecords()
		if err := leader.change(t, protocol.MemberChange{Action: protocol.ActionStandby, Node: "n4",
			Address: f.address("n4")}); err != nil {
			t.Fatal(err)
		}

		late := f.start("n4", f.joiner("n4", "n1"))
		time.Sleep(10 * time.Second)
		m := leader.Replica.Members(t.Context()).Members[3]
		if last := late.Replica.Status().Last; last > 0 || !strings.Contains(m.Stuck, "has no key") {
			t.Errorf("the standby has %d entries, and is %+v", last, m)
		}

		f.setKeys("a", "n4")
		eventually(t, "it has the records", func() bool { return late.Log.NextOffset(p) == 20 })
	})
}

// TestKeyRemovedTooEarly: status and metrics warn until the node has rewritten its data.
func TestKeyRemovedTooEarly(t *testing.T) {
	suite.Need(t, suite.Check)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		f.setKeys("a", f.ids...)
		leader, _ := f.startWithRecords()
		warnings := func() (n int) {
			all, _ := f.registries[string(leader.id)].Gather()
			for _, m := range all {
				if strings.HasPrefix(m.GetName(), "waxwing_encryption_") {
					n += int(m.Metric[0].Gauge.GetValue())
				}
			}

			if slices.ContainsFunc(leader.Replica.Members(t.Context()).Members, func(m protocol.MemberInfo) bool {
				return strings.Contains(m.Stuck, "put it back")
			}) {
				n++
			}
			return n
		}

		f.setKeys("b", string(leader.id))
		if warnings() != 3 {
			t.Errorf("%d of 3 warnings", warnings())
		}
		eventually(t, "the warnings have ended", func() bool { return warnings() == 0 })
	})
}
