package client

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/waxwing-mq/waxwing/client/internal/rpc"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// requestTimeoutMax is how long a broker waits for an answer at most.
const requestTimeoutMax = 5 * time.Minute

// Reply is the response to a request.
type Reply struct {
	Record

	// Responder is the identity whose certificate responded, as the broker has verified it, and ResponderSPKI the
	// SHA-256 of that certificate's public key.
	Responder     string
	ResponderSPKI [32]byte
	// PolicyVersion is the version of the policy that allowed it to respond.
	PolicyVersion uint64
}

// ResponderError says that a responder got the request and failed.
type ResponderError struct {
	Topic     string
	Responder string // as in Reply
	Text      string // the responder's message
}

// Error says which responder failed, and on what.
func (e *ResponderError) Error() string {
	return fmt.Sprintf("%s: %s responded with an error: %s", describeOp("request", e.Topic), e.Responder, e.Text)
}

// Request sends a request to a responder of a topic (see Respond) and waits for the reply until ctx ends or, if that
// has no deadline, for Options.RequestTimeout. A broker waits at most 5 minutes. The topic need not exist, because
// nothing is stored. One responder gets the request, at most once.
//
// Errors: ErrNoResponders, at once, if there is none; *ResponderError if the responder failed; *DeniedError or
// *RejectedError if nobody got the request; *UnknownOutcomeError if a responder may have got it and no reply came. Test
// for that one first: it can wrap a *RejectedError, and matches ErrTimeout after a timeout. While all responders are
// busy, the client tries again; if the time runs out, the error also matches ErrOverloaded.
func (c *Client) Request(ctx context.Context, topicName string, r Record) (*Reply, error) {
	welcome := c.Welcome()
	record, err := encodeRecord("request", topicName, r, &welcome.Limits)
	if err != nil {
		return nil, err
	}

	m, err := rpc.Call[*protocol.Reply](ctx, caller{c}, "request", topicName, rpc.Once,
		&protocol.Request{Topic: topicName, Record: record})
	switch {
	case err != nil:
		return nil, err
	case m.Failed:
		return nil, &ResponderError{topicName, m.Responder, m.Text}
	}

	answer, err := decodeRecord(m.Record, m.SPKI)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", describeOp("request", topicName), err)
	}

	return &Reply{Record: Record(answer), Responder: m.Responder,
		ResponderSPKI: [32]byte(m.SPKI), PolicyVersion: m.PolicyVer}, nil
}

// timeLeft returns how long the caller will still wait for an answer, in ms.
func timeLeft(ctx context.Context) uint32 {
	left := requestTimeoutMax
	if until, ok := ctx.Deadline(); ok {
		left = min(left, time.Until(until))
	}
	return uint32(math.Ceil(max(left, time.Millisecond).Seconds() * 1000))
}

// encodeRecord encodes a single record outside a batch.
func encodeRecord(op, name string, r Record, l *protocol.Limits) ([]byte, error) {
	if r.TTL != 0 {
		return nil, &RejectedError{Op: op, Resource: name, Code: protocol.CodeInvalid,
			Text: "a request cannot have a TTL; set a deadline on its context instead"}
	}
	record := batch.Record(r)
	limits := recordLimits(l)
	if err := checkLimits(op, name, &record, &limits); err != nil {
		return nil, err
	}
	return batch.AppendRecord(nil, &record), nil
}

// decodeRecord reverses encodeRecord, and checks the length of the sender's key hash.
func decodeRecord(record, spki []byte) (r batch.Record, err error) {
	records := batch.Records(record)
	if !records.Next(&r) || len(spki) != 32 {
		err = errors.Join(ErrCorrupt, records.Err())
	}
	return r, err
}
