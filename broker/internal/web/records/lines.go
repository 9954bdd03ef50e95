package records

import (
	"bytes"
	"fmt"
	"net/http"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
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

// publishLines publishes an NDJSON body chunk by chunk, and answers each line. After a chunk has failed it sends no
// more, so records keep their order. The response begins only once a line is stored, so that a request without effect
// gets an error status. An invalid line does not fail its chunk, but the request ends once chunkLines lines were
// refused before any was stored.
func (p *publication) publishLines(w http.ResponseWriter) error {
	rest, err := p.readLines()
	if err != nil {
		return err
	}

	var failed error // the error of the chunk that has failed
	var answers []byte
	var refusals leadingRefusals
	for firstLine := 1; len(rest) > 0; {
		text := cutLines(rest, firstLine, chunkLines, chunkBytes)
		if failed != nil {
			answers = text.unsent(failed)
		} else {
			var c *chunk
			c, failed = p.store(firstLine, text.count, func(c *chunk) {
				if c.lines != 0 { // A chunk that is stored already ends where it did then.
					text = cutLines(rest, firstLine, c.lines, len(rest))
				}
				text.fill(c)
			})
			if failed != nil && !refusals.anyStored {
				return failed
			}
			refusals.add(c)
			answers = append(answers, c.answers(failed)...)
		}
		firstLine += text.count
		rest = rest[len(text.text):]

		// As long as every line was refused, hold the answers back: writing them would send the status 200.
		if !refusals.anyStored {
			if len(rest) == 0 || refusals.count >= chunkLines {
				return refusals.error()
			}
			continue
		}

		w.Header().Set("Content-Type", api.MediaNDJSON)
		if err := writeCounted(w, p.Session, answers); err != nil {
			return err
		}
		answers = nil
	}

	return nil
}

// leadingRefusals tracks the refused lines at the start of a request, before any line is stored. Their answers wait in
// memory, so the request fails after chunkLines of them.
type leadingRefusals struct {
	anyStored bool // a line has been stored; the other fields then no longer matter
	count     int
	first     entry
}

func (r *leadingRefusals) add(c *chunk) {
	if r.count == 0 && len(c.entries) > 0 {
		r.first = c.entries[0]
	}
	r.anyStored = r.anyStored || c.stored != nil
	r.count += len(c.entries)
}

func (r *leadingRefusals) error() error {
	return apierror.Rejected(r.first.fail.Code(),
		fmt.Sprintf("no line was stored (%d refused); line %d: %s", r.count, r.first.line, r.first.fail.Text()))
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
	if len(bytes.TrimSpace(body)) == 0 {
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
		if len(bytes.TrimSpace(line)) > 0 && !yield(n, line) {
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
		switch line, err := d.Decode(text); {
		case err != nil:
			c.refuse(n, badRecord(c.caller, err))
		case line.Expect >= 0:
			c.refuse(n, apierror.Invalid("expect_offset needs the command line or the Go client"))
		default:
			c.add(n, &line.Record, line.PartitionIn(string(c.topic.Name)))
		}
	}
}

// unsent answers the lines after a chunk that has failed. They were never sent, so they are rejected even if the
// outcome of that chunk is unknown.
func (l lines) unsent(failed error) (dst []byte) {
	code := protocol.CodeNoQuorum
	if fail := apierror.As(failed); fail != nil && fail.Outcome() == protocol.OutcomeRejected {
		code = fail.Code()
	}
	problem := api.ProblemOf(apierror.Rejected(code, "not tried, because the lines before it have failed"))
	for n := range l.all {
		dst = append(appendJSON(dst, FailedLine{n, problem}), '\n')
	}
	return dst
}
