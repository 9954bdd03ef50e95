package integration

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestErrorsAdviseRaisingALimitOnlyIfThatHelps(t *testing.T) {
	suite.Need(t, suite.Check)
	for _, c := range []struct {
		limit, nameBytes int
		helps            bool
	}{{9_000, 1, true}, {9_000, 100, false}, {protocol.CursorsMax, 1, false}} {
		o := brokertest.Options{Limits: session.DefaultLimits()}
		o.Limits.PartitionsPerSubscription = c.limit
		withAllPorts(t, o, func(t *testing.T, n *brokertest.Node) {
			r := n.Dial(t, "c")
			for i := range 3 {
				name := fmt.Sprint(strings.Repeat("t", c.nameBytes/2), "t.", strings.Repeat("t", c.nameBytes/2), i)
				r.Request(&protocol.TopicCreate{Name: name, Spec: protocol.TopicSpec{Partitions: 4000}})
			}

			m := r.Request(&protocol.Subscribe{Sub: 1, Patterns: []string{">"}})
			if brokertest.Code(m) != protocol.CodeLimit || strings.Contains(fmt.Sprint(m), "raise") != c.helps {
				t.Errorf("%+v: got %.300s", c, fmt.Sprint(m))
			}
		})
	}
}

func TestLimitsOfANodeAreDocumented(t *testing.T) {
	rows := []string{fmt.Sprintf("(../guides/policy.md#limits) | %d KiB", policy.DocumentBytesMax>>10)}
	for name, bytes := range map[string]func(session.Limits) int{
		"Largest record":      func(l session.Limits) int { return l.Fitted().RecordBytes },
		"Subscription memory": func(l session.Limits) int { return l.MemoryBytes / session.OpenDivisor },
		"`group_memory`":      func(l session.Limits) int { return l.MemoryBytes / session.GroupsDivisor },
		"Kafka member memory": func(l session.Limits) int { return l.MemoryBytes / session.KafkaMembersDivisor },
	} {
		row := "| " + name + " |"
		for _, memory := range []int{256 << 20, 1 << 30, 8 << 30} {
			l := session.DefaultLimits()
			l.MemoryBytes = memory
			row += fmt.Sprintf(" %v |", units.Bytes(bytes(l)))
		}
		rows = append(rows, row)
	}

	page, err := os.ReadFile("../../docs/reference/limits.md")
	noError(t, err)
	for _, row := range rows {
		if !strings.Contains(string(page), row) {
			t.Errorf("docs/reference/limits.md must have %s", row)
		}
	}
}
