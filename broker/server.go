package broker

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/authz"
	"github.com/waxwing-mq/waxwing/broker/internal/group"
	"github.com/waxwing-mq/waxwing/broker/internal/issuer"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkagroup"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkasession"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/readreplica"
	"github.com/waxwing-mq/waxwing/broker/internal/loglimit"
	"github.com/waxwing-mq/waxwing/broker/internal/manage"
	"github.com/waxwing-mq/waxwing/broker/internal/nodequery"
	"github.com/waxwing-mq/waxwing/broker/internal/quota"
	"github.com/waxwing-mq/waxwing/broker/internal/reqreply"
	"github.com/waxwing-mq/waxwing/broker/internal/schedule"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/backlog"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/accept"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Options are the parts of a node that the broker works with.
type Options struct {
	NodeID          string
	Version         string // the version of the program, which clients are told
	AdvertiseClient string // HOST:PORT by which clients reach this node
	Replica         *cluster.Replica
	Identity        *identity.Source
	Issuer          *issuer.Issuer // required if Identity has the option Issues
	Limits          session.Limits // zero = session.DefaultLimits
	Logger          *slog.Logger
	Audit           *slog.Logger // writes the audit log; see package audit
	Registerer      prometheus.Registerer
	Waiting         func() error // says what the node waits for before Begin
	KafkaReads      readreplica.Settings
}

// Server serves clients. Make it with New, and give it listeners with Serve. Once the replica is ready, call Begin
// and keep it going with Run. Its methods may be used by many goroutines.
type Server struct {
	node            *session.Node
	advertiseClient string
	calls           *reqreply.Router
	queries         *nodequery.Service
	connections     sync.WaitGroup
	members         announcedMembers

	mu        sync.Mutex
	closing   bool                      // Guarded by mu.
	listeners map[net.Listener]struct{} // Guarded by mu.
	conns     map[*conn]struct{}        // Guarded by mu.
}

// New builds a server. Until Begin, it answers only requests for the status of the cluster.
func New(o Options) (*Server, error) {
	if o.Limits == (session.Limits{}) {
		o.Limits = session.DefaultLimits()
	}
	if err := o.Limits.Check(); err != nil {
		return nil, fmt.Errorf("new broker: %w", err)
	}

	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	o.Audit = cmp.Or(o.Audit, slog.New(slog.DiscardHandler))

	n := &session.Node{
		ID:          o.NodeID,
		Version:     o.Version,
		Replica:     o.Replica,
		Store:       o.Replica.Records(),
		Identity:    o.Identity,
		Limits:      o.Limits,
		Accounts:    session.NewAccounts(o.Limits, o.Registerer),
		Snapshots:   make(chan struct{}, manage.SnapshotsMax),
		Issuer:      o.Issuer,
		Handshakes:  session.NewHandshakes(o.Limits),
		Compressors: session.NewCompressors(),
		Usage:       quota.NewUsage(),
		Storage:     &quota.Storage{View: o.Replica.View, Log: o.Replica.Records()},
		Backlog:     backlog.NewMeter(o.Replica.View, o.Replica.LogTimeMs, o.Replica.Records().Local),
		Logger:      o.Logger,
		LogLimiter:  &loglimit.Limiter{},
		Audit:       o.Audit,
	}
	n.Reads = session.NewReadBudget(o.Limits, o.Registerer)
	n.Unpacked.BytesMax = o.Limits.MemoryBytes / 64 // the cache of decompressed batches
	n.Transcoded.BytesMax = o.Limits.MemoryBytes / 256

	s := &Server{
		node:            n,
		advertiseClient: o.AdvertiseClient,
		listeners:       map[net.Listener]struct{}{},
		conns:           map[*conn]struct{}{},
	}

	// The parts refer to each other. The callbacks use fields that are set below, which is safe because none of them runs
	// before New has returned.
	n.Authority = authz.New(authz.Options{Replica: o.Replica, Identity: o.Identity, Logger: o.Logger,
		Revoked: n.Recheck, Restored: n.WakeStreams, Waiting: o.Waiting,
		Compiled: func(p *policy.Policy) {
			n.EnforceRequirements(p)
			if n.Issuer != nil {
				n.Issuer.FollowPolicy(p)
			}
		},
		Synced: func(change *authz.Change) {
			n.WakeConcernedStreams(change)
			n.Groups.Refresh(change)
			s.calls.Recheck()
			if change.All { // The certificate of a member may have lost its OIDC rule.
				n.KafkaGroups.Recheck()
			}
		}})

	n.Groups = group.New(group.Options{NodeID: o.NodeID, Replica: o.Replica, Store: n.Store, Authority: n.Authority,
		Identity: o.Identity, Quotas: n.Storage, Logger: o.Logger, Connected: n.WakeStreams,
		KafkaStatus: manage.KafkaStatus(n),
		Reads:       n.Reads,
		Share:       n.Accounts.GroupShare,
		Failed:      func(fail *apierror.Error) { n.Metrics.Failed(fail) }})

	n.KafkaGroups = kafkagroup.New(o.Replica, kafkasession.MayStayMember(n), kafkasession.MayRead(n),
		o.Limits.MemoryBytes/session.KafkaMembersDivisor,
		func() { n.Metrics.Limits.WithLabelValues("kafka_assignments").Inc() }, o.Logger)
	n.Metrics = session.NewMetrics(o.Registerer, n)
	for kind := range requests {
		n.Metrics.Requests.WithLabelValues(kind.String()) // Let the series start at 0.
	}

	s.calls = reqreply.NewRouter(n)
	s.queries = nodequery.New(n, s.calls.LinkTo)
	n.Seen = s.queries.Seen
	n.Lost = s.calls.Lost
	n.ReadReplicas = readreplica.NewTracker(readreplica.Options{Settings: o.KafkaReads, NodeID: o.NodeID,
		Replica: o.Replica, Authority: n.Authority, Send: s.queries.ReportReadReplica, Unfit: n.WakeStreams})

	// Admission needs a policy from the start, and Compiled reports only later ones.
	n.EnforceRequirements(n.Authority.Policy())
	return s, nil
}

