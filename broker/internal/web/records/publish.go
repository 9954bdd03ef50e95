package records

import (
	"errors"
	"math/rand/v2"
	"net/http"
	"strings"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/mux"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/idempotency"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// publication is the state of one publish request.
type publication struct {
	*api.Request
	caller *session.Access
	name   topic.Name
	topic  *topicstate.Topic // set by resolve
	key    string            // the idempotency key, or "" if the request has none
	digest [16]byte          // hash of the request's content; set only with a key

	// untracedDigest is set only for NDJSON with a key. For a single record, the session derives it.
	untracedDigest [16]byte
}

func publish(w http.ResponseWriter, r *api.Request) error {
	p := &publication{Request: r, caller: r.Session.Caller()}
	if err := p.begin(); err != nil {
		return rejected(err)
	}
	media := mediaType(r.Header.Get("Content-Type"))
	if media == api.MediaNDJSON && !isBinaryEvent(r.Header) {
		return rejected(p.publishLines(w))
	}
	return rejected(p.publishSingle(w, media))
}

// begin reads the topic's name and the idempotency key, so that a bad key is refused before the body is read.
func (p *publication) begin() (err error) {
	p.name = topic.Name(p.PathValue("topic"))
	p.key, err = p.IdempotencyKey()
	return err
}

// resolve finds the topic. If this node does not know it, resolve asks the cluster: another node may just have created
// the topic, or an auto_create rule may cover it.
func (p *publication) resolve() error {
	p.topic = p.caller.Topic(p.name)
	if p.topic != nil {
		return nil
	}

	_, err := mux.Call[*protocol.TopicsResolved](p.Context(), p.Session,
		&protocol.TopicResolve{Names: []string{string(p.name)}, Create: true, After: protocol.AfterLinearizable})
	p.topic = p.caller.Topic(p.name)
	if p.topic == nil && err == nil {
		return apierror.New(protocol.CodeNotFound, "topic "+string(p.name)+" was deleted")
	}
	return err
}

// store stores the valid records of a chunk, all or none. fill adds the records. It may be called twice, and must add
// the same records each time, unless chunk.lines has changed. number tells the chunks of a request apart, and gives
// each its own idempotency key. lineCount is 0 unless the request is NDJSON.
func (p *publication) store(number, lineCount int, fill func(*chunk)) (c *chunk, err error) {
	m := &protocol.PlainPublish{Topic: string(p.name), Incarnation: uint64(p.topic.Incarnation), Digest: p.digest,
		UntracedDigest: p.untracedDigest}
	if p.key == "" {
		lineCount = 0 // Only a repeat needs the lines in the memo.
	}

	// Records without a key all go to one random partition. With an idempotency key the partition is derived from that
	// key, so that a repeated request builds the same batches.
	keyless := rand.Uint32()
	if p.key != "" {
		m.Key = idempotency.PublishKey(p.key, number)
		keyless = idempotency.KeylessHash(m.Key)
	}

	build := func(partitions uint32, lineCount int) *chunk {
		c := &chunk{caller: p.caller, topic: p.topic, partitions: partitions, keyless: keyless % partitions,
			lines: lineCount, open: map[uint32]int{}}
		fill(c)
		return c
	}

	c = build(uint32(len(p.topic.Partitions)), lineCount)
	if len(c.batches) == 0 { // no record is valid
		return c, nil
	}

	m.Batches = c.finish()
	m.Memo = c.memo().Encode() // The cluster keeps this summary of the batches with the idempotency key.

	// Stop at the first batch that does not shrink, because the others are probably alike.
	for i, compress := 0, true; compress && i < len(m.Batches); i++ {
		m.Batches[i].Records, compress = p.caller.Compress(m.Batches[i].Records)
	}

	stored, err := p.send(m)
	if err != nil {
		return c, err
	}

	// For a repeated request, the cluster returns the memo and the offsets of the first attempt. The topic may have gained
	// partitions since then, or other trace headers may have moved the chunk's end. Rebuild the chunk as it was, to match
	// each record with its offset.
	if stored.Memo != m.Memo {
		first := idempotency.DecodeMemo(stored.Memo)
		c = build(first.Partitions, min(first.Lines, chunkLines))
	}
	if stored.Memo != c.memo().Encode() || len(stored.Offsets) != len(c.batches) {
		return c, apierror.Unknown(protocol.CodeConflict,
			"an earlier attempt was stored under other limits, so the offsets are unknown; read the topic")
	}

	c.stored = stored
	return c, nil
}

// send sends m and waits for its outcome. If the leader refuses m because it has a newer policy, this node catches up
// and sends m again, which checks the rights under that policy.
func (p *publication) send(m *protocol.PlainPublish) (*protocol.PlainPublished, error) {
	for tries := 1; ; tries++ {
		stored, err := mux.Call[*protocol.PlainPublished](p.Context(), p.Session, m)
		switch fail := apierror.As(err); {
		case err == nil:
			return stored, nil
		case fail == nil || fail.Outcome() != protocol.OutcomeRejected:
			return nil, apierror.Unknown(protocol.CodeUnknownOutcome,
				"the node has lost the leader or is stopping, so the records may or may not be stored; "+
					"a request with an Idempotency-Key can be repeated safely")
		case fail.Code() != protocol.CodeStale || tries == session.StaleTries ||
			p.caller.After(protocol.AfterLinearizable) != nil:
			return nil, err
		}
	}
}

// rejected sets the outcome "rejected" on a request error that has no outcome. Such an error arose before anything was
// sent, because the errors of send always have one.
func rejected(err error) error {
	fail := apierror.As(err)
	if fail == nil || fail.Outcome() != protocol.OutcomeNone {
		return err
	}
	return fail.WithOutcome(protocol.OutcomeRejected)
}

// badRecord converts the error of a parser.
func badRecord(c *session.Access, err error) *apierror.Error {
	if _, tooLarge := errors.AsType[*batch.LimitError](err); tooLarge {
		return c.RequestError(err)
	}
	return apierror.Invalid("%v", err)
}

// mediaType returns a content type without its parameters.
func mediaType(contentType string) string {
	media, _, _ := strings.Cut(contentType, ";")
	return strings.ToLower(strings.TrimSpace(media))
}
