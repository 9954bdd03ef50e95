package records

import (
	"fmt"
	"io"
	"net/http"
	"strconv"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/recordjson"
)

// unsentListedMax is how many lines that were not tried get a result of their own. One more result covers the rest.
const unsentListedMax = 10_000

// results holds the outcomes of an NDJSON request until all are known, because the status depends on them. A body can
// have millions of lines, so it keeps only a few bytes for each, and builds the JSON while it writes.
type results struct {
	chunks    []chunkResult
	anyStored bool
	refusals  refusals

	failed error // the error of the last chunk, if it has failed
	unsent lines // the lines after that chunk
}

// chunkResult is the outcome of one chunk.
type chunkResult struct {
	firstLine  int
	places     []place
	refused    []*apierror.Error        // one for each place with noBatch
	partitions []uint32                 // one for each batch
	stored     *protocol.PlainPublished // nil if the chunk has failed, or had no valid record
}

// place says which batch has the record of a line. Both numbers are below chunkLines.
type place struct {
	line  uint16 // counted from the first line of the chunk
	batch int16
}

// noBatch marks a refused line.
const noBatch = -1

// refusals counts refused lines, and keeps the first.
type refusals struct {
	count int
	first entry
}

func (r *refusals) add(e entry) {
	if r.count == 0 {
		r.first = e
	}
	r.count++
}

// error refuses the whole request. count describes how many lines are at fault.
func (r *refusals) error(count string) error {
	return apierror.Rejected(r.first.fail.Code(),
		fmt.Sprintf("no line was stored (%s refused); line %d: %s", count, r.first.line, r.first.fail.Text()))
}

func (r *results) add(firstLine int, c *chunk) {
	result := chunkResult{firstLine: firstLine, places: make([]place, len(c.entries)), stored: c.stored}
	for i, e := range c.entries {
		result.places[i] = place{line: uint16(e.line - firstLine), batch: int16(e.batch)}
		if e.fail != nil {
			result.places[i].batch = noBatch
			result.refused = append(result.refused, e.fail)
			r.refusals.add(e)
		}
	}
	for _, b := range c.batches {
		result.partitions = append(result.partitions, b.Partition)
	}

	r.chunks = append(r.chunks, result)
	r.anyStored = r.anyStored || c.stored != nil
}

// respond writes the result of each line. If no line is stored, it returns the error of the request instead.
func (p *publication) respond(w http.ResponseWriter, r *results) error {
	switch {
	case !r.anyStored && r.failed != nil:
		return r.failed
	case !r.anyStored:
		return r.refusals.error(strconv.Itoa(r.refusals.count))
	}

	// Clients repeat a request after 429 or 5xx, which would store its first lines twice.
	w.Header().Set("Content-Type", api.MediaNDJSON)
	if r.failed != nil || r.refusals.count > 0 {
		w.WriteHeader(api.StatusPartial)
	}

	for i := range r.chunks {
		if err := writeCounted(w, p.Session, r.chunks[i].encode(string(p.name), r.failed)); err != nil {
			return err
		}
	}
	return r.writeUnsent(w)
}

// ackBytes is about the size of an Ack without its topic.
const ackBytes = 120

// encode returns an Ack or a FailedLine for each line. failed is the error of a chunk that is not stored.
func (c *chunkResult) encode(topic string, failed error) []byte {
	dst := make([]byte, 0, len(c.places)*(ackBytes+len(topic)))
	acks := newAckEncoder(topic, c.stored)
	counts := make([]int64, len(c.partitions)) // how many records of each batch are encoded
	refused := c.refused

	for _, at := range c.places {
		line := c.firstLine + int(at.line)
		switch {
		case at.batch == noBatch:
			dst = appendJSON(dst, FailedLine{Line: line, Error: api.ProblemOf(rejected(refused[0]))})
			refused = refused[1:]
		case c.stored == nil:
			dst = appendJSON(dst, FailedLine{Line: line, Error: api.ProblemOf(failed)})
		default:
			dst = acks.append(dst, line, c.partitions[at.batch], c.stored.Offsets[at.batch]+counts[at.batch])
			counts[at.batch]++
		}
		dst = append(dst, '\n')
	}
	return dst
}

// writeUnsent answers the lines after a chunk that has failed. They were never sent, so they are rejected even if the
// outcome of that chunk is unknown.
func (r *results) writeUnsent(w io.Writer) error {
	code := protocol.CodeNoQuorum
	if fail := apierror.As(r.failed); fail != nil && fail.Outcome() == protocol.OutcomeRejected {
		code = fail.Code()
	}
	problem := api.ProblemOf(apierror.Rejected(code, "not tried, because the lines before it have failed"))

	listed := 0
	for n := range r.unsent.all {
		result := FailedLine{Line: n, Error: problem}
		if listed == unsentListedMax {
			result.LastLine = r.unsent.first + r.unsent.count - 1
		}

		_, err := w.Write(append(appendJSON(nil, result), '\n'))
		if err != nil || result.LastLine != 0 {
			return err
		}
		listed++
	}
	return nil
}

// ackEncoder writes the Acks of one chunk without reflection.
type ackEncoder struct {
	topic string
	end   []byte // the end of the JSON, which is the same for every Ack
}

func newAckEncoder(topic string, stored *protocol.PlainPublished) ackEncoder {
	e := ackEncoder{topic: topic}
	if stored != nil {
		e.end = fmt.Appendf(nil, `,"time":"%s","duplicate":%t}`, recordjson.FormatTime(stored.TimeMs), stored.Duplicate)
	}
	return e
}

// append appends an Ack. line is 0 if the whole body is the record.
func (e ackEncoder) append(dst []byte, line int, partition uint32, offset int64) []byte {
	dst = append(dst, '{')
	if line > 0 {
		dst = append(strconv.AppendInt(append(dst, `"line":`...), int64(line), 10), ',')
	}
	dst = recordjson.AppendString(append(dst, `"topic":`...), e.topic)
	dst = strconv.AppendUint(append(dst, `,"partition":`...), uint64(partition), 10)
	dst = strconv.AppendInt(append(dst, `,"offset":`...), offset, 10)
	return append(dst, e.end...)
}