// Begin loads the policy and the revocations from the state, and serves other nodes.
func (s *Server) Begin() {
	n := s.node
	n.Authority.Begin()
	n.Replica.SetQuotaCheck(func(name topic.Name) bool {
		_, full := n.Storage.Admit(n.Authority.Policy(), name, 0)
		return full
	})
	n.Replica.ServeLinks(protocol.PeerGroup, n.Groups.ServeNode)
	n.Replica.ServeLinks(protocol.PeerRequest, func(c *peer.Conn) { s.calls.ServeNode(c, s.queries.Answer) })
	n.Replica.ServeFences(func(ctx context.Context, node string, f *protocol.Fence) protocol.Message {
		return manage.AddFenceOfNode(ctx, n, node, f)
	})
}

// Authority returns the policy and the revocation list in force.
func (s *Server) Authority() *authz.Authority { return s.node.Authority }

// SetServingKafka says that this node's Kafka port has opened, or is about to close.
func (s *Server) SetServingKafka(serving bool) { s.node.ReadReplicas.SetServing(serving) }

// LimitedGroups names the consumer groups that a limit holds back, if this node leads.
func (s *Server) LimitedGroups() string { return s.node.Groups.Limited() }

// Run runs the background work of the broker until ctx ends. Its own loop applies changes of the leader, policy,
// topics, revocations and certificates to the open sessions.
func (s *Server) Run(ctx context.Context) error {
	changed, cancel := s.node.Replica.WatchMetadata()
	defer cancel()

	trustChanged, cancelTrust := s.node.Identity.Changed()
	defer cancelTrust()

	servingCheck := time.NewTimer(tick.UntilMultiple(servingEvery))
	defer servingCheck.Stop()

	var work sync.WaitGroup
	defer work.Wait()

	// Lead runs a function only while this node is the leader.
	work.Go(func() { s.node.Groups.Run(ctx) })
	work.Go(func() { s.node.Replica.Leadership().Lead(ctx, s.node.KafkaGroups.Lead) })
	abortTransactions := func(ctx context.Context) { kafkasession.AbortTransactions(ctx, s.node) }
	work.Go(func() { s.node.Replica.Leadership().Lead(ctx, abortTransactions) })
	work.Go(func() { s.node.Replica.Leadership().Lead(ctx, s.node.ReviewQueues) })
	work.Go(func() { s.node.Replica.Leadership().Lead(ctx, s.node.RecordKafkaLeaders) })
	work.Go(func() { s.calls.Run(ctx) })
	work.Go(func() { s.queries.Run(ctx) })
	work.Go(func() { s.node.ReadReplicas.Run(ctx) })
	work.Go(func() { s.node.Activity.Run(ctx, s.node.Replica.View, s.node.Store, s.node.Groups) })
	work.Go(func() { s.node.Authority.Run(ctx) })

	// The watches above report only later changes, so apply the current state once.
	leader := leadership{announced: s.leader()}
	s.followLeader(&leader)
	s.node.Authority.Sync()

	// A fence is a signed notice that a cluster was replaced. Clients get new fences, and are sent away if this cluster is
	// fenced.
	var fences fencing
	s.followFences(&fences)
	work.Go(func() { schedule.New(s.node).Run(ctx) })

	for {
		select {
		case <-ctx.Done():
			return nil
		case <-leader.changed:
			s.followLeader(&leader)
		case <-leader.lost: // No leader for quorumWait: stop serving until one confirms the policy again.
			s.node.Authority.Expire()
			s.checkAuthority(&leader)
		case <-servingCheck.C:
			servingCheck.Reset(tick.UntilMultiple(servingEvery))
			s.checkAuthority(&leader) // This disconnects clients if the leader has not confirmed the policy lately.
			s.node.EndIfStalled()     // This disconnects them while the disk hangs.
			s.followMembers()         // raft does not signal a change of its voters.
		case <-changed:
			s.node.Authority.Sync()
			s.followLeader(&leader)
			s.followFences(&fences)
		case <-trustChanged: // The trusted CAs or their revocation lists may have changed.
			s.node.Recheck()
		}
	}
}

