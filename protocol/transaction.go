package protocol

import "time"

// Kinds of messages in this file.
const (
	KindTransactionList  Kind = 240 // response: KindTransactions
	KindTransactions     Kind = 241
	KindTransactionAbort Kind = 242 // response: KindOK
)

var transactionKinds = []kindInfo{
	requestOf[TransactionList]("TRANSACTION_LIST"),
	answerOf[Transactions]("TRANSACTIONS"),
	requestOf[TransactionAbort]("TRANSACTION_ABORT"),
}

// TransactionList lists the open transactions of Kafka producers, sorted by ID and identity. Callers see their own
// transactions, or all of them with `observe` or `admin`.
type TransactionList struct {
	Topic string `json:"topic" max:"255"` // List only transactions with records in this topic. Empty means all.
	From  string `json:"from" max:"2304"` // The `next` of the previous page, or empty.
	After uint64 `json:"after"`
}

func (*TransactionList) Kind() Kind { return KindTransactionList }

func (m *TransactionList) AfterIndex() uint64 { return m.After }

// TransactionTopicsMax limits TransactionInfo.Topics.
const TransactionTopicsMax = 16

// TransactionInfo describes an open transaction.
type TransactionInfo struct {
	ID         string    `json:"id" doc:"The transactional ID."`
	Identity   string    `json:"identity"`
	Began      time.Time `json:"began"`
	Deadline   time.Time `json:"deadline" doc:"When the broker will abort the transaction."`
	Partitions int       `json:"partitions" doc:"The number of partitions written to. Their readers are waiting."`
	Topics     []string  `json:"topics" doc:"The first 16 topics of these partitions that the caller may see."`
}

// Transactions is the response to TRANSACTION_LIST.
type Transactions struct {
	Entries []TransactionInfo `json:"entries"`
	Next    string            `json:"next"` // Empty on the last page.
}

func (*Transactions) Kind() Kind { return KindTransactions }

// TransactionAbort aborts an open transaction. It requires `admin`, and fails with `not_found` if none is open.
type TransactionAbort struct {
	ID string `json:"id" max:"255"` // The transactional ID.

	// May be empty unless several identities have an open transaction with this ID, which is `invalid`.
	Identity string `json:"identity" max:"2048"`
}

func (*TransactionAbort) Kind() Kind { return KindTransactionAbort }

func (m *TransactionAbort) AuditDetail() (resource, detail string) { return m.ID, m.Identity }
