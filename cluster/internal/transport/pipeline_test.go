package transport

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
)

// Raft takes no responses after an error, and would send the entries again, however large they are.
func TestPipelineToANearNodeEndsAfterRaftHasItsResponses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, leader := raft.NewInmemTransport("leader")
		address, follower := raft.NewInmemTransport("follower")
		leader.Connect(address, follower)
		wire, err := leader.AppendEntriesPipeline("follower", address)
		if err != nil {
			t.Fatal(err)
		}

		transport := New(Options{})
		defer transport.Close()
		p := transport.newPipeline("follower", address, wire)
		defer p.Close()

		if _, err := p.AppendEntries(&raft.AppendEntriesRequest{Term: 1, Entries: []*raft.Log{{Index: 1}}}, nil); err != nil {
			t.Fatal(err)
		}
		request := <-follower.Consumer()
		request.Respond(&raft.AppendEntriesResponse{Term: 1, Success: true}, nil)

		ended := make(chan error, 1)
		go func() {
			_, err := p.AppendEntries(&raft.AppendEntriesRequest{Term: 1, PrevLogEntry: 1}, nil)
			ended <- err
		}()
		synctest.Wait()
		if len(ended) > 0 {
			t.Error("the pipeline has ended before Raft has taken the response")
		}

		<-p.Consumer()
		if err := <-ended; !errors.Is(err, errNear) {
			t.Errorf("got %v, want %v", err, errNear)
		}
	})
}
