package transport

import "github.com/hashicorp/raft"

// SetHeartbeatHandler drops raft's handler, which changes term and role beside raft's main loop. A candidate that
// receives a heartbeat of a later term and then a late vote would lead that term, too (hashicorp/raft#695).
func (t *Transport) SetHeartbeatHandler(func(raft.RPC)) {}

// onHeartbeat serves a heartbeat on the goroutine of its link. Only raft's main loop may act on a heartbeat. But that
// loop also waits for the disk, and a leader steps down if its heartbeats are answered late. So the transport itself
// answers heartbeats that would change nothing, and gives the main loop a copy to reset the election timer.
//
// This is safe because raft raises its term before it votes for another node: if the term is still the leader's, this
// node has not helped to elect a successor.
func (t *Transport) onHeartbeat(in *inbound, r raft.RPC) {
	if !t.checkSender(in.node, r) {
		return
	}

	self := t.options.Node
	if self != nil {
		self.Leader().OnHeartbeat()
	}

	request := r.Command.(*raft.AppendEntriesRequest)
	if self == nil || !self.Follows(in.node, request.Term) {
		t.deliver(r)
		return
	}

	r.Respond(&raft.AppendEntriesResponse{Term: request.Term, LastLog: self.Raft().LastIndex(), Success: true,
		NoRetryBackoff:  in.receiving.Swap(false), // see reportsReceiving
		ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(self.ID())}, nil)

	select {
	case in.heartbeats <- raft.RPC{Command: request, RespChan: make(chan raft.RPCResponse, 1)}:
	default: // an earlier copy is still waiting, and resets the timer as well
	}
}

// heartbeatLoop passes the copies to raft. In receiveLoop they would wait for Options.Admit.
func (t *Transport) heartbeatLoop(in *inbound) {
	for {
		select {
		case r := <-in.heartbeats:
			t.deliver(r)
		case <-t.ctx.Done():
			return
		}
	}
}

// reportsReceiving reports whether a node says that bytes of a large request have arrived since its last heartbeat. The
// sender cannot see that itself if a proxy has taken the whole request. The report is in a field that Raft ignores in
// the response to a heartbeat, so nodes of earlier releases accept it.
func reportsReceiving(request *raft.AppendEntriesRequest, answer *raft.AppendEntriesResponse) bool {
	return isHeartbeat(request) && answer.NoRetryBackoff
}

// isHeartbeat reports whether a request only says that its sender leads. This is the rule of raft.NetworkTransport.
func isHeartbeat(request any) bool {
	r, ok := request.(*raft.AppendEntriesRequest)
	if !ok {
		return false
	}

	concernsLog := r.PrevLogEntry != 0 || r.PrevLogTerm != 0 || len(r.Entries) > 0 || r.LeaderCommitIndex != 0
	return r.Term != 0 && len(r.Addr) > 0 && !concernsLog
}
