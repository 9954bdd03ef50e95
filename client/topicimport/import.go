// Package topicimport sends the steps of an import through a client. It exists for `waxwing topic restore`.
// PROTOCOL.md describes the steps.
//
// This package is not part of the stable API, and may change in any release.
package topicimport

import (
	"context"
	"fmt"
	"iter"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/internal/rpc"
	"github.com/waxwing-mq/waxwing/protocol"
)

const (
	// stepTimeout is how long a step of an import is repeated, unless its context has a deadline.
	stepTimeout = 5 * time.Minute

	// framesMax limits the small frames without a response. The broker's window limits the large ones.
	framesMax = 64

	// frameOverheadBytes is more than a frame needs besides its batches.
	frameOverheadBytes = 512
)

// Step sends one step of an import into the named topic, and returns the response. It repeats the step through
// elections and lost connections, by default for 5 minutes.
func Step(ctx context.Context, c *client.Client, name string, step protocol.Message) (protocol.Message, error) {
	ctx, cancel := rpc.WithDefaultTimeout(ctx, stepTimeout)
	defer cancel()

	return rpc.CallerOf(c).Call(ctx, "import", name, rpc.Again, step)
}

// Records is Step for the steps with records. It keeps several frames in flight, and calls stored for each, in
// order. A frame must not change before that. It returns when all are stored, or at the first error, which may be one
// that frames has yielded.
func Records(ctx context.Context, c *client.Client, frames iter.Seq2[*protocol.ImportAppend, error],
	stored func(*protocol.ImportAppend)) error {
	p := pipeline{client: c, stored: stored}

	for frame, err := range frames {
		if err != nil {
			return err
		}
		if err := p.send(ctx, frame); err != nil {
			return err
		}
	}

	return p.await(ctx, 0, 0)
}

// pipeline holds the frames of an import that are in flight.
type pipeline struct {
	client *client.Client
	stored func(*protocol.ImportAppend)
	sent   []sentFrame // the oldest first
	bytes  int         // of the batches in sent
}

// sentFrame is a frame that was sent once.
type sentFrame struct {
	request   *protocol.ImportAppend
	succeeded chan bool
}

// send sends a frame, and waits until there is room for another.
func (p *pipeline) send(ctx context.Context, m *protocol.ImportAppend) error {
	connecting, cancel := rpc.WithDefaultTimeout(ctx, stepTimeout)
	defer cancel()

	s, err := rpc.CallerOf(p.client).Session(connecting)
	if err != nil {
		return fmt.Errorf("import %s: %w", m.Name, err)
	}
	defer s.Release()

	// The broker would close the connection at each attempt.
	limits := &s.Welcome().Limits
	if len(m.Batches)+frameOverheadBytes > int(limits.FrameBytes) {
		return fmt.Errorf("import %s: %w: a batch has %d bytes, but limits.batch_bytes is %d; raise it on all nodes",
			m.Name, client.ErrTooLarge, len(m.Batches), limits.BatchBytes)
	}

	frame := sentFrame{request: m, succeeded: make(chan bool, 1)}
	s.Send(m, func(answer protocol.Message, err error) {
		frame.succeeded <- err == nil && answer.Kind() == protocol.KindOK
	})
	p.sent = append(p.sent, frame)
	p.bytes += len(m.Batches)

	return p.await(ctx, framesMax, int(min(limits.WindowBytes, protocol.RecordBytesMax)))
}

// await waits until no more than the given frames and bytes are in flight. It repeats the frames that have failed.
func (p *pipeline) await(ctx context.Context, frames, bytes int) error {
	for len(p.sent) > frames || p.bytes > bytes {
		oldest := p.sent[0]

		var succeeded bool
		select {
		case succeeded = <-oldest.succeeded:
		case <-ctx.Done(): // Step then returns the error of ctx.
		}

		if !succeeded {
			// The broker refuses the frames behind a missing one, so all of them must be stored before a new one is sent.
			frames = 0

			if _, err := Step(ctx, p.client, oldest.request.Name, oldest.request); err != nil {
				return err
			}
		}

		p.sent[0] = sentFrame{}
		p.sent = p.sent[1:]
		p.bytes -= len(oldest.request.Batches)
		p.stored(oldest.request)
	}

	return nil
}
