package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/protocol"
)

// LeaderArchive returns the leader's figures, whose Archive is nil if it writes none. keep is how far back a restore
// can go. It is 0 if this node cannot tell, because the leader has other settings. Unlike Members, it does not wait for
// followers that are down.
func (r *Replica) LeaderArchive(ctx context.Context) (_ *protocol.NodeFigures, keep time.Duration, _ error) {
	var figures protocol.NodeFigures

	leader := r.node.Leader().Get()
	if leader.Remote().ID == "" {
		figures = r.nodeFigures()
	} else {
		answer, err := r.network.control.State(ctx, raftnode.Address(leader.ID, leader.Address))
		if err != nil {
			return nil, 0, fmt.Errorf("ask the leader about the archive: %w", err)
		}
		figures = answer.Figures
	}

	// A node that has stopped leading reports no archive, although there may be one.
	if leader.ID == "" || figures.Leader != leader.ID {
		return nil, 0, errors.New("ask the leader about the archive: the leader is changing")
	}

	if r.options.Archive != nil && figures.ArchiveSettings == r.archiver.SettingsID() {
		keep = r.options.Archive.Keep
	}

	return &figures, keep, nil
}

// ArchiveNeedsPause reports whether the archive works, but is so far behind that many more writes would give it a gap.
// It is false if the archive fails, or if the leader cannot tell: a pause might then never end.
func (r *Replica) ArchiveNeedsPause(ctx context.Context) bool {
	if r.archiver == nil {
		return false
	}

	atRisk := r.reclaimer.Trimmer.LastAtRisk()
	if r.archiver.FirstNeeded() >= atRisk {
		return false
	}

	// What a follower knows of the archive is seconds old.
	leader, _, err := r.LeaderArchive(ctx)
	return err == nil && leader.Archive != nil && leader.Archive.Error == "" && leader.Archive.Uploaded < atRisk
}
