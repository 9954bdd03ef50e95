package api

import (
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkasession"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Transaction is kafkasession.OpenTransaction, with errors for Code.
func (r *Request) Transaction(id string, producer int64, epoch int16) (*kafkasession.Transaction, error) {
	t, fail := kafkasession.OpenTransaction(r.Caller(), id, producer, epoch)
	return t, OfTransactionalID(fail)
}

// OfTransactionalID converts the outcome of checking the right on a transactional id. An invalid id gets the code of a
// denial, because librdkafka retries most others for ever.
func OfTransactionalID(fail *apierror.Error) error {
	switch {
	case fail == nil:
		return nil
	case fail.Code() == protocol.CodeDenied || fail.Code() == protocol.CodeInvalid:
		return &codeError{TransactionalIDAuthorizationFailed, *Text(fail)}
	}
	return fail
}

// Abortable turns INVALID_TXN_STATE into TRANSACTION_ABORTABLE, for versions that know that code (KIP-890). If a
// partition or a group is not in the open transaction, the producer can then abort and continue instead of failing.
func Abortable(err error) error {
	if Code(err) == InvalidTxnState {
		return &codeError{TransactionAbortable, *Text(err)}
	}
	return err
}

// TransactionCode is Code for a request to the coordinator of a transaction. All such requests are safe to repeat, so
// temporary errors get a code that makes the client retry.
func (r *Request) TransactionCode(err error) int16 {
	if Temporary(err) {
		return NotCoordinator
	}
	return r.Explain(Code(err), err)
}
