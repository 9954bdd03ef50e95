package api

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/protocol"
)

// codeError is an error that only Kafka's protocol has.
type codeError struct {
	code int16
	text string
}

func (e *codeError) Error() string { return e.text }

// Errorf makes an error with one of Kafka's codes.
func Errorf(code int16, format string, args ...any) error {
	return &codeError{code, fmt.Sprintf(format, args...)}
}

// codes maps the errors of the broker to Kafka's.
var codes = map[protocol.Code]int16{
	protocol.CodeInvalid:        InvalidRequest,
	protocol.CodeUnsupported:    InvalidRequest,
	protocol.CodeTooLarge:       MessageTooLarge,
	protocol.CodeLimit:          PolicyViolation,
	protocol.CodeDenied:         TopicAuthorizationFailed,
	protocol.CodeIdentity:       TopicAuthorizationFailed,
	protocol.CodeRevoked:        TopicAuthorizationFailed,
	protocol.CodeExpired:        TopicAuthorizationFailed,
	protocol.CodeNotFound:       UnknownTopicOrPartition,
	protocol.CodeRecreated:      UnknownTopicOrPartition,
	protocol.CodeExists:         TopicAlreadyExists,
	protocol.CodeSequence:       OutOfOrderSequenceNumber,
	protocol.CodeFenced:         InvalidProducerEpoch,
	protocol.CodeFull:           KafkaStorageError,
	protocol.CodeCorrupt:        KafkaStorageError,
	protocol.CodeTrimmed:        OffsetOutOfRange,
	protocol.CodeOutOfRange:     OffsetOutOfRange,
	protocol.CodeOverloaded:     NotEnoughReplicas,
	protocol.CodeNotLeader:      NotEnoughReplicas,
	protocol.CodeNoQuorum:       NotEnoughReplicas,
	protocol.CodeStale:          NotEnoughReplicas,
	protocol.CodeShutdown:       NotEnoughReplicas,
	protocol.CodeNotCaughtUp:    RequestTimedOut,
	protocol.CodeTimeout:        RequestTimedOut,
	protocol.CodeUnknownOutcome: NotEnoughReplicasAfterAppend,
}

func isNil(err error) bool { return err == nil || err == (*apierror.Error)(nil) }

// Code returns Kafka's code for an error about a topic. It is 0 for nil, also for a nil *apierror.Error.
func Code(err error) int16 {
	if isNil(err) {
		return 0
	}
	if e, ok := errors.AsType[*codeError](err); ok {
		return e.code
	}

	switch fail := apierror.As(err); {
	case fail == nil:
		return UnknownServerError
	case fail.Outcome() == protocol.OutcomeUnknown:
		return NotEnoughReplicasAfterAppend
	case fail.Status() == apply.StatusNoProducer:
		return InvalidProducerIDMapping
	case fail.Status() == apply.StatusNoTransaction:
		return InvalidTxnState
	default:
		return cmp.Or(codes[fail.Code()], UnknownServerError)
	}
}

// Temporary reports whether the cluster could not answer, so that the same request may succeed later.
func Temporary(err error) bool {
	code := Code(err)
	return code == NotEnoughReplicas || code == NotEnoughReplicasAfterAppend || code == RequestTimedOut
}

// GroupCode is Code for an error about a group.
func GroupCode(err error) int16 {
	switch code := Code(err); {
	case code == 0 || apierror.As(err) == nil:
		return code
	case code == TopicAuthorizationFailed:
		return GroupAuthorizationFailed
	case code == UnknownTopicOrPartition:
		return GroupIDNotFound
	case code == KafkaStorageError || Temporary(err):
		return CoordinatorNotAvailable
	default:
		return code
	}
}

// textBytesMax limits the length of an error's text, which may quote the request.
const textBytesMax = 1024

// Text returns the message of an error, with the rule and line of the policy that refused. It is nil if Code is 0.
func Text(err error) *string {
	if isNil(err) {
		return nil
	}

	var text string
	switch fail := apierror.As(err); {
	case fail == nil:
		text = err.Error()
	case fail.Decision().Rule != "":
		d := fail.Decision()
		text = fmt.Sprintf("%s (rule %q, line %d of policy version %d)", fail.Text(), d.Rule, d.Line, d.Version)
	default:
		text = fail.Text()
	}

	return new(strings.ToValidUTF8(text[:min(len(text), textBytesMax)], "?"))
}
