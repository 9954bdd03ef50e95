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

// reader is one GET.
type reader struct {
	*api.Request
	query
	stream       *mux.Stream
	cursor       *cursor
	incarnations map[string]uint64 // by topic; not all events have it
	out          *output
	sent         int       // records
	idleSince    time.Time // when the last record was sent, or the read began
}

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

// subscribe opens the subscription. It sees every record that was acknowledged before, by any node.
func (r *reader) subscribe() error {
	m := &protocol.Subscribe{Sub: r.stream.ID, Patterns: []string{r.pattern.String()}, Start: r.start,
		Value: r.startValue, CreditBytes: creditBytes, CreditRecords: math.MaxUint64, After: protocol.AfterLinearizable,
		HasPartition: r.partition >= 0, OnlyPartition: uint32(max(r.partition, 0))}
	if r.token != "" {
		if err := r.resume(m); err != nil {
			return err
		}
	}

	answer, err := r.stream.Open(r.Context(), m)
	if err != nil {
		return err
	}

	for _, p := range m.Cursors { // one without an assignment is behind until the event comes that its topic is gone
		r.cursor.add(partitionKey{p.Incarnation, p.Partition}, p.Offset, math.MaxInt64)
	}

	for _, a := range answer.(*protocol.Subscribed).Assignments {
		r.incarnations[a.Topic] = a.Incarnation
		r.cursor.add(partitionKey{a.Incarnation, a.Partition}, a.Start, a.End)
	}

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
	if fail := caller.After(m.After); fail != nil { // this node must know the topics of the token
		return fail
	}
	m.Start, m.After, m.Cursors = protocol.StartEarliest, 0, nameTopics(caller, r.pattern, list)
	return nil
}

// run writes deliveries and events until the read is complete.
func (r *reader) run() error {
	for r.sent < r.limit && r.out.err == nil && r.Method != http.MethodHead {
		patience := r.patience()
		if patience <= 0 {
			break
		}

		m, err := r.next(min(patience, r.out.keepAlive()))
		switch m := m.(type) {
		case *protocol.Deliver:
			err = r.onDeliver(m)
		case *protocol.Event:
			r.onEvent(m)
		}

		if err != nil {
			return err
		}
	}
	return r.out.err
}

// patience is how long the read still waits for the subscription.
func (r *reader) patience() time.Duration {
	switch {
	case r.cursor.behind > 0:
		return math.MaxInt64
	case r.sent > 0 && !r.eventStream:
		return 0
	}
	return r.wait - time.Since(r.idleSince)
}

// next returns the next message of the subscription, or nil if none comes in time.
func (r *reader) next(timeout time.Duration) (protocol.Message, error) {
	if r.stream.Buffered() == 0 {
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

// onEvent follows a change of the subscription's partitions, and tells the client if it misses records.
func (r *reader) onEvent(m *protocol.Event) {
	key := partitionKey{r.incarnations[m.Topic], m.Partition}
	e := ReadEvent{Topic: m.Topic, Partition: &m.Partition, Detail: m.Text}
	switch m.Type {
	case protocol.EventAssigned:
		r.incarnations[m.Topic] = m.Value
		r.cursor.add(partitionKey{m.Value, m.Partition}, 0, 0)
	case protocol.EventGap:
		if p := r.cursor.byKey[key]; p != nil {
			r.cursor.advance(p, int64(m.Value))
		}
		e.Event = "gap"
		e.Next = int64(m.Value)
	case protocol.EventRecreated:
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
