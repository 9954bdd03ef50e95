package cluster_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// isPadded reports whether a message is a request that tests for the loss of large packets.
func isPadded(m message) bool {
	request, ok := m.request.(*raft.AppendEntriesRequest)
	return ok && len(request.Leader) > 1200 //nolint:staticcheck // The padding is in this deprecated field.
}

// inIdleCluster runs a test once three nodes have had nothing to do for a while.
func inIdleCluster(t *testing.T, test func(t *testing.T, w *watchedCluster, leader *member)) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		w := newWatchedCluster(t, threeIDs...)
		leader := w.begin()
		time.Sleep(10 * time.Second)
		test(t, w, leader)
	})
}

func TestIdleLeaderSendsLittleButHeartbeats(t *testing.T) {
	inIdleCluster(t, func(t *testing.T, w *watchedCluster, _ *member) {
		var polls, padded atomic.Int64
		w.setDelay(func(m message) error {
			if m.answer == nil && m.kind == entries {
				polls.Add(1)
			}
			if m.answer == nil && isPadded(m) {
				padded.Add(1)
			}
			return nil
		})

		time.Sleep(time.Minute)
		if polls.Load() > 120 || padded.Load() > 45 {
			t.Errorf("got %d polls and %d padded requests in a minute, want at most 120 and 45", polls.Load(), padded.Load())
		}
	})
}

// The lease is 0.8 s. A repeated response may renew it until the next heartbeat is sent, at most 0.2 s later.
func TestIdleLeaderStepsDownWhenItHearsNothing(t *testing.T) {
	inIdleCluster(t, func(t *testing.T, w *watchedCluster, leader *member) {
		w.setDelay(func(m message) error {
			if m.from == string(leader.id) && m.answer != nil {
				time.Sleep(5 * time.Second)
				return errLost
			}
			return nil
		})

		time.Sleep(1050 * time.Millisecond)
		if leader.Replica.Raft().State() == raft.Leader {
			t.Error("the node still leads")
		}
		w.setDelay(nil)
		time.Sleep(5 * time.Second)
	})
}

// Followers take turns to get padding. That must not delay the end of a leader that loses all of it.
func TestIdleLeaderStepsDownWhenItLosesPadding(t *testing.T) {
	inIdleCluster(t, func(t *testing.T, w *watchedCluster, leader *member) {
		w.setDelay(func(m message) error {
			if m.from == string(leader.id) && isPadded(m) {
				time.Sleep(5 * time.Second)
				return errLost
			}
			return nil
		})

		time.Sleep(3 * time.Second) // Padding is due within 2 s, and the lease ends within another.
		if leader.Replica.Raft().State() == raft.Leader {
			t.Error("the node still leads")
		}
		w.setDelay(nil)
		time.Sleep(5 * time.Second)
	})
}

// A follower loses its commit index in a restart, although the leader has nothing new for it.
func TestIdleLeaderRepeatsItsCommitIndexAfterAFailure(t *testing.T) {
	inIdleCluster(t, func(t *testing.T, w *watchedCluster, leader *member) {
		follower, _ := w.others(leader)
		lost := make(chan struct{})
		var hasLost atomic.Bool
		var polls atomic.Int64

		w.setDelay(func(m message) error {
			switch {
			case m.to != string(follower.id) || m.answer != nil:
			case m.kind == entries && hasLost.Load():
				polls.Add(1)
			case m.kind == heartbeats && !hasLost.Swap(true):
				close(lost)
				return errLost
			}
			return nil
		})

		<-lost
		time.Sleep(110 * time.Millisecond)
		if polls.Load() == 0 {
			t.Error("the leader has sent no poll")
		}
	})
}
