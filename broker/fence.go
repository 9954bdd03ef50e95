package broker

import (
	"bytes"
	"slices"

	"github.com/waxwing-mq/waxwing/protocol"
)

// fencing is what a node has told its clients about fences. A fence is a signed statement that one cluster replaces
// another, which must then stop serving. Owned by Run.
type fencing struct {
	offered []protocol.Fence
	fenced  bool
}

// fences returns the fences that clients should present to the clusters that this one replaces.
func (s *Server) fences() (list []protocol.Fence) {
	for _, o := range s.node.Replica.View().Fencing().Offers {
		if !o.Confirmed {
			list = append(list, o.Fence)
		}
	}
	return list
}

// followFences gives new fences to the connected clients, and sends all clients away when this cluster is fenced.
func (s *Server) followFences(told *fencing) {
	now := fencing{s.fences(), s.node.Replica.Fenced() != nil}
	for _, f := range now.offered {
		if !slices.ContainsFunc(told.offered, func(o protocol.Fence) bool { return bytes.Equal(o.Signature, f.Signature) }) {
			s.eachConn(func(c *conn) { c.out.Push(&f, 0) })
		}
	}
	if now.fenced && !told.fenced {
		s.node.EndFenced()
	}
	*told = now
}
