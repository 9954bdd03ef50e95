package groups

import "github.com/waxwing-mq/waxwing/broker/internal/kafka/api"

const (
	answerBytesFree = 64 << 10
	answerBytesMax  = api.EntriesMax * api.EntryBytes
)

var errAnswerSize = api.Errorf(api.InvalidRequest, "the answer would exceed %d bytes; ask for less", answerBytesMax)

// answerSize limits an answer that can be much larger than its request. What does not fit gets an error.
type answerSize struct {
	request *api.Request
	bytes   int
}

// add counts bytes before they are allocated. An answer that becomes large waits for the identity's budget.
func (s *answerSize) add(n int) {
	if s.bytes <= answerBytesFree && s.bytes+n > answerBytesFree && s.request.ReserveEntries(api.EntriesMax) != nil {
		n += answerBytesMax // the session has ended
	}
	s.bytes += n
}

func (s *answerSize) tooLarge() bool { return s.bytes > answerBytesMax }
