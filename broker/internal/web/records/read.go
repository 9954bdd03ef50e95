package records

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/mux"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/protocol"
)

// creditBytes is how much a subscription may deliver ahead of the response.
const creditBytes = 128 << 10

// reader is the state of one read request.
type reader struct {
	*api.Request
	query
	stream       *mux.Stream
	cursor       *cursor
	incarnations map[string]uint64 // by topic name, because some events name only the topic
	out          *output
	sent         int       // how many records were sent
	idleSince    time.Time // when the last record was sent, or the read began
}

// read serves a read: it opens a subscription, and writes its records as lines or as an event stream.
func read(w http.ResponseWriter, req *api.Request) error {
	q, err := parseQuery(req)
	if err != nil {
		return err
	}

	r := &reader{Request: req, query: q, stream: req.Session.NewStream(), cursor: newCursor(&q),
		incarnations: map[string]uint64{}, idleSince: time.Now()}
	defer r.stream.Close()

	if err := r.subscribe(); err != nil {
		return err
	}

	r.out = newOutput(w, req, r.cursor, q.eventStream)
	r.out.writeID() // a client that loses the connection before the first record continues here
	if err := r.run(); err != nil {
		if r.sent > 0 { // the records before the error must arrive
			r.out.flush()
		}
		return r.out.fail(err)
	}
	return r.out.end(q.wantsCursor)
}

// subscribe opens the subscription and fills the cursor with its partitions. The subscription sees every record that
// any node has acknowledged before.
func (r *reader) subscribe() error {
	m := &protocol.Subscribe{Sub: r.stream.ID, Patterns: []string{r.pattern.String()}, Start: r.start,
		Value: r.startValue, CreditBytes: creditBytes, CreditRecords: math.MaxUint64, After: protocol.AfterLinearizable,
		HasPartition: r.partition >= 0, OnlyPartition: uint32(max(r.partition, 0))}

	// The token is the cursor of an earlier read. resume puts its positions into m.Cursors.
	if r.token != "" {
		if err := r.resume(m); err != nil {
			return err
		}
	}

	answer, err := r.stream.Open(r.Context(), m)
	if err != nil {
		return err
	}

	// Add the token's partitions with an end that is never reached. The assignments below replace those that still exist.
	// Any other stays behind, which keeps the read open until the event arrives that its topic is deleted.
	for _, p := range m.Cursors {
		r.cursor.add(partitionKey{p.Incarnation, p.Partition}, p.Offset, math.MaxInt64)
	}

	for _, a := range answer.(*protocol.Subscribed).Assignments {
		r.incarnations[a.Topic] = a.Incarnation
		r.cursor.add(partitionKey{a.Incarnation, a.Partition}, a.Start, a.End)
	}

	// A wildcard may match nothing, but a topic that is asked for by name must exist.
	if name, ok := r.pattern.Literal(); ok && len(r.incarnations) == 0 {
		what := "topic " + string(name)
		if m.HasPartition {
			what = fmt.Sprintf("partition %d of %s", r.partition, what)
		}
		return apierror.New(protocol.CodeNotFound, what+" does not exist")
	}
	return nil
}

// resume lets m continue at the token. Partitions that were created since then start at their first record.
func (r *reader) resume(m *protocol.Subscribe) error {
	list, err := r.cursor.parse(r.Request, r.token)
	if err != nil {
		return err
	}

	caller := r.Session.Caller()

	// Catch up first. Otherwise this node might not know a topic of the token, and would drop its positions.
	if fail := caller.After(m.After); fail != nil {
		return fail
	}

	m.Start = protocol.StartEarliest
	m.After = 0 // the node has just caught up
	m.Cursors = nameTopics(caller, r.pattern, list)
	return nil
}

// run writes deliveries and events until the read is complete.
func (r *reader) run() error {
	for r.sent < r.limit && r.out.err == nil && r.Method != http.MethodHead {
		waitLeft := r.waitLeft()
		if waitLeft <= 0 {
			break
		}

		m, err := r.next(min(waitLeft, r.out.keepAlive()))
		switch m := m.(type) {
		case *protocol.Deliver:
			err = r.onDeliver(m)
		case *protocol.Event:
			r.onEvent(m)
		}
		if err == nil && r.progress {
			err = r.out.reportProgress()
		}

		if err != nil {
			return err
		}
	}
	return r.out.err
}

// waitLeft returns how much longer the read waits for the subscription.
func (r *reader) waitLeft() time.Duration {
	switch {
	case r.cursor.behind > 0: // records that were stored when the read began are still to come
		return math.MaxInt64
	case r.sent > 0 && !r.eventStream: // a plain read waits only for its first record
		return 0
	}
	return r.wait - time.Since(r.idleSince)
}

// next returns the next message of the subscription, or nil if none comes in time.
func (r *reader) next(timeout time.Duration) (protocol.Message, error) {
	if r.stream.Buffered() == 0 { // about to wait, so the client gets the output so far
		r.out.flush()
	}
	ctx, cancel := context.WithTimeout(r.Context(), timeout)
	defer cancel()
	m, err := r.stream.Next(ctx)
	if errors.Is(err, context.DeadlineExceeded) && r.Context().Err() == nil {
		return nil, nil
	}
	return m, err
}

// onEvent updates the cursor when the subscription's partitions change, and tells the client if it misses records.
func (r *reader) onEvent(m *protocol.Event) {
	key := partitionKey{r.incarnations[m.Topic], m.Partition}
	e := ReadEvent{Topic: m.Topic, Partition: &m.Partition, Detail: m.Text}
	switch m.Type {
	case protocol.EventAssigned:
		// A new topic or partition has joined, and Value is the incarnation. The client misses nothing, so it gets no event.
		// The end is 0, because the read does not wait for a partition that is newer than itself.
		r.incarnations[m.Topic] = m.Value
		r.cursor.add(partitionKey{m.Value, m.Partition}, 0, 0)
	case protocol.EventGap:
		// The records below the offset in Value are gone.
		if p := r.cursor.byKey[key]; p != nil {
			r.cursor.advance(p, int64(m.Value))
		}
		e.Event = "gap"
		e.Next = int64(m.Value)
	case protocol.EventRecreated:
		// Value is the deleted incarnation. If a new topic of the same name is assigned already, its entry must stay.
		r.cursor.remove(partitionKey{m.Value, m.Partition})
		if key.incarnation == m.Value {
			delete(r.incarnations, m.Topic)
		}
		e.Event = "deleted"
	case protocol.EventDenied:
		r.cursor.remove(key)
		e.Event = "denied"
	case protocol.EventLimited:
		e.Event = "limited"
		e.Partition = nil
	}

	if e.Event != "" {
		r.out.writeEvent(&e)
	}
}
