package cluster

import (
	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/cluster/internal/readindex"
)

// The results of proposals are declared in package propose. Users of a replica need only this package.
type (
	AuthVersion  = propose.AuthVersion
	Done         = propose.Done
	Recheck      = propose.Recheck
	Outcome      = propose.Outcome
	OutcomeError = propose.OutcomeError
)

// Outcomes.
const (
	Rejected = propose.Rejected
	Unknown  = propose.Unknown
)

// ErrUnconfirmed says that no read index was found.
var ErrUnconfirmed = readindex.ErrUnconfirmed

// The raft log cannot be read: its content is damaged, or the disk returns errors.
var (
	ErrCorrupt        = raftlog.ErrCorrupt
	ErrDiskUnreadable = raftlog.ErrDiskUnreadable
)

// Reasons of an OutcomeError.
var (
	ErrNotLeader      = propose.ErrNotLeader
	ErrOverloaded     = propose.ErrOverloaded
	ErrStalled        = propose.ErrStalled
	ErrShutdown       = propose.ErrShutdown
	ErrLeadershipLost = propose.ErrLeadershipLost
	ErrFailed         = propose.ErrFailed
	ErrNoLeader       = propose.ErrNoLeader
	ErrLinkLost       = propose.ErrLinkLost
	ErrStaleAuth      = propose.ErrStaleAuth
	ErrDiskFull       = propose.ErrDiskFull
	ErrRefused        = propose.ErrRefused
	ErrMixedVersions  = propose.ErrMixedVersions
)
