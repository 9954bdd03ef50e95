package records

import (
	"cmp"
	"fmt"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/idempotency"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// chunk sorts the records of one PLAIN_PUBLISH into batches.
type chunk struct {
	caller     *session.Access
	topic      *topicstate.Topic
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
	size  int             // bytes in chunk.encoded
}

// add adds a record, or notes why it is refused. A negative partition leaves the choice to the key.
func (c *chunk) add(line int, r *batch.Record, partition int64) {
	n, fail := c.check(r, partition)
	if fail != nil {
		c.refuse(line, fail)
		return
	}

	start := len(c.encoded)
	c.encoded = batch.AppendRecord(c.encoded, r)
	size := len(c.encoded) - start
	i := c.batchFor(n, size)
	c.entries = append(c.entries, entry{line: line, batch: i, size: size})
	c.batches[i].Count++
	c.sizes[i] += size
}

// check returns the partition of a record, or why the record is refused.
func (c *chunk) check(r *batch.Record, partition int64) (uint32, *apierror.Error) {
	n, fail := c.choosePartition(r.Key, partition)
	return n, cmp.Or(fail, c.caller.CheckRecord(c.topic, r))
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
