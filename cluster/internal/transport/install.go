package transport

import (
	"bytes"
	"io"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

const (
	// offerTime is how long one list of segments is offered. Then Raft asks for the current list, because segments of
	// the old one may be gone.
	offerTime = 10 * time.Second

	// The pause between two offers grows with the time that one takes, so that a long list leaves most of a narrow link
	// to the segments.
	offerPause       = 250 * time.Millisecond
	offerPauseFactor = 4
)

// InstallSnapshot sends a list of segments, and repeats it while the node fetches them.
//
// Raft itself would pause for up to 10 s, and then offer the list of that moment. If the leader has no room to pin a
// list, each one names new segments, and the node would never have all of them when it is asked.
func (t *Transport) InstallSnapshot(id raft.ServerID, to raft.ServerAddress, request *raft.InstallSnapshotRequest,
	answer *raft.InstallSnapshotResponse, data io.Reader) error {
	list, err := io.ReadAll(data)
	if err != nil {
		return err
	}

	end := time.Now().Add(offerTime)
	for {
		sent := time.Now()
		err := t.exchange(id, request, answer, func() error {
			return t.NetworkTransport.InstallSnapshot(id, to, request, answer, bytes.NewReader(list))
		})

		isFetching := err != nil && strings.Contains(err.Error(), raftlog.Fetching) // Raft transmits only the text
		if !isFetching || sent.After(end) {
			return err
		}
		if !tick.Pause(t.ctx, offerPause+offerPauseFactor*time.Since(sent)) {
			return err
		}
	}
}
