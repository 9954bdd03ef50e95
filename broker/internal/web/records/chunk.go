package records

import (
	"cmp"
	"fmt"
	"strconv"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/idempotency"
	"github.com/waxwing-mq/waxwing/protocol/recordjson"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// chunk sorts the records of one PLAIN_PUBLISH into batches, and finds their offsets in the answer.
type chunk struct {
	caller     *session.Access
	topic      *state.Topic
	partitions uint32
	keyless    uint32 // the partition of records without a key
	lines      int    // as in idempotency.Memo

	entries []entry
	encoded []byte // the valid records, in the order of entries
	batches []protocol.PlainBatch
	sizes   []int          // the size of each batch, in bytes
	open    map[uint32]int // for each partition, the index of its last batch

	// stored is the broker's answer. It is nil until the records are stored.
	stored *protocol.PlainPublished
}

// entry is one record of a chunk.
type entry struct {
	line  int             // the line of the request, from 1; 0 if the whole body is the record
	fail  *apierror.Error // why the record was refused; it is then in no batch
	batch int             // index in chunk.batches
	index uint32          // position of the record in its batch
	size  int             // bytes in chunk.encoded
}

// add adds a record, or notes why it is refused. A negative partition leaves the choice to the key.
func (c *chunk) add(line int, r *batch.Record, partition int64) {
	n, fail := c.choosePartition(r.Key, partition)
	fail = cmp.Or(fail, c.caller.CheckRecord(c.topic, r))
	if fail != nil {
		c.refuse(line, fail)
		return
	}

	start := len(c.encoded)
	c.encoded = batch.AppendRecord(c.encoded, r)
	size := len(c.encoded) - start
	i := c.batchFor(n, size)
	c.entries = append(c.entries, entry{line: line, batch: i, index: c.batches[i].Count, size: size})
	c.batches[i].Count++
	c.sizes[i] += size
}

func (c *chunk) refuse(line int, fail *apierror.Error) {
	c.caller.CountFailure(fail)
	c.entries = append(c.entries, entry{line: line, fail: fail})
}

func (c *chunk) choosePartition(key []byte, named int64) (uint32, *apierror.Error) {
	switch {
	case named >= int64(c.partitions):
		return 0, apierror.New(protocol.CodeNotFound,
			fmt.Sprintf("there is no partition %d, the topic has %d; partitions count from 0", named, c.partitions))
	case named >= 0:
		return uint32(named), nil
	case key != nil:
		return topic.PartitionFor(key, c.partitions), nil
	}
	return c.keyless, nil
}

// batchFor returns the index of the partition's last batch. If that has no room for size bytes, it starts a new one.
func (c *chunk) batchFor(partition uint32, size int) int {
	i, ok := c.open[partition]
	if !ok || c.sizes[i]+size > c.caller.Limits.BatchBytes {
		i = len(c.batches)
		c.batches = append(c.batches, protocol.PlainBatch{Partition: partition})
		c.sizes = append(c.sizes, 0)
		c.open[partition] = i
	}
	return i
}

// finish distributes the encoded records over their batches, and returns the batches. A single batch needs no copy.
func (c *chunk) finish() []protocol.PlainBatch {
	rest := c.encoded
	c.encoded = nil
	if len(c.batches) == 1 {
		c.batches[0].Records = rest
		return c.batches
	}

	for i, size := range c.sizes {
		c.batches[i].Records = make([]byte, 0, size)
	}

	for _, e := range c.entries {
		b := &c.batches[e.batch]
		b.Records = append(b.Records, rest[:e.size]...)
		rest = rest[e.size:]
	}
	return c.batches
}

// memo sums up how the records are spread over batches.
func (c *chunk) memo() idempotency.Memo {
	memo := idempotency.MemoOf(c.partitions, c.batches)
	memo.Lines = c.lines
	return memo
}

// ackBytes is about the size of an Ack without its topic.
const ackBytes = 120

// answers returns an Ack or a FailedLine for each entry. err is the error of the whole chunk, or nil.
func (c *chunk) answers(err error) []byte {
	dst := make([]byte, 0, len(c.entries)*(ackBytes+len(c.topic.Name)))
	var end []byte // the end of the JSON, which is the same for every Ack
	if c.stored != nil {
		end = fmt.Appendf(nil, `,"time":"%s","duplicate":%t}`, recordjson.FormatTime(c.stored.TimeMs), c.stored.Duplicate)
	}

	for _, e := range c.entries {
		switch {
		case e.fail != nil:
			dst = appendJSON(dst, FailedLine{e.line, api.ProblemOf(rejected(e.fail))})
		case err != nil:
			dst = appendJSON(dst, FailedLine{e.line, api.ProblemOf(err)})
		default:
			dst = append(c.beginAck(dst, &e), end...)
		}
		dst = append(dst, '\n')
	}

	return dst
}

// beginAck appends the JSON of an Ack up to and including the offset.
func (c *chunk) beginAck(dst []byte, e *entry) []byte {
	dst = append(dst, '{')
	if e.line > 0 {
		dst = append(strconv.AppendInt(append(dst, `"line":`...), int64(e.line), 10), ',')
	}
	dst = recordjson.AppendString(append(dst, `"topic":`...), string(c.topic.Name))
	dst = strconv.AppendUint(append(dst, `,"partition":`...), uint64(c.batches[e.batch].Partition), 10)
	return strconv.AppendInt(append(dst, `,"offset":`...), c.stored.Offsets[e.batch]+int64(e.index), 10)
}
