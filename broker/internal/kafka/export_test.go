package kafka

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
)

// Scan returns the number of entries in a request's frame, and whether its layout covers exactly its bytes.
func Scan(q kmsg.Request, frame []byte) (entries int, exact bool) {
	s := scanner{rest: frame[headerBytes:], version: q.GetVersion(), entriesMax: api.EntriesMin}
	s.header(q.IsFlexible())
	s.fields(layouts[kmsg.Key(q.Key())])
	return int(s.entries), !s.failed && len(s.rest) == 0
}
