package bench_test

import (
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// doubleGroup is the only consumer group of a fake broker. Its members get whole batches in turn, and the first batch
// twice.
type doubleGroup struct {
	pattern topic.Pattern
	paused  bool
	members []doubleMember
	sent    map[string]int              // batches, by topic
	settled map[protocol.HeldRecord]int // number of settlements by position, ignoring attempts
}

type doubleMember struct {
	conn *doubleConn
	sub  uint64
}

// onGroupMessage handles the messages of consumer groups; false = another message.
func (c *doubleConn) onGroupMessage(id uint64, m protocol.Message) bool {
	switch m := m.(type) {
	case *protocol.GroupCreate:
		p, err := topic.ParsePattern(m.Spec.Topics[0])
		if err != nil {
			c.t.Error(err)
		}
		c.group = &doubleGroup{pattern: p, sent: map[string]int{}, settled: map[protocol.HeldRecord]int{}}
		c.send(id, &protocol.ConsumerGroup{Created: true})
	case *protocol.GroupPause:
		c.group.paused = m.Paused
		c.send(id, &protocol.ConsumerGroup{Info: protocol.GroupInfo{Positions: c.positions()}})
		c.share()
	case *protocol.GroupDelete:
		c.send(id, &protocol.OK{})
	case *protocol.Consume:
		c.group.members = append(c.group.members, doubleMember{c, m.Sub})
		c.send(id, &protocol.OK{})
		c.share()
	case *protocol.Demand:
	case *protocol.Settle:
		for _, s := range m.Items {
			if c.deaf {
				break
			}
			for at := range int64(s.Count) {
				c.group.settled[protocol.HeldRecord{ID: s.ID, Offset: s.Offset + at}]++
			}
		}
		c.send(id, &protocol.Settled{})
	default:
		return false
	}
	return true
}

// positions returns the sum of the positions in all topics.
func (d *double) positions() []protocol.GroupPosition {
	p := protocol.GroupPosition{Pending: -uint64(len(d.group.settled))}
	for name, part := range d.parts {
		if d.group.pattern.Match(topic.Name(name)) {
			p.Pending += uint64(part.next)
		}
	}
	return []protocol.GroupPosition{p}
}

// share sends the batches that no member has received.
func (d *double) share() {
	g := d.group
	if g == nil || g.paused || len(g.members) == 0 {
		return
	}

	for name, p := range d.parts {
		if !g.pattern.Match(topic.Name(name)) {
			continue
		}
		for ; g.sent[name] < len(p.stored); g.sent[name]++ {
			n := g.sent[name]
			d.lease(g.members[n%len(g.members)], name, p.stored[n], 1)
			if n == 0 {
				d.lease(g.members[len(g.members)-1], name, p.stored[n], 2)
			}
		}
	}
}

func (d *double) lease(to doubleMember, name string, stored []byte, attempt uint64) {
	var s batch.Batch
	if _, err := batch.Parse(stored, &s); err != nil {
		d.t.Error(err)
		return
	}
	to.conn.send(0, &protocol.Leased{Sub: to.sub, Runs: []protocol.Run{{Topic: name, Incarnation: 1, ID: 1,
		Offset: int64(s.BaseOffset),
		Count:  s.Count, Attempt: attempt, TimeMs: s.TimeMs, Publisher: s.Publisher, SPKI: s.SPKI,
		Records: s.Records}}})
}
