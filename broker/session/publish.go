package session

import (
	"errors"
	"fmt"

	"github.com/waxwing-mq/waxwing/batch"
	"github.com/waxwing-mq/waxwing/broker/request"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/state"
	"github.com/waxwing-mq/waxwing/topic"
)

// Publish appends a batch to a partition, and answers when it is committed. It waits while the caller has too many
// bytes without an answer; an error ends the connection. m and its records may be reused when it returns.
func (c *Caller) Publish(id uint64, m *protocol.Publish) error {
	n := recordCount{m.Count, len(m.Records)}
	return c.propose(id, state.PublishOverheadBytes+n.bytes, n, func(j cluster.AuthVersion) ([]byte, *request.Error) {
		return c.publishCommand(j, m)
	}, published)
}

// publishCommand checks a publish and encodes it for the log. The blob is copied once, here.
func (c *Caller) publishCommand(j cluster.AuthVersion, m *protocol.Publish) ([]byte, *request.Error) {
	p, version, fail := c.checkPublish(j, m)
	if fail != nil {
		return nil, fail
	}
	p.Producer, p.Epoch, p.Sequence, p.Records = m.Producer, m.Epoch, m.Sequence, m.Records
	p.Principal, p.SPKI, p.PolicyVersion = string(c.Peer.Principal), c.Peer.SPKI, version
	room := state.EntryHeaderBytes + state.PublishOverheadBytes + len(c.Peer.Principal) + len(m.Records)
	return state.AppendPublish(make([]byte, 0, room), &p), nil
}

// checkPublish authorises a batch for one partition, finds its place and scans its records. It returns place and shape,
// and the version of the policy that allowed it.
func (c *Caller) checkPublish(j cluster.AuthVersion, m *protocol.Publish) (p state.Publish, version uint64,
	fail *request.Error) {
	name, err := topic.ParseName(m.Topic)
	if err != nil {
		return p, 0, request.From(c.Node.Logger, err)
	}
	decision := c.Subject().Decide(policy.Publish, name)
	if !decision.Allow {
		return p, 0, c.Denied(policy.Publish, m.Topic, decision)
	}
	if err := c.Node.Replica.CheckSpace(); err != nil {
		return p, 0, &request.Error{Code: protocol.CodeFull, Text: err.Error()}
	}
	t, fail := c.findOrCreate(j, name)
	if fail != nil {
		return p, 0, fail
	}
	switch {
	case m.Incarnation != 0 && topic.Incarnation(m.Incarnation) != t.Incarnation:
		return p, 0, &request.Error{Code: protocol.CodeRecreated,
			Text: "topic " + m.Topic + " was deleted and created again; request its description again"}
	case uint64(m.Partition) >= uint64(len(t.Partitions)):
		return p, 0, &request.Error{Code: protocol.CodeNotFound,
			Text: "topic " + m.Topic + " has no such partition; request its description again"}
	}
	info, err := batch.Scan(m.Records, c.Node.Limits.Batch())
	if err != nil {
		return p, 0, request.From(c.Node.Logger, err)
	}
	if info.Count != m.Count {
		return p, 0, request.Invalid("the batch has %d records, but the frame says %d", info.Count, m.Count)
	}
	p.Partition, p.Incarnation, p.Info = t.Partitions[m.Partition], t.Incarnation, info
	return p, decision.Version, nil
}

// findOrCreate returns the topic, and creates it if an auto_create rule covers it.
func (c *Caller) findOrCreate(j cluster.AuthVersion, name topic.Name) (*state.Topic, *request.Error) {
	if t, ok := c.Node.Replica.View().Topic(name); ok {
		return t, nil
	}
	r, _, fail := c.AutoCreate(j, name)
	if fail != nil && fail.Outcome == protocol.OutcomeUnknown { // only topic creation is unknown; no record was sent
		fail = &request.Error{Code: protocol.CodeStale,
			Text: "it is unknown whether topic " + string(name) + " was created; the records were not published; try again"}
	}
	return r.Topic, fail
}

// recordCount is how much a command publishes, for the metrics.
type recordCount struct {
	records uint32
	bytes   int
}

// propose proposes what a caller publishes, and answers when it is committed. command checks the request and encodes
// it; result makes the answer. size is the most that the command takes, without the principal. propose waits only for
// the window, so that the publishes of a connection keep their order.
func (c *Caller) propose(id uint64, size int, n recordCount, command func(cluster.AuthVersion) ([]byte, *request.Error),
	result func(*state.Result, uint64) (protocol.Message, *request.Error)) error {
	size += len(c.Peer.Principal)
	if err := c.window.acquire(c.ctx, size); errors.Is(err, ErrBudget) {
		text := fmt.Sprintf("publishes of %s without an answer take up limits.in_flight_bytes (%d) on node %s; "+
			"try again later, or ask the operator to raise it", c.Peer.Principal, c.Account.publishes.max, c.Node.ID)
		c.Answer(id, nil, &request.Error{Code: protocol.CodeOverloaded, Outcome: protocol.OutcomeRejected, Text: text})
		return nil
	} else if err != nil {
		return err
	}
	authVersion := c.Node.Authority.Version()
	cmd, fail := command(authVersion)
	for tries := 1; fail != nil && fail.Code == protocol.CodeStale && tries < StaleTries; tries++ {
		authVersion = c.Node.Authority.Version()
		cmd, fail = command(authVersion)
	}
	if fail != nil {
		c.window.release(size)
		fail.Outcome = protocol.OutcomeRejected
		c.Answer(id, nil, fail)
		return nil
	}
	c.Node.Replica.Submit(authVersion, cmd, func(r state.Result, index uint64, err error) {
		c.window.release(size)
		if err != nil {
			c.Answer(id, nil, request.From(c.Node.Logger, err))
			return
		}
		m, fail := result(&r, index)
		if fail == nil {
			c.Node.Metrics.Published.Add(float64(n.records))
			c.Node.Metrics.PublishedBytes.Add(float64(n.bytes))
		}
		c.Answer(id, m, fail)
	})
	return nil
}

// published answers a publish that was applied.
func published(r *state.Result, index uint64) (protocol.Message, *request.Error) {
	if fail := request.FromResult(r); fail != nil {
		return nil, fail
	}
	return &protocol.Published{Incarnation: uint64(r.Incarnation), Offset: int64(r.Offset), TimeMs: r.TimeMs,
		Duplicate: r.Status == state.StatusDuplicate, Applied: index}, nil
}