// Serve accepts connections from a plain listener until Shutdown or until the listener
// fails. It speaks TLS itself.
func (s *Server) Serve(ctx context.Context, l net.Listener) error {
	if !s.addListener(l) {
		l.Close() // its owner may have done so
		return nil
	}
	err := accept.Loop(ctx, l, s.node.Logger, func(raw net.Conn) { s.admit(ctx, raw) })
	if s.isClosing() || ctx.Err() != nil {
		return nil
	}
	return fmt.Errorf("accept clients: %w", err)
}

// admit starts a connection if there is room for its handshake.
func (s *Server) admit(ctx context.Context, raw net.Conn) {
	c := s.AdmitHandshake(raw, identity.ClientPort)
	if c == nil {
		return
	}

	// The lock keeps a connection from starting after Shutdown has begun to wait for them.
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.closing || ctx.Err() != nil {
		c.Release()
		raw.Close()
		return
	}
	s.connections.Go(func() { s.welcome(ctx, c) })
}

func (s *Server) addListener(l net.Listener) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closing {
		return false
	}
	s.listeners[l] = struct{}{}
	return true
}

func (s *Server) isClosing() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.closing
}

// Shutdown stops accepting, notifies every client (naming the leader if it is another node), and waits for the
// connections to end. If ctx ends first, it closes them.
func (s *Server) Shutdown(ctx context.Context) error {
	s.mu.Lock()
	s.closing = true
	for l := range s.listeners {
		l.Close()
	}

	conns := slices.Collect(maps.Keys(s.conns))
	s.mu.Unlock()

	// A node transfers leadership before it stops, so clients can go straight to the new leader.
	leader := s.leader()
	for _, c := range conns {
		if leader != "" && leader != s.advertiseClient {
			c.out.Push(&protocol.Event{Type: protocol.EventLeader, Text: leader}, 0)
		}
		c.finish(apierror.ErrShutdown)
	}

	done := make(chan struct{})
	go func() {
		s.connections.Wait()
		close(done)
	}()
	defer s.node.Groups.Close() // It runs last, because members leave their groups when their connections end.

	select {
	case <-done:
		return nil
	case <-ctx.Done():
		for _, c := range conns {
			c.closeSocket()
		}
		<-done
		return fmt.Errorf("shut down broker: %w", context.Cause(ctx))
	}
}

// eachConn calls f for every connection.
func (s *Server) eachConn(f func(*conn)) {
	s.mu.Lock()
	conns := slices.Collect(maps.Keys(s.conns))
	s.mu.Unlock()
	for _, c := range conns {
		f(c)
	}
}
