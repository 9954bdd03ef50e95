package session

import (
	"cmp"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/idempotency"
)

// PlainPublish is Caller.Publish for a client that does not number its batches, such as an HTTPS client. It has the
// same checks and limits, but one refused batch fails the whole request.
func PlainPublish(c *Caller, id uint64, m *protocol.PlainPublish) error {
	publish := &protocol.Publish{Batches: make([]protocol.PublishBatch, len(m.Batches))}
	for i, b := range m.Batches {
		publish.Batches[i] = protocol.PublishBatch{Topic: m.Topic, Incarnation: m.Incarnation, Partition: b.Partition,
			Count: b.Count, Records: b.Records}
	}

	size, saved, recordBytes := publishSize(publish)
	size += state.PlainPublishOverheadBytes
	p := &publication{caller: c, key: m.Key, isWhole: true}
	return p.propose(id, publish, size+saved, recordBytes, func(auth cluster.AuthVersion) ([]byte, *apierror.Error) {
		cmd, fail := p.check(auth, publish)
		if fail = cmp.Or(fail, p.targets.firstError()); fail != nil {
			return nil, fail
		}

		plain := &producerstate.PlainPublish{Key: m.Key, Digest: m.Digest, Memo: m.Memo, Publish: cmd}
		plain.UntracedDigest = idempotency.UntracedPublish(m, cmd.Batches[0].Records)
		return state.AppendPlainPublish(make([]byte, 0, size+len(cmd.Principal)), plain), nil
	}, p.answerPlain)
}

// answerPlain makes the answer to a PlainPublish from the result of its command.
func (p *publication) answerPlain(r *apply.Result, index uint64, fail *apierror.Error) (protocol.Message,
	*apierror.Error) {
	if fail != nil {
		return nil, fail
	}

	m := &protocol.PlainPublished{Applied: index, Duplicate: r.Status == apply.StatusDuplicate, TimeMs: r.TimeMs,
		Memo: r.Memo, Offsets: make([]int64, len(r.Batches))}
	for i := range r.Batches {
		m.Offsets[i] = int64(r.Batches[i].Offset)
	}

	for _, n := range p.counts {
		n.countPublished(p.caller.Node.Metrics)
	}
	return m, nil
}

// CheckRecord refuses a record that would make its batch fail. It is for front ends that build batches.
func (a *Access) CheckRecord(t *topicstate.Topic, r *batch.Record) *apierror.Error {
	limits := a.caller.Node.batchLimits(t)
	limits.RecordBytes = min(limits.RecordBytes, limits.Bytes)
	if err := batch.Check(r, &limits); err != nil {
		return a.RequestError(err)
	}

	info := batch.Info{Count: 1, MinTTLMs: uint64(r.TTL.Milliseconds())}
	if r.Key != nil {
		info.Keys = 1
	}
	return cmp.Or(checkCompacted(t, info), a.caller.Node.checkTTL(info),
		checkEachRecord(t, limits, func(l batch.Limits) error { return batch.Check(r, &l) }))
}
