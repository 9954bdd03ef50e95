package manage

import (
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkasession"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state/txnstate"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// ListTransactions returns the open transactions that the caller may see, one page at a time.
func ListTransactions(c *session.Caller, m *protocol.TransactionList) (protocol.Message, *apierror.Error) {
	answer := &protocol.Transactions{}
	view := c.Node.Replica.View()
	subject := c.Subject()
	page := pageSize{}
	for key, t := range view.OpenTransactions(m.From) {
		if !kafkasession.MaySeeTransaction(c, t) {
			continue
		}

		info := protocol.TransactionInfo{ID: string(t.ID), Identity: t.Owner.Principal,
			Began: codec.TimeOf(t.ChangedMs), Deadline: codec.TimeOf(t.ChangedMs + t.TimeoutMs)}

		// Only topics that the caller may see are named or match m.Topic, so the filter cannot reveal other topics.
		wanted := m.Topic == ""
		for at := range t.Partitions() {
			p, ok := view.Partition(at.Partition)
			if !ok || at.Offset == txnstate.NoRecords { // The partition was deleted, or was added without being written.
				continue
			}

			info.Partitions++
			if name := string(p.Topic); !slices.Contains(info.Topics, name) && session.MayUse(subject, p.Topic) {
				wanted = wanted || name == m.Topic
				if len(info.Topics) < protocol.TransactionTopicsMax {
					info.Topics = append(info.Topics, name)
				}
			}
		}

		if !wanted {
			continue
		}
		if !page.add(append([]string{key}, info.Topics...)...) {
			answer.Next = key
			break
		}
		answer.Entries = append(answer.Entries, info)
	}

	return answer, nil
}

// AbortTransaction aborts an open transaction without its producer.
func AbortTransaction(c *session.Caller, auth cluster.AuthVersion, m *protocol.TransactionAbort) (protocol.Message,
	*apierror.Error) {
	if fail := c.After(protocol.AfterLinearizable); fail != nil {
		return nil, fail
	}

	// Several identities can use the same transactional id.
	open := slices.DeleteFunc(slices.Collect(c.Node.Replica.View().TransactionsNamed(topic.Name(m.ID))),
		func(t *txnstate.Transaction) bool {
			return t.Phase != txnstate.TransactionOpen || m.Identity != "" && m.Identity != t.Owner.Principal
		})

	switch {
	case len(open) == 0:
		return nil, apierror.Rejected(protocol.CodeNotFound, "no such transaction is open; see: waxwing transaction ls")
	case len(open) > 1:
		return nil, apierror.Rejected(protocol.CodeInvalid,
			fmt.Sprintf("%d identities have an open transaction with this id; name one", len(open)))
	}

	_, index, fail := c.Do(auth, kafkasession.AbortCommand(open[0], string(c.Peer.Principal)))
	if fail != nil {
		return nil, fail
	}

	kafkasession.NoteAbort(c.Node, open[0], "admin")
	return &protocol.OK{Applied: index}, nil
}
