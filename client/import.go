package client

import (
	"context"
	"fmt"
	"iter"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
)

const (
	// importTimeout is how long a step of an import is repeated, unless its context has a deadline.
	importTimeout = 5 * time.Minute

	// importFramesMax limits the small frames without an answer. The broker's window limits the large ones.
	importFramesMax = 64

	// importFrameOverheadBytes is more than a frame needs besides its batches.
	importFrameOverheadBytes = 512
)

// Import sends one step of an import into the named topic, and returns the answer. It repeats the step through
// elections and lost connections, by default for 5 minutes.
//
// It exists for `waxwing topic restore`, and is not part of the promised API. PROTOCOL.md describes the steps.
func (c *Client) Import(ctx context.Context, name string, step protocol.Message) (protocol.Message, error) {
	ctx, cancel := withDefaultTimeout(ctx, importTimeout)
	defer cancel()

	return c.callLoop(ctx, "import", name, again, step)
}

// ImportRecords is Import for the steps with records. It keeps several frames in flight, and calls stored for each, in
// order. A frame must not change before that. It returns when all are stored, or at the first error, which may be one
// that frames has yielded. Like Import, it is not part of the promised API.
func (c *Client) ImportRecords(ctx context.Context, frames iter.Seq2[*protocol.ImportAppend, error],
	stored func(*protocol.ImportAppend)) error {
	p := importPipeline{client: c, stored: stored}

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

// importPipeline holds the frames of an import that are in flight.
type importPipeline struct {
	client *Client
	stored func(*protocol.ImportAppend)
	sent   []importFrame // the oldest first
	bytes  int           // of the batches in sent
}

// importFrame is a frame that was sent once.
type importFrame struct {
	request   *protocol.ImportAppend
	succeeded chan bool
}

// send sends a frame, and waits until there is room for another.
func (p *importPipeline) send(ctx context.Context, m *protocol.ImportAppend) error {
	connecting, cancel := withDefaultTimeout(ctx, importTimeout)
	defer cancel()

	s, err := p.client.session(connecting)
	if err != nil {
		return fmt.Errorf("import %s: %w", m.Name, err)
	}

	// The broker would close the connection at each attempt.
	limits := &s.welcome.Limits
	if len(m.Batches)+importFrameOverheadBytes > int(limits.FrameBytes) {
		return fmt.Errorf("import %s: %w: a batch has %d bytes, but limits.batch_bytes is %d; raise it on all nodes",
			m.Name, ErrTooLarge, len(m.Batches), limits.BatchBytes)
	}

	frame := importFrame{request: m, succeeded: make(chan bool, 1)}
	s.send(m, func(answer protocol.Message, err error) {
		frame.succeeded <- err == nil && answer.Kind() == protocol.KindOK
	})
	p.sent = append(p.sent, frame)
	p.bytes += len(m.Batches)

	return p.await(ctx, importFramesMax, int(min(limits.WindowBytes, protocol.RecordBytesMax)))
}

// await waits until no more than the given frames and bytes are in flight. It repeats the frames that have failed.
func (p *importPipeline) await(ctx context.Context, frames, bytes int) error {
	for len(p.sent) > frames || p.bytes > bytes {
		oldest := p.sent[0]

		var succeeded bool
		select {
		case succeeded = <-oldest.succeeded:
		case <-ctx.Done():
			return contextError(ctx)
		}

		if !succeeded {
			// The broker refuses the frames behind a missing one, so all of them must be stored before a new one is sent.
			frames = 0

			if _, err := p.client.Import(ctx, oldest.request.Name, oldest.request); err != nil {
				return err
			}
		}

		p.sent[0] = importFrame{}
		p.sent = p.sent[1:]
		p.bytes -= len(oldest.request.Batches)
		p.stored(oldest.request)
	}

	return nil
}
