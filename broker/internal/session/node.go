package session

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/waxwing-mq/waxwing/broker/internal/activity"
	"github.com/waxwing-mq/waxwing/broker/internal/authz"
	"github.com/waxwing-mq/waxwing/broker/internal/group"
	"github.com/waxwing-mq/waxwing/broker/internal/issuer"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkagroup"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/readreplica"
	"github.com/waxwing-mq/waxwing/broker/internal/loglimit"
	"github.com/waxwing-mq/waxwing/broker/internal/quota"
	"github.com/waxwing-mq/waxwing/broker/internal/readbudget"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/backlog"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// Node is what the callers of one node share.
type Node struct {
	ID          string
	Version     string // The version of the program.
	Replica     *cluster.Replica
	Store       *tier.Log
	Identity    *identity.Source
	Issuer      *issuer.Issuer // It is nil if this node issues no certificates.
	Handshakes  Handshakes
	Authority   *authz.Authority
	Groups      *group.Coordinators
	KafkaGroups *kafkagroup.Coordinator
	Limits      Limits
	Snapshots   chan struct{} // Holds one element for each open snapshot, and so limits their number.
	Accounts    *Accounts
	Reads       *readbudget.Budget
	Usage       *quota.Usage
	Storage     *quota.Storage
	Backlog     *backlog.Meter
	Compressors Compressors
	Unpacked    batch.UnpackCache
	Transcoded  batch.UnpackCache // batches of Kafka producers, compressed for native clients
	Activity    activity.Sampler
	Metrics     *Metrics
	Logger      *slog.Logger
	LogLimiter  *loglimit.Limiter
	Audit       *slog.Logger // Writes the audit log; see package audit.

	// ReadReplicas knows to which nodes Kafka's consumers may be sent.
	ReadReplicas *readreplica.Tracker

	// Seen asks all nodes whether they have seen the subject of a revocation, and whether it would cut them off. Each
	// call of next adds the answer of one more node. Call it until it returns false.
	Seen func(context.Context, *protocol.PeerSeen) (all *protocol.Revoked, next func() bool)

	// Lost reports whether this node has had no link to another one for some seconds.
	Lost func(node string) bool

	refusals  recentRefusals
	admission atomic.Pointer[policy.Policy] // The policy whose requirements connections must meet.

	mu           sync.Mutex
	lastCaller   uint64               // Guarded by mu. The Lifetime.number of the newest caller.
	callers      map[*Caller]struct{} // Guarded by mu.
	unprivileged int                  // Guarded by mu. Callers whose identity has no right.
}
