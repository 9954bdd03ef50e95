package nodequery

import (
	"context"
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/internal/progress"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

const (
	queryTimeout = 2 * time.Second // How long a query waits while its link makes no progress.

	// linkWait is how long a query waits for a link. It covers a new handshake, but a node that has just stopped holds up
	// a list for less than a second.
	linkWait  = 750 * time.Millisecond
	linkPause = 50 * time.Millisecond // The pause between two attempts.
)

// Service asks and answers for one node. Many goroutines may use it.
type Service struct {
	node   *session.Node
	linkTo func(node string) *peer.Link
	seen   seenIdentities
}

// New makes the service of a node. linkTo returns the link to another node, or nil if none can be used now.
func New(n *session.Node, linkTo func(node string) *peer.Link) *Service {
	s := &Service{node: n, linkTo: linkTo}
	s.seen.issuers = map[string]string{}
	s.seen.hashes = map[uint64]struct{}{}
	return s
}

// Answer handles a message of another node. The answer to a report is nil. If the link is congested, the answer to a
// request for a list is a short refusal.
func (s *Service) Answer(from string, m protocol.Message, isCongested bool) (protocol.Message, error) {
	switch m := m.(type) {
	case *protocol.PeerSeen:
		return s.seenHere(m), nil

	case *protocol.ClientList:
		if isCongested {
			return &protocol.Clients{Node: m.Node, Silent: true}, nil
		}
		return s.node.Clients(m.From), nil

	case *protocol.TrafficList:
		if isCongested {
			return &protocol.Error{Code: protocol.CodeOverloaded}, nil
		}
		return s.node.Traffic(m.From), nil

	case *protocol.PeerUsage:
		s.node.ChargeUsage(m)
		if m.ReadReplica != nil {
			s.node.ReadReplicas.OnReport(from, m.ReadReplica)
		}
		return nil, nil
	}

	return nil, fmt.Errorf("the other node sent %v", m.Kind())
}

// query asks another node. It returns nil if the node does not answer.
//
// A link ends with the certificate that has opened it, and is then opened again. A healthy node must not count as
// silent in that moment, so query waits for the link. No query changes anything, so a repeat is safe.
func (s *Service) query(ctx context.Context, node string, m protocol.Message) protocol.Message {
	ctx, cancel := progress.WithTimeout(ctx, queryTimeout, context.DeadlineExceeded)
	defer cancel()

	for end := time.Now().Add(linkWait); ; {
		if link := s.linkTo(node); link != nil {
			answer, err := link.Call(ctx, m)
			if err == nil {
				return answer
			}
		}

		if s.node.Lost(node) || time.Now().After(end) || !tick.Pause(ctx, linkPause) {
			return nil
		}
	}
}

// Client handles the requests of one connection.
type Client struct {
	Service *Service
	Caller  *session.Caller
}

// ListClients answers with a page of the connections of this node or of another one.
func (c Client) ListClients(_ uint64, m *protocol.ClientList) (protocol.Message, *apierror.Error) {
	if n := c.Service.node; m.Node == "" || m.Node == n.ID {
		return n.Clients(m.From), nil
	}
	if page, ok := c.Service.query(c.Caller.Context(), m.Node, m).(*protocol.Clients); ok {
		return page, nil
	}
	return &protocol.Clients{Node: m.Node, Silent: true}, nil
}
