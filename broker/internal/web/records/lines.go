package records

import (
	"bytes"
	"fmt"
	"net/http"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/internal/bom"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/idempotency"
	"github.com/waxwing-mq/waxwing/protocol/recordjson"
)

// linesBytesMax limits an NDJSON body. If twice the largest record is more, that is the limit instead.
const linesBytesMax = 16 << 20

// A chunk has at most this many lines and bytes, except that a longer line is a chunk of its own. Never change these
// values: each chunk has its own idempotency key, so all nodes must split a repeated request at the same lines.
const (
	chunkLines = 1024
	chunkBytes = 512 << 10
)

// refusedLinesMax is the most invalid lines in a request. An error is a hundred times larger than a short line, and no
// quota counts it.
const refusedLinesMax = 1000

// publishLines publishes an NDJSON body chunk by chunk, and then answers each line. After a chunk has failed it sends
// no more, so records keep their order. An invalid line does not fail its chunk.
func (p *publication) publishLines(w http.ResponseWriter) error {
	rest, err := p.readLines()
	if err != nil {
		return err
	}

	var outcome results
	firstLine := 1
	for len(rest) > 0 && outcome.failed == nil {
		text := cutLines(rest, firstLine, chunkLines, chunkBytes)
		c, err := p.store(firstLine, text.count, func(c *chunk) {
			if c.lines != 0 { // A chunk that is stored already ends where it did then.
				text = cutLines(rest, firstLine, c.lines, len(rest))
			}
			text.fill(c)
		})
		outcome.add(firstLine, c)
		outcome.failed = err

		firstLine += text.count
		rest = rest[len(text.text):]
	}

	outcome.unsent = cutLines(rest, firstLine, len(rest), len(rest))
	return p.respond(w, &outcome)
}

// limitRefusals refuses a body with more than refusedLinesMax invalid lines, before anything is stored.
func (p *publication) limitRefusals(body []byte) error {
	if bytes.Count(body, []byte("\n")) < refusedLinesMax {
		return nil
	}

	c := &chunk{caller: p.caller, topic: p.topic, partitions: uint32(len(p.topic.Partitions))}
	decoder := recordjson.Decoder{HeadersMax: p.caller.Limits.Headers()}
	var refused refusals
	for n, text := range (lines{text: body, first: 1}).all {
		line, fail := c.decode(&decoder, text)
		if fail == nil {
			_, fail = c.check(&line.Record, line.PartitionIn(string(p.name)))
		}
		if fail != nil {
			refused.add(entry{line: n, fail: fail})
		}

		if refused.count > refusedLinesMax {
			p.caller.CountFailure(refused.first.fail)
			return refused.error(fmt.Sprint("more than ", refusedLinesMax))
		}
	}
	return nil
}

// readLines reads the whole body before anything is stored, because many clients read no answer while they send.
func (p *publication) readLines() ([]byte, error) {
	if names := namesWithPrefix(p.Header, headerPrefix); len(names) > 0 {
		return nil, apierror.Invalid("%.64s is for a single record; with NDJSON, set the field in each line", names[0])
	}

	body, err := p.ReadBody(max(linesBytesMax, 2*p.caller.Limits.RecordBytes))
	if err != nil {
		return nil, err
	}
	body, err = bom.Decode(body)
	if err != nil {
		return nil, apierror.Invalid("the body is not text: %v", err)
	}
	if recordjson.IsBlank(body) {
		return nil, apierror.Invalid(`the body is empty; send a line such as {"body":"TEXT"} for each record`)
	}

	// The answers to bad lines are larger than the lines, so a client that reads none could fill the memory.
	if p.caller.UnsentFull() {
		return nil, apierror.New(protocol.CodeOverloaded,
			"clients of this identity have not read their responses; read them, and try again")
	}

	if err := p.resolve(); err != nil {
		return nil, err
	}

	if err := p.limitRefusals(body); err != nil {
		return nil, err
	}

	if p.key != "" {
		p.digest = idempotency.Hash(string(p.name), body)
		p.untracedDigest = p.untracedDigestOf(body)
	}
	return body, nil
}

// lines is the text of one chunk.
type lines struct {
	text         []byte
	first, count int
}

// cutLines returns the first chunk of the body. first is the number of its first line.
func cutLines(body []byte, first, linesMax, bytesMax int) lines {
	size, count := 0, 0
	for line := range bytes.Lines(body) {
		if count == linesMax || count > 0 && size+len(line) > bytesMax {
			break
		}
		size += len(line)
		count++
	}
	return lines{body[:size], first, count}
}

// all yields the lines that are not blank, with their numbers.
func (l lines) all(yield func(int, []byte) bool) {
	n := l.first
	for line := range bytes.Lines(l.text) {
		if !recordjson.IsBlank(line) && !yield(n, line) {
			return
		}
		n++
	}
}

// fill decodes the lines and adds each to the chunk, as a record or as a refusal.
func (l lines) fill(c *chunk) {
	c.entries = make([]entry, 0, l.count)
	c.encoded = make([]byte, 0, min(len(l.text), chunkBytes))
	d := recordjson.Decoder{HeadersMax: c.caller.Limits.Headers()}
	for n, text := range l.all {
		line, fail := c.decode(&d, text)
		if fail != nil {
			c.refuse(n, fail)
			continue
		}
		c.add(n, &line.Record, line.PartitionIn(string(c.topic.Name)))
	}
}

// decode reads one line. The result is valid until d is used again.
func (c *chunk) decode(d *recordjson.Decoder, text []byte) (*recordjson.Line, *apierror.Error) {
	line, err := d.Decode(text)
	switch {
	case err != nil:
		return nil, badRecord(c.caller, err)
	case line.Expect >= 0:
		return nil, apierror.Invalid("expect_offset requires the CLI or the Go client")
	}
	return line, nil
}
