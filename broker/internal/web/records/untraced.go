package records

import (
	"crypto/sha256"
	"fmt"

	"github.com/waxwing-mq/waxwing/protocol/idempotency"
	"github.com/waxwing-mq/waxwing/protocol/recordjson"
)

// untracedDigestOf hashes the records of an NDJSON body without their trace headers, each with its line number.
//
// Trace headers of another length move the ends of chunks. A repeat learns the former ends from the chunks' memos, but
// a chunk without a valid record leaves no memo. So if any line is blank or refused, the ends are part of the digest:
// a conflict is better than a line that is stored twice.
func (p *publication) untracedDigestOf(body []byte) [16]byte {
	hash := sha256.New()
	decoder := recordjson.Decoder{HeadersMax: p.caller.Limits.Headers()}
	var item, ends []byte
	valid := 0
	next := 1

	for len(body) > 0 {
		text := cutLines(body, next, chunkLines, chunkBytes)
		body = body[len(text.text):]
		next += text.count
		ends = fmt.Appendf(ends, "end %d\n", next)

		for number, raw := range text.all {
			line, err := decoder.Decode(raw)
			if err != nil {
				item = fmt.Appendf(item[:0], "%d text %d\n%s", number, len(raw), raw)
				hash.Write(item)
				continue
			}

			partition := line.PartitionIn(string(p.name))
			accepted := line.Expect < 0 && partition < int64(len(p.topic.Partitions)) &&
				p.caller.CheckRecord(p.topic, &line.Record) == nil
			if accepted {
				valid++
			}

			item = fmt.Appendf(item[:0], "%d in %d %t\n", number, partition, accepted)
			item = idempotency.AppendUntraced(item, line.Record)
			hash.Write(item)
		}
	}

	if valid < next-1 {
		hash.Write(ends)
	}
	return idempotency.Hash(string(p.name)+" lines", hash.Sum(nil))
}
