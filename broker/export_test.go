package broker

import (
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Node is what the callers of a server share.
func Node(s *Server) *session.Node { return s.node }

// TakeHandshakeSlots takes every handshake slot of the client port until release.
func TakeHandshakeSlots(s *Server) (release func()) {
	slots := s.node.Handshakes[identity.ClientPort].Slots
	for range cap(slots) {
		slots <- struct{}{}
	}
	return func() {
		for range cap(slots) {
			<-slots
		}
	}
}

// RequestKinds are the kinds of the table, for tests that must cover each.
func RequestKinds() map[protocol.Kind]string {
	kinds := map[protocol.Kind]string{}
	for k, r := range requests {
		if r.right.Verb != 0 {
			kinds[k] = r.right.Verb.String()
		} else {
			kinds[k] = ""
		}
	}
	return kinds
}

// RightOf is the right in a row of the table.
func RightOf(k protocol.Kind) session.Right { return requests[k].right }

// FollowPartitions counts positions in partitions for the identity of each connection, as if it had subscriptions.
func FollowPartitions(s *Server, n int) {
	s.eachConn(func(c *conn) { c.caller.Account.Partitions.Add(int64(n)) })
}

// KeepsOf is the declaration in a row of the table.
func KeepsOf(k protocol.Kind) apierror.Keeps { return requests[k].keeps }
