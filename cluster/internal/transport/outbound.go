package transport

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
)

// exchange makes one call, with the checks that every request and every answer must pass.
func (t *Transport) exchange(to raft.ServerID, request, answer any, call func() error) error {
	if err := t.checkOutgoing(to, request); err != nil {
		return err
	}
	if err := call(); err != nil {
		return err
	}
	return t.checkAnswer(to, request, answer)
}

var errDeposed = errors.New("this node no longer leads the term of the request")

// checkOutgoing refuses the request of a leader that was deposed. raft's senders outlive their term, and would send the
// entries and the commit index of the next leader under the old term.
func (t *Transport) checkOutgoing(to raft.ServerID, request any) error {
	var term uint64 // stays 0 for requests that any node may send
	switch r := request.(type) {
	case *raft.AppendEntriesRequest:
		term = r.Term
	case *raft.InstallSnapshotRequest:
		term = r.Term
	}

	if term > 0 && t.options.Node != nil && !t.options.Node.Leads(term) {
		return errDeposed
	}
	return t.intercept(to, request, nil)
}

// checkAnswer turns an answer that would make this leader step down into an error, unless Options.MayDepose allows its
// sender that. raft itself would let any standby depose the leader (hashicorp/raft#525).
func (t *Transport) checkAnswer(from raft.ServerID, request, answer any) error {
	if err := t.intercept(from, request, answer); err != nil {
		return err
	}

	var term, answered uint64
	deposes := false
	switch a := answer.(type) {
	case *raft.AppendEntriesResponse:
		r := request.(*raft.AppendEntriesRequest)
		term, answered = r.Term, a.Term
		deposes = !a.Success && r.PrevLogEntry == 0 && len(r.Entries) == 0 // VerifyLeader counts every refused heartbeat
	case *raft.InstallSnapshotResponse:
		term = request.(*raft.InstallSnapshotRequest).Term
		answered = a.Term
	}

	wouldStepDown := term > 0 && (deposes || answered > term)
	if wouldStepDown && t.options.MayDepose != nil && !t.options.MayDepose(string(from)) {
		return fmt.Errorf("node %s has no vote, and refuses term %d with term %d", from, term, answered)
	}
	return nil
}

func (t *Transport) intercept(to raft.ServerID, request, answer any) error {
	if t.options.Intercept == nil {
		return nil
	}
	return t.options.Intercept(to, request, answer)
}
