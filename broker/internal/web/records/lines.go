package records

import (
	"bytes"
	"fmt"
	"net/http"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/internal/recordjson"
	"github.com/waxwing-mq/waxwing/protocol"
)

// linesBytesMax limits a body of lines, unless records may have more than half of it.
const linesBytesMax = 16 << 20

// The most text that becomes one chunk; a longer line is alone. Never change them: each chunk has an idempotency key of
// its own, so all nodes must split a repeat at the same lines.
const (
	chunkLines = 1024
	chunkBytes = 512 << 10
)

// publishLines stores one chunk after the other. It sends none after one that has failed, so records keep their order.
// The response begins only when a line is stored, so that a request without effect gets the status of an error.
func (p *publication) publishLines(w http.ResponseWriter) error {
	rest, err := p.readLines()
	if err != nil {
		return err
	}

	var failed error
	var answers []byte
	var bad badStart
	for first := 1; len(rest) > 0; {
		var text lines
		text, rest = cutLines(rest, first)
		if failed != nil {
			answers = text.unsent(failed)
		} else {
			var c *chunk
			if c, failed = p.store(first, text.fill); failed != nil && !bad.over {
				return failed
			}
			bad.add(c)
			answers = append(answers, c.answers(failed)...)
		}

		first += text.count
		if !bad.over {
			if len(rest) == 0 || bad.count >= chunkLines {
				return bad.error()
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

// badStart is the bad lines of a request before anything is stored. Their answers wait in memory, so a request is given
// up after chunkLines of them.
type badStart struct {
	over  bool // a line is stored
	count int
	first entry
}

func (b *badStart) add(c *chunk) {
	if b.count == 0 && len(c.entries) > 0 {
		b.first = c.entries[0]
	}
	b.over = b.over || c.stored != nil
	b.count += len(c.entries)
}

func (b *badStart) error() error {
	return apierror.Rejected(b.first.fail.Code(),
		fmt.Sprintf("no line was stored (%d refused); line %d: %s", b.count, b.first.line, b.first.fail.Text()))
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
	if p.caller.UnsentFull() { // the answers to bad lines are larger than the lines
		return nil, apierror.New(protocol.CodeOverloaded,
			"clients of this identity have not read their responses; read them, and try again")
	}

	if p.key != "" {
		p.digest = api.DigestOf(string(p.name), body)
	}
	return body, p.resolve()
}

// lines is the text of one chunk.
type lines struct {
	text         []byte
	first, count int
}

func cutLines(body []byte, first int) (l lines, rest []byte) {
	size, count := 0, 0
	for line := range bytes.Lines(body) {
		if count == chunkLines || count > 0 && size+len(line) > chunkBytes {
			break
		}
		size += len(line)
		count++
	}
	return lines{body[:size], first, count}, body[size:]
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

// unsent answers the lines after a chunk that has failed.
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
