package clients_test

import (
	"fmt"
	"strconv"

	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/test/clients"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
)

// fillBatchesToTheLimit publishes records that add up to exactly limits.batch_bytes, or to one byte more. The broker
// names no record of an oversized batch, so a library that miscounts would fail valid records.
func fillBatchesToTheLimit(s *scene) {
	const limit = 4096

	settings := map[string]string{"limits.batch_bytes": strconv.Itoa(limit), "limits.record_bytes": strconv.Itoa(limit)}
	s.suite = &suite{binary: s.binary, languages: s.languages}
	s.cluster = processtest.Start(s, processtest.Options{Nodes: 1, Binary: s.binary, Settings: settings})
	s.admin = s.cluster.Dial(s, s.cluster.ClientOptions("admin", 0))

	s.sideBySide(func(s *scene, l, _ clients.Language) {
		p := s.startOne(l)
		s.createTopic(s.name, 1)

		var next int64
		for _, recordBytes := range []int{limit, limit / 4, (limit + 1) / 17} { // 4,097 is 17 times 241
			command := s.publishOfSize(recordBytes)
			calls := make([]*clients.Call, 200)
			for i := range calls {
				calls[i] = p.Begin(command)
			}

			for _, call := range calls {
				result := call.Wait(s.ctx)
				s.must(result.Err())
				s.equal(fmt.Sprintf("the offset of a record of %d bytes", recordBytes), result.Offset, next)
				next++
			}
		}

		s.mustFail(p, s.publishOfSize(limit+1), "too_large")
	})
}

// publishOfSize returns a command that publishes a record with this encoded size.
func (s *scene) publishOfSize(recordBytes int) clients.Command {
	for bodyBytes := recordBytes; bodyBytes > 0; bodyBytes-- {
		body := make([]byte, bodyBytes)
		if len(batch.AppendRecord(nil, &batch.Record{Body: body})) == recordBytes {
			return publish(s.name, string(body))
		}
	}

	s.Fatalf("no record has an encoded size of %d bytes", recordBytes)
	return clients.Command{}
}
