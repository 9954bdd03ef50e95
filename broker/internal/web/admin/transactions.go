package admin

import (
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/protocol"
)

func transactionCalls() []api.Call {
	return []api.Call{
		jsonCall(listTransactions, api.Call{Name: "listTransactions", Method: "GET", Keeps: apierror.KeepsMemory,
			Path:  "/v1/transactions",
			Right: api.Filtered, Summary: "List your open Kafka transactions, or all of them with the observe permission",
			Params: []api.Param{{Name: "topic", Doc: "List only transactions with records in this topic."}, pageParam}}),
		jsonCall(abortTransaction, api.Call{Name: "abortTransaction", Method: "DELETE", Keeps: apierror.KeepsChange,
			Path:  "/v1/transactions/{id}",
			Right: "admin", Summary: "Abort an open transaction",
			Params: []api.Param{{Name: "id", In: "path", Required: true, Doc: "The transactional ID."},
				{Name: "identity", Doc: "The transaction's owner, if several identities use the ID."}},
			Example: api.Example{Path: "/v1/transactions/orders-1"}}),
	}
}

func listTransactions(r *api.Request) (none page[protocol.TransactionInfo], err error) {
	m := &protocol.TransactionList{Topic: r.Query("topic"), After: protocol.AfterLinearizable}
	if _, err := readPage(r, &m.From); err != nil {
		return none, err
	}
	return ask(r, m, func(a *protocol.Transactions) page[protocol.TransactionInfo] {
		return pageOf(r, a.Entries, a.Next != "", func(*protocol.TransactionInfo) any { return a.Next })
	})
}

func abortTransaction(r *api.Request) (done, error) {
	return change(r, &protocol.TransactionAbort{ID: r.PathValue("id"), Identity: r.Query("identity")})
}
